"""Mirrors the hand-written Endpoints of a Service without a selector to EndpointSlices.

This is needed because kube-proxy reads only EndpointSlices. One slice holds the addresses of one
`Group`, which is a pair of an IP family, such as "IPv4", and a tuple of ports.

Source: Kubernetes pkg/controller/endpointslicemirroring.
"""

import ipaddress
from collections.abc import Iterator

from pybernetes.api.core_v1 import EndpointAddress, Endpoints, Service
from pybernetes.api.discovery_v1 import Endpoint, EndpointConditions, EndpointSlice
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.machinery.well_known import LAST_CHANGE_TRIGGER_TIME
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Delete, Patch, RecordEvent, string_map_patch, tree_of
from ..ownership import controller_reference
from .endpoints import LEADER
from .endpointslice import MANAGED_BY, Group, group_of, port_tree
from .membership import Ports, ports_of_subset

ADDRESSES_MAX = 1_000
"""Maximum addresses mirrored per subset. Source: --mirroring-max-endpoints-per-subset."""

MANAGER = "endpointslicemirroring-controller.k8s.io"
_NOT_COPIED = frozenset({LAST_CHANGE_TRIGGER_TIME, well_known.LAST_APPLIED})


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    service: Service | None
    endpoints: Endpoints | None
    """The Endpoints with the Service's name."""
    slices: tuple[EndpointSlice, ...]
    """The EndpointSlices that mirror these Endpoints."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Sync the mirrored EndpointSlices with the Endpoints; delete them if mirroring stops.

    Kubernetes: `syncEndpoints`.
    """
    source = observed.endpoints
    desired: dict[Group, list[Endpoint]] = {}
    skipped = 0
    if source is not None and _is_mirrored(observed.service, source):
        desired, skipped = _desired_endpoints(source)
    existing: dict[Group, list[EndpointSlice]] = {}
    for endpoint_slice in sorted(
        observed.slices, key=lambda endpoint_slice: endpoint_slice.metadata.name
    ):
        if endpoint_slice.metadata.deletion_timestamp is None:
            existing.setdefault(group_of(endpoint_slice), []).append(endpoint_slice)
    changes: list[Action] = []
    for group, endpoints in desired.items():
        assert source is not None
        mirror = existing[group].pop(0) if group in existing else None
        changes += _sync_slice(source, group, tuple(endpoints), mirror)
    if changes and skipped:
        text = (
            f"A max of {ADDRESSES_MAX} addresses can be mirrored to EndpointSlices per Endpoints "
            f"subset. {skipped} addresses were skipped"
        )
        assert source is not None
        yield RecordEvent(source, "Warning", "TooManyAddressesToMirror", text)
    yield from changes
    # The slices that are left belong to no desired group, or are duplicates.
    for slices in existing.values():
        yield from map(Delete, slices)


def _is_mirrored(service: Service | None, source: Endpoints) -> bool:
    """Whether the Endpoints belong to a Service without a selector, and have not opted out.

    Kubernetes: `shouldMirror`.
    """
    meta = source.metadata
    if meta.deletion_timestamp is not None or meta.labels.get(well_known.SKIP_MIRROR) == "true":
        return False
    is_leader_election_lock = LEADER in meta.annotations
    return not is_leader_election_lock and service is not None and not service.spec.selector


def _desired_endpoints(source: Endpoints) -> tuple[dict[Group, list[Endpoint]], int]:
    """Return the endpoints of each group, and the number of addresses over the limit."""
    endpoints_by_ports: dict[Ports, dict[str, Endpoint]] = {}
    for subset in source.subsets:
        ports = tuple(sorted(ports_of_subset(subset)))
        by_ip = endpoints_by_ports.setdefault(ports, {})
        for is_ready, subset_addresses in (
            (True, subset.addresses),
            (False, subset.not_ready_addresses),
        ):
            for address in subset_addresses:
                by_ip.setdefault(address.ip, _endpoint(address, is_ready=is_ready))
    groups: dict[Group, list[Endpoint]] = {}
    for ports, by_ip in sorted(endpoints_by_ports.items()):
        for ip, endpoint in [*by_ip.items()][:ADDRESSES_MAX]:
            family = f"IPv{ipaddress.ip_address(ip).version}"
            groups.setdefault((family, ports), []).append(endpoint)
    skipped = sum(max(len(by_ip) - ADDRESSES_MAX, 0) for by_ip in endpoints_by_ports.values())
    return groups, skipped


def _endpoint(address: EndpointAddress, *, is_ready: bool) -> Endpoint:
    return Endpoint(
        addresses=(address.ip,),
        conditions=EndpointConditions(ready=is_ready),
        hostname=address.hostname or None,
        node_name=address.node_name,
        target_ref=address.target_ref,
    )


def _sync_slice(
    source: Endpoints, group: Group, endpoints: tuple[Endpoint, ...], mirror: EndpointSlice | None
) -> Iterator[Action]:
    """Create or update the EndpointSlice of one group. Kubernetes: `reconcileByPortMapping`."""
    meta = source.metadata
    labels = {**meta.labels, well_known.SERVICE_NAME: meta.name, MANAGED_BY: MANAGER}
    annotations = {key: text for key, text in meta.annotations.items() if key not in _NOT_COPIED}
    endpoints_json = [tree_of(endpoint) for endpoint in endpoints]
    if mirror is None:
        family, ports = group
        metadata: Json = {
            "generateName": f"{meta.name}-",
            "namespace": meta.namespace,
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": [controller_reference(source)],
        }
        ports_of_slice = [port_tree(port) for port in ports]
        tree = {"addressType": family, "endpoints": endpoints_json, "ports": ports_of_slice}
        yield Create(EndpointSlice, {"metadata": metadata, **tree})
        return
    patch: Json = {} if endpoints == mirror.endpoints else {"endpoints": endpoints_json}
    metadata_patches = {
        "labels": string_map_patch(mirror.metadata.labels, labels),
        "annotations": string_map_patch(mirror.metadata.annotations, annotations),
    }
    if any(metadata_patches.values()):
        patch["metadata"] = {name: change for name, change in metadata_patches.items() if change}
    if patch:
        yield Patch(mirror, patch)
