"""What the comparison leaves out, and why. docs/differences.md has the rows that are named here."""

import json
import re
from typing import Any

from . import known_extensions, known_network_storage, known_workloads
from .histories import Step
from .kinds import Json, Kind
from .masks import is_stored_again

_KEYLESS = re.compile(r"(\[|, ){}")
_OUR_WARNINGS = ("NetworkPolicies are not enforced", "SCTP", "spec.dataSource: ignored")
"""Row "Warnings"."""


def is_intended(kind: Kind, ours: Json, real: Json) -> bool:
    """Whether two responses with different status codes are a known difference."""
    # Row "Status 500"
    if real["body"].get("message") == "resource name may not be empty":
        return bool(ours["code"] == 403)  # a pod's runtimeClassName
    return real["code"] == 500 and not real["body"].get("reason") and ours["code"] in (400, 422)


def diverges(kind: Kind, step: Step, ours: Json, real: Json) -> bool:
    """Whether a known difference leaves the servers with different objects; the history ends."""
    if known_workloads.diverges(kind, step, ours, real):
        return True
    if known_network_storage.diverges(kind, step, ours, real):
        return True
    if known_extensions.diverges(kind, step, ours, real):
        return True
    if ".5+02:00" in str(step) and ours["code"] == real["code"] == 200:
        # Row "Empty values": the fraction of a second seems to change a stored time.
        entries = {"managedFields": real["body"]["metadata"].get("managedFields")}
        if is_stored_again(
            ours["body"] | {"metadata": ours["body"]["metadata"] | entries}, real["body"]
        ):
            return True
    for key in re.findall(r"(\w+): Forbidden: cannot be set", real["body"].get("message", "")):
        if step.sets(key, r"\[]"):
            return True  # the same row: in the metadata of a template
    has_managers = ["managedFields" in it["body"].get("metadata", {}) for it in (ours, real)]
    if has_managers == [True, False] and real["code"] == 200 and _KEYLESS.search(str(real)):
        return True  # the same row
    # Row "Scale"
    entries = real["body"].get("metadata", {}).get("managedFields", [])
    managers = {
        (it["manager"], it["operation"], it["apiVersion"], it.get("subresource")) for it in entries
    }
    is_unconverted = "to an invalid group/version: autoscaling/v1" in real["body"].get(
        "message", ""
    )
    return step.subresource == "scale" and (len(managers) < len(entries) or is_unconverted)


def comparable(kind: Kind, seen: Json) -> Json:
    """Return a response without the parts that differ on purpose."""
    body = known_extensions.comparable(kind, known_workloads.comparable(kind, seen["body"]))
    if body.get("status") == "Failure":
        # Messages quote Go values, and their wording changes with each release.
        body.pop("message", "")
        if details := body.get("details"):
            causes = {f"{it.get('field')} {it.get('reason')}" for it in details.get("causes", ())}
            causes = known_network_storage.comparable_causes(kind, causes)
            body["details"] = {**details, "causes": " | ".join(sorted(causes))}
    for row in body.get("rows") or () if kind.name == "Node" else ():
        row["cells"][8] = row["cells"][8].partition(" (")[0]  # the architecture came after 1.34
    for column in body.get("columnDefinitions", ()):
        del column["description"]  # row "Messages"
    warnings = [it for it in seen["warnings"] if not any(ours in it for ours in _OUR_WARNINGS)]
    # How often a controller has written is a matter of timing.
    body = _without_versions(body) if kind.has_controller else body
    return {**seen, "body": body, "warnings": warnings}


def _without_versions(tree: Any) -> Any:
    if isinstance(tree, list):
        return [_without_versions(item) for item in tree]
    if not isinstance(tree, dict):
        return tree
    if tree.get("manager") == "kube-apiserver":  # it owns a time only if the second has changed
        return json.loads(json.dumps(tree).replace('"f:lastTransitionTime": {}, ', ""))
    return {key: key == "resourceVersion" or _without_versions(tree[key]) for key in tree}
