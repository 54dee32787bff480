"""The Endpoints reconciler: the legacy, single-object form of EndpointSlices.

Source: Kubernetes pkg/controller/endpoint/endpoints_controller.go.
"""

import math
from collections.abc import Iterable, Iterator

from pybernetes.api.core_v1 import (
    EndpointAddress,
    EndpointPort,
    Endpoints,
    EndpointSubset,
    Pod,
    Service,
)
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Create, Delete, Patch, string_map_patch, tree_of
from . import membership
from .membership import Port, Ports

ADDRESSES_MAX = 1_000
"""Maximum addresses per Endpoints object; more are truncated and OVER_CAPACITY is set.

Source: maxCapacity.
"""

OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"
MANAGER = "endpoint-controller"
LEADER = "control-plane.alpha.kubernetes.io/leader"
"""Marks Endpoints that are used as a leader election lock."""

Addresses = tuple[EndpointAddress, ...]
_AddressAndReadiness = tuple[EndpointAddress, bool]
Backend = tuple[EndpointAddress, bool, Ports]
"""An address, whether it is ready, and its ports."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    service: Service | None
    """The Service; None if it does not exist."""
    endpoints: Endpoints | None
    pods: tuple[Pod, ...]
    """The pods in the namespace whose labels may match."""
    was_service_deleted: bool = False
    """Whether the Service was just deleted; user-created Endpoints are then deleted too."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Sync the Endpoints object with the Service's pods. Kubernetes: `syncService`."""
    service = observed.service
    existing = observed.endpoints
    if service is None:
        if existing is None or LEADER in existing.metadata.annotations:
            return
        if (
            observed.was_service_deleted
            or existing.metadata.labels.get(well_known.ENDPOINTS_MANAGED_BY) == MANAGER
        ):
            yield Delete(existing)
        return
    if not membership.has_managed_endpoints(service):
        return
    yield from _write_endpoints(service, existing, observed.pods)


def _write_endpoints(
    service: Service, existing: Endpoints | None, candidates: tuple[Pod, ...]
) -> Iterator[Action]:
    """Create a Service's Endpoints, or patch the subsets, labels and annotations that differ."""
    subsets, is_truncated = _truncate(_group_into_subsets(_desired_backends(service, candidates)))
    old = existing or Endpoints()
    patch: Json = {}
    annotations: Json = {}
    # The stored subsets may have the same content in another order or grouping.
    has_same_subsets = subsets == old.subsets or subsets == _regrouped(old.subsets)
    if existing is None or not has_same_subsets:
        patch["subsets"] = [tree_of(subset) for subset in subsets]
        transitions = membership.transition_times(service, candidates)
        trigger_time = membership.trigger_time(
            _readiness_by_uid(old.subsets), _readiness_by_uid(subsets), transitions
        )
        if existing is None and (created := service.metadata.creation_timestamp):
            trigger_time = timestamps.format(created)
        annotations[well_known.LAST_CHANGE_TRIGGER_TIME] = trigger_time
    annotations[OVER_CAPACITY] = "truncated" if is_truncated else None
    changes = {
        "labels": string_map_patch(old.metadata.labels, _labels(service)),
        "annotations": {
            key: text
            for key, text in annotations.items()
            if old.metadata.annotations.get(key) != text
        },
    }
    meta = {name: change for name, change in changes.items() if change}
    if existing is None:
        identity = {"name": service.metadata.name, "namespace": service.metadata.namespace}
        yield Create(Endpoints, {"metadata": identity | meta, **patch})
    elif patch or meta:
        yield Patch(existing, patch | {"metadata": meta})


def _desired_backends(service: Service, candidates: tuple[Pod, ...]) -> Iterator[Backend]:
    """Yield a backend for each of the Service's pods, with its IP of the primary family."""
    publish_not_ready = service.spec.publish_not_ready_addresses
    family = membership.families(service)[0]
    for pod in membership.members(service, candidates):
        ports = membership.ports_of(service, pod)
        ip = membership.address(pod, family)
        is_terminating = pod.metadata.deletion_timestamp is not None
        if ip is None or (is_terminating and not publish_not_ready):
            continue
        needs_no_ports = not service.spec.ports and membership.is_headless(service)
        if ports or needs_no_ports:
            is_ready = publish_not_ready or pods.is_ready(pod)
            yield _address(service, pod, ip), is_ready, ports


