"""Validation of pod updates: the few mutable spec fields, and irreversible status changes.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodUpdate,
ValidatePodStatusUpdate).
"""

from collections.abc import Iterable
from typing import Any

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, diffs, ips
from ..rules.checks import Causes
from .pod_annotations import validate_annotation_update
from .scheduling import REQUIRED
from .security import validate_reported_user

_IMMUTABLE_SPEC = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)
_BUILT_IN_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_RESTARTS_ALWAYS = "Always"
_STATUS_LISTS = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": "",
}


def validate_pod_update(new: Json, old: Json) -> Causes:
    """Forbid changes to a pod's immutable spec fields and annotations."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    after, before = trees.members(new, "spec"), trees.members(old, "spec")
    if after == before:
        return
    for list_name in ("containers", "initContainers"):
        if len(trees.items(after, list_name)) != len(trees.items(before, list_name)):
            text = "pod updates may not add or remove containers"
            yield checks.forbidden(f"spec.{list_name}", text)
            return
    errors = list(_deadline_faults(after, before))
    yield from errors
    if errors and after.get("activeDeadlineSeconds") is not None:
        return
    yield from _toleration_faults(after, before)
    yield from _gate_faults(after, before)
    new_spec, old_spec = _comparable(after), _comparable(before)
    if before.get("schedulingGates"):
        yield from _selection_faults(new_spec, old_spec)
    if new_spec != old_spec:
        yield checks.forbidden("spec", f"{_IMMUTABLE_SPEC}\n{diffs.unified(old_spec, new_spec)}")


def validate_pod_status(new: Json, old: Json) -> Causes:
    """Validate a pod status update."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    status, before = trees.members(new, "status"), trees.members(old, "status")
    for path, condition in trees.indexed(status, "conditions", "status."):
        type_ = condition.get("type") or ""
        if type_ not in _BUILT_IN_CONDITIONS:
            yield from checks.named(f"{path}.Type", type_, names.qualified_name)
    nominated = status.get("nominatedNodeName")
    if nominated and nominated != before.get("nominatedNodeName"):
        yield from checks.named("status.nominatedNodeName", nominated, names.dns1123_subdomain)
        if trees.text(old, "spec.nodeName"):
            text = "may not be set on pods that are already bound to a node"
            yield checks.forbidden("status.nominatedNodeName", text)
    yield from checks.immutable("status.qosClass", status.get("qosClass"), before.get("qosClass"))
    spec = trees.members(old, "spec")
    for statuses, list_name in _STATUS_LISTS.items():
        final = _finished_containers(trees.items(before, statuses), spec, list_name)
        if final:
            yield from _validate_stay_terminated(status, statuses, final)
    for key in ("podIPs", "hostIPs"):
        yield from _address_faults(status, key)
    yield from checks.introduced(_status_faults, new, old)


def _status_faults(pod: Json) -> Causes:
    status = trees.members(pod, "status")
    for path, part in (("status", status), *trees.indexed(pod, "status.conditions")):
        if (generation := part.get("observedGeneration") or 0) < 0:
            text = "must be a non-negative integer"
            yield checks.invalid(f"{path}.observedGeneration", generation, text)
    if (hosts := status.get("hostIPs")) and (first := hosts[0].get("ip")) != status.get("hostIP"):
        yield checks.invalid("status.hostIPs[0].ip", first or "", "must be equal to `hostIP`")
    seen = set()
    for path, claim in trees.indexed(status, "resourceClaimStatuses", "status."):
        name = claim.get("name") or ""
        if all(name != each.get("name") for each in trees.items(pod, "spec.resourceClaims")):
            text = "must match the name of an entry in `spec.resourceClaims`"
            yield checks.invalid(f"{path}.name", name, text)
        if name in seen:
            yield checks.duplicate(f"{path}.name", name)
        seen.add(name)
        if (generated := claim.get("resourceClaimName")) is not None:
            yield from checks.named(f"{path}.resourceClaimName", generated, names.dns1123_subdomain)
    for statuses in _STATUS_LISTS:
        for path, container in trees.indexed(status, statuses, "status."):
            yield from validate_reported_user(trees.members(container, "user.linux"), path)


