"""Validation of updates of a pod's status, some of whose changes are irreversible.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodStatusUpdate).
"""

from collections.abc import Iterable
from typing import Any

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, ips
from ..rules.checks import Causes
from .pod_annotations import validate_annotation_update
from .security import validate_reported_user

_BUILT_IN_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_RESTARTS_ALWAYS = "Always"
_STATUS_LISTS = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": "",
}
_NOT_REQUESTED = "must match one of the container's resource requests"
_HEALTH = ("Healthy", "Unhealthy", "Unknown")
_HEALTH_MESSAGE_BYTES_MAX = 1024


def validate_pod_status(new: Json, old: Json) -> Causes:
    """Validate a pod status update."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    status = trees.members(new, "status")
    before = trees.members(old, "status")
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
    spec = trees.members(pod, "spec")
    if (claim := status.get("extendedResourceClaimStatus")) is not None:
        yield from _extended_claim_faults(claim, spec)
    for statuses, list_name in _STATUS_LISTS.items():
        for path, container in trees.indexed(status, statuses, "status."):
            yield from validate_reported_user(trees.members(container, "user.linux"), path)
            if container.get("allocatedResourcesStatus"):
                yield from _health_faults(container, path, spec, list_name)


def _extended_claim_faults(claim: Json, spec: Json) -> Causes:
    field = "status.extendedResourceClaimStatus"
    requests = {
        each.get("name"): trees.members(each, "resources.requests")
        for each in (*trees.items(spec, "initContainers"), *trees.items(spec, "containers"))
    }
    if not claim.get("requestMappings"):
        text = "at least one request mapping is required"
        yield checks.required(f"{field}.requestMappings", text)
    seen = set()
    keys = ("containerName", "resourceName", "requestName")
    for path, mapping in trees.indexed(claim, "requestMappings", f"{field}."):
        container, resource, request = values = tuple(trees.text(mapping, key) for key in keys)
        if container not in requests:
            text = "must match the name of an entry in spec.initContainers or spec.containers"
            yield checks.invalid(f"{path}.containerName", container, text)
        elif resource not in requests[container]:
            yield checks.invalid(f"{path}.resourceName", resource, _NOT_REQUESTED)
        yield from checks.named(f"{field}.requestName", request, names.dns1123_label)
        if values in seen:
            yield from map(checks.duplicate, (f"{path}.{key}" for key in keys), values)
        seen.add(values)
    if name := claim.get("resourceClaimName"):
        yield from checks.named(f"{field}.resourceClaimName", name, names.dns1123_subdomain)
    else:
        yield checks.required(f"{field}.resourceClaimName")


def _health_faults(status: Json, field: str, spec: Json, list_name: str) -> Causes:
    """Validate the health of a container's devices."""
    if not list_name:
        text = "must not be specified in container status"
        yield checks.forbidden(f"{field}.allocatedResourcesStatus", text)
        return
    found = [each for each in trees.items(spec, list_name) if each["name"] == status.get("name")]
    requested = {name for each in found for name in trees.members(each, "resources.requests")}
    for claim in (claim for each in found for claim in trees.items(each, "resources.claims")):
        requested.add(f"claim:{claim['name']}/{claim.get('request', '')}".removesuffix("/"))
    for path, resource in trees.indexed(status, "allocatedResourcesStatus", f"{field}."):
        if found and (name := trees.text(resource, "name")) not in requested:
            yield checks.invalid(f"{path}.name", name, f"{_NOT_REQUESTED} or claims")
        seen = set()
        for at, device in trees.indexed(resource, "resources", f"{path}."):
            if (health := trees.text(device, "health")) not in _HEALTH:
                yield checks.not_supported(f"{at}.health", health, _HEALTH)
            if device.get("message") == "":
                yield checks.required(f"{at}.message", "must be non-empty if specified")
            elif len(trees.text(device, "message").encode()) > _HEALTH_MESSAGE_BYTES_MAX:
                yield checks.too_long(f"{at}.message", _HEALTH_MESSAGE_BYTES_MAX)
            if (id_ := trees.text(device, "resourceID")) in seen:
                yield checks.duplicate(f"{at}.resourceID", id_)
            seen.add(id_)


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
