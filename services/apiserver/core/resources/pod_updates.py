"""Validation of pod updates: the few mutable spec fields, and irreversible status changes.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodUpdate,
ValidatePodStatusUpdate).
"""

from collections.abc import Iterable
from typing import Any

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, diffs, ips
from ..rules.checks import Causes
from .pod_annotations import validate_annotation_update
from .scheduling import REQUIRED

_ONLY_THESE = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)
_OWN_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_RESTARTS_ALWAYS = "Always"


def validate_pod_update(new: Json, old: Json) -> Causes:
    """Forbid changes to a pod's immutable spec fields and annotations."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    after, before = trees.members(new, "spec"), trees.members(old, "spec")
    for listed in ("containers", "initContainers"):
        if len(trees.items(after, listed)) != len(trees.items(before, listed)):
            text = "pod updates may not add or remove containers"
            yield checks.forbidden(f"spec.{listed}", text)
            return
    wrong = list(_deadline_faults(after, before))
    yield from wrong
    if wrong and after.get("activeDeadlineSeconds") is not None:
        return
    yield from _toleration_faults(after, before)
    yield from _gate_faults(after, before)
    kept, had = _comparable(after), _comparable(before)
    if before.get("schedulingGates"):
        yield from _selection_faults(kept, had)
    if kept != had:
        yield checks.forbidden("spec", f"{_ONLY_THESE}\n{diffs.unified(had, kept)}")


def validate_pod_status(new: Json, old: Json) -> Causes:
    """Validate a pod status update."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    status, before = trees.members(new, "status"), trees.members(old, "status")
    for path, condition in trees.indexed(status, "conditions", "status."):
        type_ = condition.get("type") or ""
        if type_ not in _OWN_CONDITIONS:
            yield from checks.named(f"{path}.Type", type_, names.qualified_name)
    nominated = status.get("nominatedNodeName")
    if nominated and nominated != before.get("nominatedNodeName"):
        yield from checks.named("status.nominatedNodeName", nominated, names.dns1123_subdomain)
        if trees.text(old, "spec.nodeName"):
            text = "may not be set on pods that are already bound to a node"
            yield checks.forbidden("status.nominatedNodeName", text)
    yield from checks.immutable("status.qosClass", status.get("qosClass"), before.get("qosClass"))
    spec = trees.members(old, "spec")
    for statuses, listed in (
        ("containerStatuses", "containers"),
        ("initContainerStatuses", "initContainers"),
        ("ephemeralContainerStatuses", ""),
    ):
        final = _final(trees.items(before, statuses), spec, listed)
        if final:
            yield from _revivals(status, statuses, final)
    for key in ("podIPs", "hostIPs"):
        yield from _address_faults(status, key)


def _comparable(spec: Json) -> Json:
    """Return the spec without its mutable fields, which are validated separately."""
    kept = trees.without(spec, "activeDeadlineSeconds", "tolerations", "schedulingGates")
    if kept.get("terminationGracePeriodSeconds", 0) < 0:
        kept["terminationGracePeriodSeconds"] = 1
    for listed in ("containers", "initContainers"):
        if listed in kept:
            kept[listed] = [trees.without(container, "image") for container in kept[listed]]
    return kept


def _deadline_faults(after: Json, before: Json) -> Causes:
    field, key = "spec.activeDeadlineSeconds", "activeDeadlineSeconds"
    new, old = after.get(key), before.get(key)
    if old is not None and new is None:
        yield checks.invalid(field, None, "must not update from a positive integer to nil value")
    elif old is not None and new > old:
        yield checks.invalid(field, new, "must be less than or equal to previous value")


def _toleration_faults(after: Json, before: Json) -> Causes:
    kept = [trees.without(found, "tolerationSeconds") for found in after.get("tolerations") or ()]
    for toleration in trees.items(before, "tolerations"):
        if trees.without(toleration, "tolerationSeconds") not in kept:
            yield checks.forbidden(
                "spec.tolerations",
                "existing toleration can not be modified except its tolerationSeconds",
            )
            return


