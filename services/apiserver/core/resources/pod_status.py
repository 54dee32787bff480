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
from .container_lists import containers
from .pod_annotations import validate_annotation_update
from .security import validate_reported_user

_BUILT_IN_CONDITIONS = ("PodScheduled", "Ready", "Initialized")
_EPHEMERAL_LIST = "ephemeralContainers"
_SPEC_LIST_BY_STATUS_LIST = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": _EPHEMERAL_LIST,
}
_NOT_REQUESTED_DETAIL = "must match one of the container's resource requests"
_DEVICE_HEALTH_STATES = ("Healthy", "Unhealthy", "Unknown")
_HEALTH_MESSAGE_BYTES_MAX = 1024


def validate_pod_status(new: Json, old: Json) -> Causes:
    """Validate a pod status update."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    status = trees.dict_at(new, "status")
    old_status = trees.dict_at(old, "status")
    for field, condition in trees.indexed(status, "conditions", base="status."):
        type_ = condition.get("type") or ""
        if type_ not in _BUILT_IN_CONDITIONS:
            yield from checks.named(f"{field}.Type", type_, names.qualified_name_errors)
    nominated_node = status.get("nominatedNodeName")
    if nominated_node and nominated_node != old_status.get("nominatedNodeName"):
        yield from checks.named(
            "status.nominatedNodeName", nominated_node, names.dns1123_subdomain_errors
        )
        if trees.text_at(old, "spec.nodeName"):
            detail = "may not be set on pods that are already bound to a node"
            yield checks.forbidden("status.nominatedNodeName", detail)
    yield from checks.immutable(
        "status.qosClass", status.get("qosClass"), old_status.get("qosClass")
    )
    old_spec = trees.dict_at(old, "spec")
    for status_list, spec_list in _SPEC_LIST_BY_STATUS_LIST.items():
        terminated_names = _permanently_terminated(
            trees.list_at(old_status, status_list), old_spec, spec_list
        )
        if terminated_names:
            yield from _validate_stay_terminated(status, status_list, terminated_names)
    for key in ("podIPs", "hostIPs"):
        yield from _validate_addresses(status, key)
    yield from checks.newly_invalid(_validate_consistency, new, old)


def _validate_consistency(pod: Json) -> Causes:
    """Validate what the status must satisfy regardless of its previous value."""
    status = trees.dict_at(pod, "status")
    for field, status_or_condition in (
        ("status", status),
        *trees.indexed(pod, "status.conditions"),
    ):
        if (generation := status_or_condition.get("observedGeneration") or 0) < 0:
            detail = "must be a non-negative integer"
            yield checks.invalid(f"{field}.observedGeneration", generation, detail)
    if host_ips := status.get("hostIPs"):
        first_ip = host_ips[0].get("ip")
        if first_ip != status.get("hostIP"):
            yield checks.invalid(
                "status.hostIPs[0].ip", first_ip or "", "must be equal to `hostIP`"
            )
    yield from _validate_claim_statuses(pod, status)
    spec = trees.dict_at(pod, "spec")
    if (claim_status := status.get("extendedResourceClaimStatus")) is not None:
        yield from _validate_extended_claim(claim_status, spec)
    for status_list, spec_list in _SPEC_LIST_BY_STATUS_LIST.items():
        for field, container_status in trees.indexed(status, status_list, base="status."):
            yield from validate_reported_user(trees.dict_at(container_status, "user.linux"), field)
            if container_status.get("allocatedResourcesStatus"):
                yield from _validate_allocated_resources(container_status, field, spec, spec_list)


def _validate_claim_statuses(pod: Json, status: Json) -> Causes:
    seen_names = set()
    for field, claim_status in trees.indexed(status, "resourceClaimStatuses", base="status."):
        name = claim_status.get("name") or ""
        spec_claims = trees.list_at(pod, "spec.resourceClaims")
        if all(name != spec_claim.get("name") for spec_claim in spec_claims):
            detail = "must match the name of an entry in `spec.resourceClaims`"
            yield checks.invalid(f"{field}.name", name, detail)
        if name in seen_names:
            yield checks.duplicate(f"{field}.name", name)
        seen_names.add(name)
        if (generated_name := claim_status.get("resourceClaimName")) is not None:
            yield from checks.named(
                f"{field}.resourceClaimName", generated_name, names.dns1123_subdomain_errors
            )


def _validate_extended_claim(claim_status: Json, spec: Json) -> Causes:
    """Validate the status of the ResourceClaim that provides a pod's extended resources."""
    field = "status.extendedResourceClaimStatus"
    requests_by_container = {
        container.get("name"): trees.dict_at(container, "resources.requests")
        for container in containers(spec, "initContainers", "containers")
    }
    if not claim_status.get("requestMappings"):
        detail = "at least one request mapping is required"
        yield checks.required(f"{field}.requestMappings", detail)
    seen_mappings = set()
    keys = ("containerName", "resourceName", "requestName")
    for mapping_field, mapping in trees.indexed(claim_status, "requestMappings", base=f"{field}."):
        mapped_names = tuple(trees.text_at(mapping, key) for key in keys)
        container, resource, request = mapped_names
        if container not in requests_by_container:
            detail = "must match the name of an entry in spec.initContainers or spec.containers"
            yield checks.invalid(f"{mapping_field}.containerName", container, detail)
        elif resource not in requests_by_container[container]:
            yield checks.invalid(f"{mapping_field}.resourceName", resource, _NOT_REQUESTED_DETAIL)
        yield from checks.named(f"{field}.requestName", request, names.dns1123_label_errors)
        if mapped_names in seen_mappings:
            for key, mapped_name in zip(keys, mapped_names, strict=True):
                yield checks.duplicate(f"{mapping_field}.{key}", mapped_name)
        seen_mappings.add(mapped_names)
    if name := claim_status.get("resourceClaimName"):
        yield from checks.named(f"{field}.resourceClaimName", name, names.dns1123_subdomain_errors)
    else:
        yield checks.required(f"{field}.resourceClaimName")


