"""Builds a ResourceClaim's allocation result, and tells when its devices are ready."""

from collections.abc import Iterator, Sequence
from uuid import UUID, uuid5

from msgspec.structs import replace

from pybernetes.api.core_v1 import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from pybernetes.api.resource_v1 import (
    AllocatedDeviceStatus,
    AllocationResult,
    DeviceAllocationConfiguration,
    DeviceAllocationResult,
    DeviceRequestAllocationResult,
    ResourceClaim,
)
from pybernetes.machinery.releases import Release

from .chosen import AllocatedDevice

_SHARE_ID_NAMESPACE = UUID("0f0b8f0e-6f5c-4c39-9a7c-5ad9a3c4d0de")
"""The UUID namespace for share IDs."""


def build_allocation(
    claim: ResourceClaim, allocated: Sequence[AllocatedDevice], node: str, release: Release
) -> AllocationResult:
    """Build the AllocationResult for devices allocated on a node."""
    configs = (*_class_configs(allocated), *_claim_configs(claim, allocated))
    if not release.predates("1.37"):
        configs = tuple(_omit_requests_if_all(config, allocated) for config in configs)
    return AllocationResult(
        devices=DeviceAllocationResult(
            results=tuple(
                _result(claim, number, device) for number, device in enumerate(allocated)
            ),
            config=configs,
        ),
        node_selector=_node_selector(allocated, node),
    )


def _omit_requests_if_all(
    config: DeviceAllocationConfiguration, allocated: Sequence[AllocatedDevice]
) -> DeviceAllocationConfiguration:
    """Empty a configuration's `requests` if it names every request, since empty means all."""
    if all(device.request.is_among(config.requests) for device in allocated):
        return replace(config, requests=())
    return config


def _result(
    claim: ResourceClaim, number: int, allocated: AllocatedDevice
) -> DeviceRequestAllocationResult:
    driver, pool, name = allocated.candidate.id
    device = allocated.candidate.device
    share_id = None
    if allocated.share is not None:
        share_id = str(
            uuid5(_SHARE_ID_NAMESPACE, f"{claim.metadata.uid}/{number}/{driver}/{pool}/{name}")
        )
    return DeviceRequestAllocationResult(
        request=allocated.request.name,
        driver=driver,
        pool=pool,
        device=name,
        admin_access=allocated.request.has_admin_access or None,
        tolerations=allocated.request.tolerations,
        binding_conditions=device.binding_conditions,
        binding_failure_conditions=device.binding_failure_conditions,
        share_id=share_id,
        consumed_capacity=dict(allocated.share or {}),
    )


def _class_configs(allocated: Sequence[AllocatedDevice]) -> Iterator[DeviceAllocationConfiguration]:
    """Yield each DeviceClass's configuration, once for all requests that use the class."""
    by_request = {device.request.name: device.request.device_class for device in allocated}
    distinct_classes = {
        device_class.metadata.name: device_class for device_class in by_request.values()
    }
    for used_class in distinct_classes.values():
        names = tuple(
            request for request, device_class in by_request.items() if device_class is used_class
        )
        for config in used_class.spec.config:
            yield DeviceAllocationConfiguration(
                source="FromClass", requests=names, opaque=config.opaque
            )


def _claim_configs(
    claim: ResourceClaim, allocated: Sequence[AllocatedDevice]
) -> Iterator[DeviceAllocationConfiguration]:
    """Yield the ResourceClaim's configuration, except that of unselected subrequests."""
    for config in claim.spec.devices.config:
        if any(device.request.is_among(config.requests) for device in allocated):
            yield DeviceAllocationConfiguration(
                source="FromClaim", requests=config.requests, opaque=config.opaque
            )


def _node_selector(allocated: Sequence[AllocatedDevice], node: str) -> NodeSelector | None:
    """Return the selector of the nodes that can access all devices; None for all nodes.

    Kubernetes: `createNodeSelector`.
    """
    fields: list[NodeSelectorRequirement] = []
    expressions: list[NodeSelectorRequirement] = []
    for device in allocated:
        node_name, _, selector = device.candidate.node_selection
        if node_name or device.candidate.device.binds_to_node:
            on_node = NodeSelectorRequirement(key="metadata.name", operator="In", values=(node,))
            return NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(on_node,)),))
        if selector is None:
            continue
        for term in selector.node_selector_terms:
            fields += [
                requirement for requirement in term.match_fields if requirement not in fields
            ]
            expressions += [
                requirement
                for requirement in term.match_expressions
                if requirement not in expressions
            ]
    if not (fields or expressions):
        return None
    term = NodeSelectorTerm(match_fields=tuple(fields), match_expressions=tuple(expressions))
    return NodeSelector(node_selector_terms=(term,))


def readiness(claim: ResourceClaim) -> str | None:
    """Return "" if a claim's devices are ready, a message if one has failed, or None to wait.

    Kubernetes: `isClaimReadyForBinding`.
    """
    allocation = claim.status.allocation
    if allocation is None:
        return ""
    statuses = {
        (device.driver, device.pool, device.device): device for device in claim.status.devices
    }
    is_ready = True
    for result in allocation.devices.results:
        if not result.binding_conditions:
            continue
        status = statuses.get((result.driver, result.pool, result.device), AllocatedDeviceStatus())
        true_conditions = {
            condition.type: condition
            for condition in status.conditions
            if condition.status == "True"
        }
        for name in result.binding_failure_conditions:
            if (failure := true_conditions.get(name)) is not None:
                detail = f'reason={failure.reason}, message="{failure.message}"'
                return f"device binding failed: claim={claim.metadata.name}, {detail}"
        is_ready = is_ready and all(name in true_conditions for name in result.binding_conditions)
    return "" if is_ready else None