def _gate_faults(after: Json, before: Json) -> Causes:
    known = {gate.get("name") for gate in trees.items(before, "schedulingGates")}
    for path, gate in trees.indexed(after, "schedulingGates", "spec."):
        name = gate.get("name") or ""
        if name not in known:
            text = f"only deletion is allowed, but found new scheduling gate '{name}'"
            yield checks.forbidden(f"{path}.name", text)


def _selection_faults(after: Json, before: Json) -> Causes:
    """While a pod is gated, allow nodeSelector and nodeAffinity only to become stricter.

    Removes these fields from both specs, in place.
    """
    new, old = after.pop("nodeSelector", None) or {}, before.pop("nodeSelector", None) or {}
    if not old.items() <= new.items():
        text = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        yield checks.invalid("spec.nodeSelector", new, text)
    wished, had = (dict(trees.members(spec, "affinity")) for spec in (after, before))
    to_nodes, were = (found.pop("nodeAffinity", None) for found in (wished, had))
    for spec, rest in ((after, wished), (before, had)):
        spec["affinity"] = rest
    if to_nodes == were:
        return
    field = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    new_terms, terms = (
        trees.items(found, f"{REQUIRED}.nodeSelectorTerms") for found in (to_nodes, were)
    )
    if terms and len(terms) != len(new_terms):
        text = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        yield checks.invalid(field, new_terms, text)
        return
    for index, term in enumerate(terms):
        if not _only_adds(new_terms[index], term):
            text = "only additions are allowed (no mutations or deletions)"
            yield checks.invalid(f"{field}[{index}]", new_terms[index], text)


def _only_adds(new: Json, old: Json) -> bool:
    keys = ("matchExpressions", "matchFields")
    if not any(old.get(key) for key in keys):
        return not any(new.get(key) for key in keys)
    return all(
        trees.items(new, key)[: len(trees.items(old, key))] == trees.items(old, key) for key in keys
    )


def _final(statuses: Iterable[Json], spec: Json, listed: str) -> set[Any]:
    """Return the names of the containers that have terminated and will not restart."""
    ended = {
        status.get("name"): trees.count(status, "state.terminated.exitCode")
        for status in statuses
        if trees.at(status, "state.terminated") is not None
    }
    if not ended or not listed:
        return set(ended)
    if _may_begin_anew(spec):
        return set()
    containers = {each.get("name"): each for each in trees.items(spec, listed)}
    return {name for name, code in ended.items() if not _restarts(containers.get(name), spec, code)}


def _may_begin_anew(spec: Json) -> bool:
    """Return whether any container has a RestartAllContainers rule."""
    return any(
        rule.get("action") == "RestartAllContainers"
        for listed in ("initContainers", "containers")
        for container in trees.items(spec, listed)
        for rule in trees.items(container, "restartPolicyRules")
    )


def _restarts(container: Json | None, spec: Json, exit_code: int) -> bool:
    own = container or {}
    policy = own.get("restartPolicy") or spec.get("restartPolicy")
    if own.get("restartPolicyRules") or policy == _RESTARTS_ALWAYS:
        return True
    return policy == "OnFailure" and exit_code != 0


def _revivals(status: Json, statuses: str, final: set[Any]) -> Causes:
    for path, found in trees.indexed(status, statuses, "status."):
        if found.get("name") in final and trees.at(found, "state.terminated") is None:
            text = "may not be transitioned to non-terminated state"
            yield checks.forbidden(f"{path}.state", text)


def _address_faults(status: Json, key: str) -> Causes:
    found = trees.items(status, key)
    for index, each in enumerate(found):
        yield from ips.address(f"status.{key}[{index}]", each.get("ip") or "")
    if len(found) > 1 and not ips.are_dual(each.get("ip") or "" for each in found):
        text = "may specify no more than one IP for each IP family"
        yield checks.invalid(f"status.{key}", found, text)