def _backends_of_subsets(subsets: Iterable[EndpointSubset]) -> Iterator[Backend]:
    for subset in subsets:
        ports = membership.ports_of_subset(subset)
        yield from ((address, True, ports) for address in subset.addresses)
        yield from ((address, False, ports) for address in subset.not_ready_addresses)


def _by_ip_and_uid(backend: Backend) -> tuple[str, str]:
    address, _, _ = backend
    return address.ip, _uid(address)


def _group_into_subsets(backends: Iterable[Backend]) -> tuple[EndpointSubset, ...]:
    """Return one subset for each set of ports that have the same addresses, sorted.

    Kubernetes: `RepackSubsets`.
    """
    # First list the addresses of each port. A headless Service may have no ports: its addresses
    # are listed under the empty tuple.
    addresses_by_port: dict[Ports, list[_AddressAndReadiness]] = {}
    for address, is_ready, ports in sorted(backends, key=_by_ip_and_uid):
        single_ports: list[Ports] = [(port,) for port in ports] if ports else [()]
        for single_port in single_ports:
            addresses_by_port.setdefault(single_port, []).append((address, is_ready))
    # Then merge the ports that have the same list of addresses.
    ports_by_addresses: dict[tuple[_AddressAndReadiness, ...], list[Port]] = {}
    for single_port, addresses in sorted(addresses_by_port.items()):
        ports_by_addresses.setdefault(tuple(addresses), []).extend(single_port)
    return tuple(
        EndpointSubset(
            addresses=tuple(address for address, is_ready in addresses if is_ready),
            not_ready_addresses=tuple(address for address, is_ready in addresses if not is_ready),
            ports=tuple(
                EndpointPort(
                    name=port.name,
                    port=port.number,
                    protocol=port.protocol,
                    app_protocol=port.app_protocol or None,
                )
                for port in ports
            ),
        )
        for addresses, ports in ports_by_addresses.items()
    )


def _regrouped(subsets: Iterable[EndpointSubset]) -> tuple[EndpointSubset, ...]:
    return _group_into_subsets(_backends_of_subsets(subsets))


def _truncate(
    subsets: tuple[EndpointSubset, ...],
) -> tuple[tuple[EndpointSubset, ...], bool]:
    """Return the subsets cut to ADDRESSES_MAX, and whether any address was dropped.

    Ready addresses are kept first, and each subset keeps its share.

    Kubernetes: `truncateEndpoints`.
    """
    total = sum(len(subset.addresses) + len(subset.not_ready_addresses) for subset in subsets)
    if total <= ADDRESSES_MAX:
        return subsets, False
    ready = [*_cut_proportionally([subset.addresses for subset in subsets], ADDRESSES_MAX)]
    capacity = ADDRESSES_MAX - sum(map(len, ready))
    not_ready = _cut_proportionally([subset.not_ready_addresses for subset in subsets], capacity)
    truncated = tuple(
        EndpointSubset(addresses=ready_part, not_ready_addresses=not_ready_part, ports=subset.ports)
        for subset, ready_part, not_ready_part in zip(subsets, ready, not_ready, strict=True)
        if ready_part or not_ready_part
    )
    return truncated, True


def _cut_proportionally(lists: list[Addresses], capacity: int) -> Iterator[Addresses]:
    """Cut each list in proportion to its length, to at most `capacity` addresses in total."""
    total = sum(map(len, lists)) or 1
    left = capacity
    for addresses in lists:
        kept = addresses[: min(left, math.ceil(len(addresses) * capacity / total))]
        left -= len(kept)
        yield kept


def _readiness_by_uid(subsets: Iterable[EndpointSubset]) -> dict[str, bool]:
    return {_uid(address): is_ready for address, is_ready, _ in _backends_of_subsets(subsets)}


def _address(service: Service, pod: Pod, ip: str) -> EndpointAddress:
    """Return a pod's entry in a subset. Kubernetes: `podToEndpointAddressForService`."""
    return EndpointAddress(
        ip=ip,
        hostname=membership.hostname(service, pod),
        node_name=pod.spec.node_name or None,
        target_ref=membership.pod_reference(pod),
    )


def _uid(address: EndpointAddress) -> str:
    return address.target_ref.uid if address.target_ref else ""


def _labels(service: Service) -> dict[str, str]:
    return membership.endpoint_labels(service, {well_known.ENDPOINTS_MANAGED_BY: MANAGER})