def _validate_allocated_resources(
    container_status: Json, field: str, spec: Json, spec_list: str
) -> Causes:
    """Validate a container's allocatedResourcesStatus, which holds the health of its devices."""
    if spec_list == _EPHEMERAL_LIST:
        detail = "must not be specified in container status"
        yield checks.forbidden(f"{field}.allocatedResourcesStatus", detail)
        return
    spec_containers = [
        container
        for container in containers(spec, spec_list)
        if container["name"] == container_status.get("name")
    ]
    requested = {name for container in spec_containers for name in _requested_resources(container)}
    for resource_field, resource in trees.indexed(
        container_status, "allocatedResourcesStatus", base=f"{field}."
    ):
        name = trees.text_at(resource, "name")
        if spec_containers and name not in requested:
            yield checks.invalid(
                f"{resource_field}.name", name, f"{_NOT_REQUESTED_DETAIL} or claims"
            )
        yield from _validate_device_health(resource, resource_field)


def _requested_resources(container: Json) -> list[str]:
    """Return a container's requests and claims, named as in allocatedResourcesStatus."""
    requested = list(trees.dict_at(container, "resources.requests"))
    for claim in trees.list_at(container, "resources.claims"):
        # The name is `claim:CLAIM/REQUEST`, or only `claim:CLAIM` if no request is named.
        requested.append(f"claim:{claim['name']}/{claim.get('request', '')}".removesuffix("/"))
    return requested


def _validate_device_health(resource_status: Json, field: str) -> Causes:
    seen_ids = set()
    for device_field, device in trees.indexed(resource_status, "resources", base=f"{field}."):
        health = trees.text_at(device, "health")
        if health not in _DEVICE_HEALTH_STATES:
            yield checks.not_supported(f"{device_field}.health", health, _DEVICE_HEALTH_STATES)
        if device.get("message") == "":
            yield checks.required(f"{device_field}.message", "must be non-empty if specified")
        elif len(trees.text_at(device, "message").encode()) > _HEALTH_MESSAGE_BYTES_MAX:
            yield checks.too_long(f"{device_field}.message", _HEALTH_MESSAGE_BYTES_MAX)
        resource_id = trees.text_at(device, "resourceID")
        if resource_id in seen_ids:
            yield checks.duplicate(f"{device_field}.resourceID", resource_id)
        seen_ids.add(resource_id)


def _permanently_terminated(statuses: Iterable[Json], spec: Json, spec_list: str) -> set[Any]:
    """Return the names of the containers that have terminated and will not restart."""
    exit_codes = {
        status.get("name"): trees.int_at(status, "state.terminated.exitCode")
        for status in statuses
        if trees.at(status, "state.terminated") is not None
    }
    if not exit_codes or spec_list == _EPHEMERAL_LIST:  # ephemeral containers never restart
        return set(exit_codes)
    if _can_restart_all(spec):
        return set()
    by_name = {container.get("name"): container for container in trees.list_at(spec, spec_list)}
    return {
        name for name, code in exit_codes.items() if not _may_restart(by_name.get(name), spec, code)
    }


def _can_restart_all(spec: Json) -> bool:
    """Return whether any container has a RestartAllContainers rule."""
    return any(
        rule.get("action") == "RestartAllContainers"
        for container in containers(spec, "initContainers", "containers")
        for rule in trees.list_at(container, "restartPolicyRules")
    )


def _may_restart(container: Json | None, spec: Json, exit_code: int) -> bool:
    settings = container or {}
    policy = settings.get("restartPolicy") or spec.get("restartPolicy")
    if settings.get("restartPolicyRules") or policy == "Always":
        return True
    return policy == "OnFailure" and exit_code != 0


def _validate_stay_terminated(status: Json, status_list: str, terminated_names: set[Any]) -> Causes:
    for field, container_status in trees.indexed(status, status_list, base="status."):
        if (
            container_status.get("name") in terminated_names
            and trees.at(container_status, "state.terminated") is None
        ):
            detail = "may not be transitioned to non-terminated state"
            yield checks.forbidden(f"{field}.state", detail)


def _validate_addresses(status: Json, key: str) -> Causes:
    """Validate `podIPs` or `hostIPs`: one address, or one IPv4 and one IPv6 address."""
    addresses = trees.list_at(status, key)
    for index, entry in enumerate(addresses):
        yield from ips.address(f"status.{key}[{index}]", entry.get("ip") or "")
    if len(addresses) > 1 and not ips.are_dual(entry.get("ip") or "" for entry in addresses):
        has_invalid_ip = not all(ips.family(entry.get("ip") or "") for entry in addresses)
        if has_invalid_ip:
            detail = "Internal error: failed to check for dual stack with error:invalid IP address"
            yield Cause(f"status.{key}", "InternalError", detail)
        detail = "may specify no more than one IP for each IP family"
        yield checks.invalid(f"status.{key}", addresses, detail)
