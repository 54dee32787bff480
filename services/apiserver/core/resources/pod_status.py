"""Validation of updates of a pod's status, some of whose changes are irreversible.

Each validator yields one `Cause` for each field error. The `trees` functions read JSON at a dotted
path, and return an empty value if it is missing: `members` reads an object, `items` a list, `text`
a string and `count` an integer. `indexed` pairs each item of a list with its field path, such as
`status.conditions[0]`; its optional third argument is a prefix for that path.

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
from .container_lists import containers
from .pod_annotations import validate_annotation_update
from .security import validate_reported_user

_BUILT_IN_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_RESTARTS_ALWAYS = "Always"
_EPHEMERAL = "ephemeralContainers"
_STATUS_LISTS = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": _EPHEMERAL,
}
"""Each list of container statuses, and the list in the spec that it describes."""
_NOT_REQUESTED = "must match one of the container's resource requests"
_HEALTH = ("Healthy", "Unhealthy", "Unknown")
_HEALTH_MESSAGE_BYTES_MAX = 1024


def validate_pod_status(new: Json, old: Json) -> Causes:
    """Validate a pod status update."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    status = trees.members(new, "status")
    old_status = trees.members(old, "status")
    for path, condition in trees.indexed(status, "conditions", "status."):
        type_ = condition.get("type") or ""
        if type_ not in _BUILT_IN_CONDITIONS:
            yield from checks.named(f"{path}.Type", type_, names.qualified_name)
    nominated = status.get("nominatedNodeName")
    if nominated and nominated != old_status.get("nominatedNodeName"):
        yield from checks.named("status.nominatedNodeName", nominated, names.dns1123_subdomain)
        if trees.text(old, "spec.nodeName"):
            text = "may not be set on pods that are already bound to a node"
            yield checks.forbidden("status.nominatedNodeName", text)
    yield from checks.immutable(
        "status.qosClass", status.get("qosClass"), old_status.get("qosClass")
    )
    spec = trees.members(old, "spec")
    for status_list, list_name in _STATUS_LISTS.items():
        finished = _finished_containers(trees.items(old_status, status_list), spec, list_name)
        if finished:
            yield from _validate_stay_terminated(status, status_list, finished)
    for key in ("podIPs", "hostIPs"):
        yield from _validate_addresses(status, key)
    # Errors that the stored pod already has are not reported, so that it stays writable.
    yield from checks.newly_invalid(_validate_status, new, old)


def _validate_status(pod: Json) -> Causes:
    """Validate what the status must satisfy regardless of its previous value."""
    status = trees.members(pod, "status")
    for path, part in (("status", status), *trees.indexed(pod, "status.conditions")):
        if (generation := part.get("observedGeneration") or 0) < 0:
            text = "must be a non-negative integer"
            yield checks.invalid(f"{path}.observedGeneration", generation, text)
    if host_ips := status.get("hostIPs"):
        first_ip = host_ips[0].get("ip")
        if first_ip != status.get("hostIP"):
            yield checks.invalid(
                "status.hostIPs[0].ip", first_ip or "", "must be equal to `hostIP`"
            )
    seen = set()
    for path, claim in trees.indexed(status, "resourceClaimStatuses", "status."):
        name = claim.get("name") or ""
        spec_claims = trees.items(pod, "spec.resourceClaims")
        if all(name != spec_claim.get("name") for spec_claim in spec_claims):
            text = "must match the name of an entry in `spec.resourceClaims`"
            yield checks.invalid(f"{path}.name", name, text)
        if name in seen:
            yield checks.duplicate(f"{path}.name", name)
        seen.add(name)
        if (generated := claim.get("resourceClaimName")) is not None:
            yield from checks.named(f"{path}.resourceClaimName", generated, names.dns1123_subdomain)
    spec = trees.members(pod, "spec")
    if (claim := status.get("extendedResourceClaimStatus")) is not None:
        yield from _validate_extended_claim(claim, spec)
    for status_list, list_name in _STATUS_LISTS.items():
        for path, container_status in trees.indexed(status, status_list, "status."):
            yield from validate_reported_user(trees.members(container_status, "user.linux"), path)
            if container_status.get("allocatedResourcesStatus"):
                yield from _validate_device_health(container_status, path, spec, list_name)


def _validate_extended_claim(claim: Json, spec: Json) -> Causes:
    """Validate the status of the ResourceClaim that provides a pod's extended resources."""
    field = "status.extendedResourceClaimStatus"
    requests = {
        container.get("name"): trees.members(container, "resources.requests")
        for container in containers(spec, "initContainers", "containers")
    }
    if not claim.get("requestMappings"):
        text = "at least one request mapping is required"
        yield checks.required(f"{field}.requestMappings", text)
    seen = set()
    keys = ("containerName", "resourceName", "requestName")
    for path, mapping in trees.indexed(claim, "requestMappings", f"{field}."):
        values = tuple(trees.text(mapping, key) for key in keys)
        container, resource, request = values
        if container not in requests:
            text = "must match the name of an entry in spec.initContainers or spec.containers"
            yield checks.invalid(f"{path}.containerName", container, text)
        elif resource not in requests[container]:
            yield checks.invalid(f"{path}.resourceName", resource, _NOT_REQUESTED)
        yield from checks.named(f"{field}.requestName", request, names.dns1123_label)
        if values in seen:
            for key, value in zip(keys, values, strict=True):
                yield checks.duplicate(f"{path}.{key}", value)
        seen.add(values)
    if name := claim.get("resourceClaimName"):
        yield from checks.named(f"{field}.resourceClaimName", name, names.dns1123_subdomain)
    else:
        yield checks.required(f"{field}.resourceClaimName")