def _comparable(spec: Json) -> Json:
    """Return the spec without its mutable fields, which are validated separately."""
    rest = trees.without(spec, "activeDeadlineSeconds", "tolerations", "schedulingGates")
    if rest.get("terminationGracePeriodSeconds", 0) < 0:
        rest["terminationGracePeriodSeconds"] = 1
    for list_name in ("containers", "initContainers"):
        if list_name in rest:
            rest[list_name] = [trees.without(container, "image") for container in rest[list_name]]
    return rest


def _deadline_faults(after: Json, before: Json) -> Causes:
    field, key = "spec.activeDeadlineSeconds", "activeDeadlineSeconds"
    new, old = after.get(key), before.get(key)
    if old is not None and new is None:
        yield checks.invalid(field, None, "must not update from a positive integer to nil value")
    elif old is not None and new > old:
        yield checks.invalid(field, new, "must be less than or equal to previous value")


def _toleration_faults(after: Json, before: Json) -> Causes:
    new_tolerations = [
        trees.without(new_toleration, "tolerationSeconds")
        for new_toleration in after.get("tolerations") or ()
    ]
    for toleration in trees.items(before, "tolerations"):
        if trees.without(toleration, "tolerationSeconds") not in new_tolerations:
            yield checks.forbidden(
                "spec.tolerations",
                "existing toleration can not be modified except its tolerationSeconds",
            )
            return


def _gate_faults(after: Json, before: Json) -> Causes:
    old_gates = {gate.get("name") for gate in trees.items(before, "schedulingGates")}
    for path, gate in trees.indexed(after, "schedulingGates", "spec."):
        name = gate.get("name") or ""
        if name not in old_gates:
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
    new_affinity, old_affinity = (dict(trees.members(spec, "affinity")) for spec in (after, before))
    new_node_affinity, old_node_affinity = (
        affinity.pop("nodeAffinity", None) for affinity in (new_affinity, old_affinity)
    )
    if new_node_affinity == old_node_affinity:
        return
    for spec, rest in ((after, new_affinity), (before, old_affinity)):
        spec["affinity"] = rest
    field = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    new_terms, terms = (
        trees.items(affinity, f"{REQUIRED}.nodeSelectorTerms")
        for affinity in (new_node_affinity, old_node_affinity)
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


def _finished_containers(statuses: Iterable[Json], spec: Json, list_name: str) -> set[Any]:
    """Return the names of the containers that have terminated and will not restart."""
    exit_codes = {
        status.get("name"): trees.count(status, "state.terminated.exitCode")
        for status in statuses
        if trees.at(status, "state.terminated") is not None
    }
    if not exit_codes or not list_name:
        return set(exit_codes)
    if _can_restart_all(spec):
        return set()
    containers = {each.get("name"): each for each in trees.items(spec, list_name)}
    return {
        name for name, code in exit_codes.items() if not _restarts(containers.get(name), spec, code)
    }


def _can_restart_all(spec: Json) -> bool:
    """Return whether any container has a RestartAllContainers rule."""
    return any(
        rule.get("action") == "RestartAllContainers"
        for list_name in ("initContainers", "containers")
        for container in trees.items(spec, list_name)
        for rule in trees.items(container, "restartPolicyRules")
    )


def _restarts(container: Json | None, spec: Json, exit_code: int) -> bool:
    settings = container or {}
    policy = settings.get("restartPolicy") or spec.get("restartPolicy")
    if settings.get("restartPolicyRules") or policy == _RESTARTS_ALWAYS:
        return True
    return policy == "OnFailure" and exit_code != 0


def _validate_stay_terminated(status: Json, statuses: str, final: set[Any]) -> Causes:
    for path, container_status in trees.indexed(status, statuses, "status."):
        if (
            container_status.get("name") in final
            and trees.at(container_status, "state.terminated") is None
        ):
            text = "may not be transitioned to non-terminated state"
            yield checks.forbidden(f"{path}.state", text)


def _address_faults(status: Json, key: str) -> Causes:
    addresses = trees.items(status, key)
    for index, each in enumerate(addresses):
        yield from ips.address(f"status.{key}[{index}]", each.get("ip") or "")
    if len(addresses) > 1 and not ips.are_dual(each.get("ip") or "" for each in addresses):
        if not all(ips.family(each.get("ip") or "") for each in addresses):
            text = "Internal error: failed to check for dual stack with error:invalid IP address"
            yield Cause(f"status.{key}", "InternalError", text)
        text = "may specify no more than one IP for each IP family"
        yield checks.invalid(f"status.{key}", addresses, text)
