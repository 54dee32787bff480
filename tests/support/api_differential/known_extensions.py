"""The known differences of CRDs, custom resources, HPAs, ServiceAccounts and atomic lists."""

import re
from typing import Any

from .edits import REMOVE, Edit
from .histories import Step
from .kinds import Json, Kind
from .masks import is_stored_again

_EMPTY_METADATA = re.compile(r'"metadata":{[^{}]*:(null|\[])')
"""Kubernetes stores such values unlike absent ones, so that later writes seem to change them."""


def diverges(kind: Kind, step: Step, ours: Json, real: Json) -> bool:
    if kind.name == "Widget" and step.verb == "merge" and ours["code"] == 422:
        # Rows "Status 500" and "Status writes"
        is_mistyped = any(edit.path in (("kind",), ("apiVersion",)) for edit in step.edits)
        if is_mistyped and (step.subresource == "status" or real["code"] == 500):
            return True
    if kind.name == "Widget" and "kind: Invalid" in str(ours) and real["code"] == 200:
        return step.subresource == "status"  # row "Status writes"
    if kind.name == "Widget" and "kind: Invalid" in str(ours) and real["code"] >= 400:
        return bool(ours["body"].get("details") != real["body"].get("details"))  # "Order of errors"
    if kind.name == "Widget" and step.verb in ("replace", "update") and step.subresource == "scale":
        is_written = ours["code"] == real["code"] == 200
        if is_written and Edit(("apiVersion",), REMOVE) in step.edits:
            return True  # row "Scale"
    if kind.name == "ValidatingAdmissionPolicy" and ours["code"] == 404 != real["code"]:
        return step.subresource == "status"  # row "Status writes"
    is_applied = (
        kind.name == "Widget" and step.verb == "apply" and _EMPTY_METADATA.search(str(step))
    )
    is_same = ours == real or is_stored_again(ours["body"], real["body"])
    if is_same and real["code"] < 300 and (is_applied or _sends_empty_bytes(step)):
        return True  # row "Empty values"
    is_pruned = step.sets("matchExpressions", r'\[{"') or step.sets("spec", "null")
    if kind.name == "Widget" and step.verb == "apply" and is_pruned and ours == real:
        return bool(real["code"] < 300 and "dryRun" not in step.query)  # row "Defaults on reads"
    if real["code"] != 200:
        return False
    if kind.name == "CustomResourceDefinition" and step.subresource and _is_stuck(real["body"]):
        return True
    if kind.name == "HorizontalPodAutoscaler" and step.subresource and ours["code"] == 200:
        # Row "Defaults on reads": Kubernetes stores this zero only with the next write.
        has_zero = '"currentAverageValue":"0"' in str(ours["body"]["metadata"].get("annotations"))
        if has_zero and is_stored_again(ours["body"], real["body"]):
            return True
    if kind.name.endswith("WebhookConfiguration") and ours["code"] == 200 and _sends_empty(step):
        # Row "Empty values": it counts for the generation.
        generations = [it["body"].get("metadata", {}).get("generation", 0) for it in (ours, real)]
        if generations[1] == generations[0] + 1:
            return bool(ours["body"].get("webhooks") == real["body"].get("webhooks"))
    return ours["code"] == 200 and _has_taken_a_list(step, ours["body"], real["body"])


def _is_stuck(crd: Json) -> bool:
    """Row "Status writes": Kubernetes never restores conditions that a client has removed."""
    true = {it["type"] for it in crd["status"]["conditions"] or () if it["status"] == "True"}
    is_accepted = crd["status"]["acceptedNames"] == crd["spec"]["names"]
    return is_accepted and not true & {"NamesAccepted", "Established"}


def _has_taken_a_list(step: Step, ours: Json, real: Json) -> bool:
    """Row "Empty values": an empty value in an item counts as a change of its atomic list."""
    if step.verb in ("apply", "delete") or {**ours, "metadata": 0} != {**real, "metadata": 0}:
        return False
    manager = step.query.get("fieldManager")
    writer = {"manager": manager, "operation": "Update", "time": "<now>Z"}.items()
    our_entries, real_entries = (
        str([it for it in obj["metadata"].get("managedFields", ()) if writer <= it.items()])
        for obj in (ours, real)
    )
    return _sends_empty(step) and len(our_entries) < len(real_entries)


def _sends_empty_bytes(step: Step) -> bool:
    """Whether a step sends empty bytes, which Kubernetes stores unlike absent ones."""
    return step.sets("caBundle|certificate", '""')


def _sends_empty(step: Step) -> bool:
    if step.sets("webhooks", r"\[]") or _sends_empty_bytes(step):
        return True
    if step.verb == "json":
        return any(
            "/0/" in it["path"] and _has_empty_in_item(it["value"], True) for it in step.body
        )
    return _has_empty_in_item(step.edited({} if step.verb == "update" else step.body))


def _has_empty_in_item(tree: Any, is_in_item: bool = False) -> bool:
    if not isinstance(tree, list | dict):
        return False
    children = tree.values() if isinstance(tree, dict) else tree
    below = is_in_item or isinstance(tree, list)
    return any(_has_empty_in_item(it, below) for it in children) if tree else is_in_item


def comparable(kind: Kind, body: Json) -> Json:
    for row in body.get("rows") or () if kind.name == "HorizontalPodAutoscaler" else ():
        # Row "Internal types"
        annotations = row["object"]["metadata"].setdefault("annotations", {})
        annotations.pop("autoscaling.alpha.kubernetes.io/current-metrics", None)
    names = [column["name"] for column in body.get("columnDefinitions", ())]
    if kind.name == "ServiceAccount" and "Secrets" in names:  # removed after 1.34
        for cells in (body["columnDefinitions"], *(row["cells"] for row in body["rows"])):
            del cells[names.index("Secrets")]
    return body