def _validate_device_health(status: Json, field: str, spec: Json, list_name: str) -> Causes:
    """Validate the health of a container's devices."""
    if list_name == _EPHEMERAL:
        text = "must not be specified in container status"
        yield checks.forbidden(f"{field}.allocatedResourcesStatus", text)
        return
    matching = [
        container
        for container in containers(spec, list_name)
        if container["name"] == status.get("name")
    ]
    requested = {name for container in matching for name in _requested_resources(container)}
    for path, resource in trees.indexed(status, "allocatedResourcesStatus", f"{field}."):
        name = trees.text(resource, "name")
        if matching and name not in requested:
            yield checks.invalid(f"{path}.name", name, f"{_NOT_REQUESTED} or claims")
        yield from _validate_devices(resource, path)


def _requested_resources(container: Json) -> list[str]:
    """Return a container's requests and claims, named as in allocatedResourcesStatus."""
    requested = list(trees.members(container, "resources.requests"))
    for claim in trees.items(container, "resources.claims"):
        # The name is `claim:CLAIM/REQUEST`, or only `claim:CLAIM` if no request is named.
        requested.append(f"claim:{claim['name']}/{claim.get('request', '')}".removesuffix("/"))
    return requested


def _validate_devices(resource_status: Json, field: str) -> Causes:
    seen_ids = set()
    for path, device in trees.indexed(resource_status, "resources", f"{field}."):
        health = trees.text(device, "health")
        if health not in _HEALTH:
            yield checks.not_supported(f"{path}.health", health, _HEALTH)
        if device.get("message") == "":
            yield checks.required(f"{path}.message", "must be non-empty if specified")
        elif len(trees.text(device, "message").encode()) > _HEALTH_MESSAGE_BYTES_MAX:
            yield checks.too_long(f"{path}.message", _HEALTH_MESSAGE_BYTES_MAX)
        resource_id = trees.text(device, "resourceID")
        if resource_id in seen_ids:
            yield checks.duplicate(f"{path}.resourceID", resource_id)
        seen_ids.add(resource_id)


def _finished_containers(statuses: Iterable[Json], spec: Json, list_name: str) -> set[Any]:
    """Return the names of the containers that have terminated and will not restart."""
    exit_codes = {
        status.get("name"): trees.count(status, "state.terminated.exitCode")
        for status in statuses
        if trees.at(status, "state.terminated") is not None
    }
    if not exit_codes or list_name == _EPHEMERAL:  # ephemeral containers never restart
        return set(exit_codes)
    if _can_restart_all(spec):
        return set()
    by_name = {container.get("name"): container for container in trees.items(spec, list_name)}
    return {
        name for name, code in exit_codes.items() if not _may_restart(by_name.get(name), spec, code)
    }


def _can_restart_all(spec: Json) -> bool:
    """Return whether any container has a RestartAllContainers rule."""
    return any(
        rule.get("action") == "RestartAllContainers"
        for container in containers(spec, "initContainers", "containers")
        for rule in trees.items(container, "restartPolicyRules")
    )


def _may_restart(container: Json | None, spec: Json, exit_code: int) -> bool:
    settings = container or {}
    policy = settings.get("restartPolicy") or spec.get("restartPolicy")
    if settings.get("restartPolicyRules") or policy == _RESTARTS_ALWAYS:
        return True
    return policy == "OnFailure" and exit_code != 0


def _validate_stay_terminated(status: Json, status_list: str, finished: set[Any]) -> Causes:
    for path, container_status in trees.indexed(status, status_list, "status."):
        if (
            container_status.get("name") in finished
            and trees.at(container_status, "state.terminated") is None
        ):
            text = "may not be transitioned to non-terminated state"
            yield checks.forbidden(f"{path}.state", text)


def _validate_addresses(status: Json, key: str) -> Causes:
    """Validate `podIPs` or `hostIPs`: one address, or one IPv4 and one IPv6 address."""
    addresses = trees.items(status, key)
    for index, entry in enumerate(addresses):
        yield from ips.address(f"status.{key}[{index}]", entry.get("ip") or "")
    if len(addresses) > 1 and not ips.are_dual(entry.get("ip") or "" for entry in addresses):
        has_invalid_ip = not all(ips.family(entry.get("ip") or "") for entry in addresses)
        if has_invalid_ip:
            text = "Internal error: failed to check for dual stack with error:invalid IP address"
            yield Cause(f"status.{key}", "InternalError", text)
        text = "may specify no more than one IP for each IP family"
        yield checks.invalid(f"status.{key}", addresses, text)
