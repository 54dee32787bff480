"""The known differences of the network, storage, DRA and configuration kinds."""

import re

from .histories import Step
from .kinds import Json, Kind

_CHANGED_CAUSES = {
    "RuntimeClass": (r"tolerations\.tolerations", "tolerations"),
    "StorageClass": ("FieldValueForbidden", "FieldValueInvalid"),
}
"""Causes that changed after 1.34: a pattern, and what takes its place."""
_MISSING_NAME = re.compile(
    r"(csi\.driver|(spec|opaque|(results|devices)\[\d+\])\.driver|attacher|drivers\[\d+\]\.name"
    r"|persistentVolumeName) FieldValueRequired"
)


def diverges(kind: Kind, step: Step, ours: Json, real: Json) -> bool:
    if kind.name in ("ConfigMap", "Secret"):  # row "Empty maps"
        refused = re.findall(r"(\w+): Forbidden: field is immutable when", str(real["body"]))
        return any(re.search(rf'{key}(=|":|","value":){{}}', str(step)) for key in refused)
    our_meta, real_meta = (it["body"].get("metadata", {}) for it in (ours, real))
    if kind.name == "PersistentVolumeClaim":  # row "Unchanged PVCs"
        is_first = our_meta.get("resourceVersion") == "<version 1>"
        bumped = {**ours["body"], "metadata": {**our_meta, "resourceVersion": "<version 2>"}}
        return is_first and bumped == real["body"]
    if kind.name == "Service" and step.subresource and ours["code"] == 404 != real["code"]:
        return True  # row "`services/status`"
    # Row "ExternalName"
    is_external = (
        kind.name == "Service" and real["body"].get("spec", {}).get("type") == "ExternalName"
    )
    owners = [str(it).count("f:internalTrafficPolicy") for it in (our_meta, real_meta)]
    return is_external and owners[0] < owners[1]


def comparable_causes(kind: Kind, causes: set[str]) -> set[str]:
    if changed := _CHANGED_CAUSES.get(kind.name):
        causes = {re.sub(*changed, each) for each in causes}
    # After 1.34, a missing driver name is not invalid too.
    causes -= {each.replace("Required", "Invalid") for each in causes if _MISSING_NAME.search(each)}
    if len(causes) > 1:  # row "Admin access"
        causes = {each for each in causes if not each.endswith("adminAccess FieldValueForbidden")}
    if kind.name.startswith("ResourceClaim") and "spec FieldValueInvalid" in causes:
        # After 1.34, a spec that may not change is no longer validated too.
        causes = {each for each in causes if not each.startswith("spec.")}
    return causes
