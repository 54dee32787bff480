"""The known differences of the network, storage, DRA and configuration kinds."""

import re

from .edits import Edit
from .histories import Step
from .kinds import Json, Kind
from .masks import is_stored_again

_CHANGED_CAUSES = (
    ("ResourceClaim|ResourceSlice", r"\]\.(name|uid|deviceID)(?= FieldValueDuplicate)", "]"),
    ("ResourceSlice", r"(attributes\[\w+\] FieldValue)Required", r"\1Invalid"),
    ("ResourceClaim", r"(Attribute FieldValue)Required", r"\1Invalid"),
    ("RuntimeClass", r"tolerations\.tolerations", "tolerations"),
    ("StorageClass", "FieldValueForbidden", "FieldValueInvalid"),
)
"""Causes that changed after 1.34: the kinds, a pattern, and what takes its place."""
_TWO_REQUESTS = re.compile(r"(.*devices\.requests\[\d+\]) FieldValueInvalid")
_MERGES = ("merge", "strategic")
_EMPTY = re.compile(r"\[\]|matchLabels\W+(value\W+)?{}")
_MISSING_NAME = re.compile(
    r"(csi\.driver|(spec|opaque|(results|devices)\[\d+\])\.driver|attacher|drivers\[\d+\]\.name"
    r"|persistentVolumeName) FieldValueRequired"
)


def diverges(kind: Kind, step: Step, ours: Json, real: Json) -> bool:
    our_meta, real_meta = (it["body"].get("metadata", {}) for it in (ours, real))
    message = real["body"].get("message", "")
    spec = real["body"].get("spec", {})
    match kind.name:
        case "ConfigMap" | "Secret":  # row "Empty values"
            refused = re.findall(r"(\w+): Forbidden: field is immutable when", message)
            return any(step.sets(key, "{}") for key in refused)
        case "NetworkPolicy" if _EMPTY.search(str(step)):  # the same row
            return bool(our_meta.get("generation", 0) + 1 == real_meta.get("generation"))
        case "Event" if Edit(("apiVersion",), "v1") in step.edits and step.verb in _MERGES:
            return kind.sample.group_version != "v1"  # row "Internal types"
        case "Event":  # row "Empty values"
            return "0001-01-01" in str(step) and 'Timestamp: Invalid value: "": needs' in message
        case "PersistentVolumeClaim":  # row "Defaults on reads"
            is_first = our_meta.get("resourceVersion") == "<version 1>"
            return is_first and is_stored_again(ours["body"], real["body"])
        case "ResourceSlice":  # after 1.34, no devices are not null, and so have no manager
            return spec.get("devices", ...) is None
        case "Service" if step.subresource and ours["code"] == 404:  # row "Status writes"
            return bool(real["code"] != 404)
        case "Service" if spec and ours["code"] == real["code"]:
            policy = _internal_policy(ours["body"])
            is_defaulted_again = policy == ["Cluster", step.query.get("fieldManager")]
            was_external = "externalName" in spec or (is_defaulted_again and ours["code"] == 200)
            if was_external and policy != _internal_policy(real["body"]):
                return True
            is_external = spec.get("type") == "ExternalName"
            return is_external and is_stored_again(ours["body"], real["body"])
    return False


def _internal_policy(service: Json) -> list[object]:
    """The value and its managers. Row "Defaults on reads"."""
    entries = service["metadata"].get("managedFields", ())
    managers = [it["manager"] for it in entries if "f:internalTrafficPolicy" in str(it)]
    return [service["spec"].get("internalTrafficPolicy"), *managers]


def comparable_causes(kind: Kind, causes: set[str]) -> set[str]:
    for kinds, pattern, later in _CHANGED_CAUSES:
        if re.match(kinds, kind.name):
            causes = {re.sub(pattern, later, each) for each in causes}
    # After 1.34, a missing driver name is not invalid too.
    causes -= {each.replace("Required", "Invalid") for each in causes if _MISSING_NAME.search(each)}
    for each in filter(None, map(_TWO_REQUESTS.fullmatch, causes)):
        # After 1.34, a request with both of its forms is not validated further.
        forms = (f"{each[1]}.exactly.", f"{each[1]}.firstAvailable")
        causes = {cause for cause in causes if not cause.startswith(forms)}
    if len(causes) > 1:  # row "Order of errors"
        causes = {each for each in causes if not each.endswith("adminAccess FieldValueForbidden")}
    if kind.name.startswith("ResourceClaim") and "spec FieldValueInvalid" in causes:
        # After 1.34, a spec that may not change is no longer validated too.
        causes = {each for each in causes if not each.startswith("spec.")}
    return causes
