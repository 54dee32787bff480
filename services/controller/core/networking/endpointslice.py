"""The EndpointSlice reconciler: lists each Service's backends in slices of bounded size.

Pods with the same target port numbers share slices. A pod stays in its slice as long as possible,
so that a change touches one slice. A slice that would be deleted is reused for other ports.

Source: Kubernetes staging/src/k8s.io/endpointslice/reconciler.go.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import field
from datetime import datetime

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.api.discovery_v1 import (
    Endpoint,
    EndpointConditions,
    EndpointPort,
    EndpointSlice,
)
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.machinery.well_known import LAST_CHANGE_TRIGGER_TIME
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Create, Delete, Patch, string_map_patch, tree_of
from ..garbage.garbage import ORPHAN
from ..ownership import controller_reference, controls
from . import hints, membership
from .membership import Port, Ports

ENDPOINTS_MAX = 100
"""Maximum endpoints per EndpointSlice. Source: --max-endpoints-per-slice."""

MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MANAGER = "endpointslice-controller.k8s.io"

Group = tuple[str, Ports]
"""The address family and ports, which all endpoints of a slice share."""
Endpoints = tuple[Endpoint, ...]


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    service: Service
    pods: tuple[Pod, ...]
    """The pods in the namespace whose labels may match."""
    slices: tuple[EndpointSlice, ...]
    """The Service's EndpointSlices that this controller manages."""
    zones: Mapping[str, str]
    """Node's name → its zone, for nodes that have one."""
    zone_shares: Mapping[str, float] = field(default_factory=dict)
    """Each zone's share of the cluster's CPUs, if the Service has the topology mode annotation."""
    missing_nodes: Container[str] = ()
    """The names of Nodes that pods are assigned to, but that no longer exist."""
    was_automatic: bool = False
    """Whether the Service had the topology mode annotation at the last reconcile."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create, update and delete EndpointSlices to match the Service's pods.

    Kubernetes: `syncService`, `Reconciler.Reconcile`.
    """
    service = observed.service
    if not membership.has_managed_endpoints(service):
        return
    desired = _desired_endpoints(observed)
    existing: dict[Group, list[EndpointSlice]] = {}
    slices = [slice_ for slice_ in observed.slices if slice_.metadata.deletion_timestamp is None]
    for endpoint_slice in sorted(slices, key=lambda slice_: slice_.metadata.name):
        if controls(service, endpoint_slice):
            existing.setdefault(group_of(endpoint_slice), []).append(endpoint_slice)
    yield from _sync_slices(observed, desired, existing)
    if ORPHAN not in service.metadata.finalizers:
        # Delete the slices that an earlier Service of this name left behind. With the orphan
        # finalizer, slices lose their owner on purpose, and must stay.
        # Differs: Kubernetes deletes them if it syncs the Service before the finalizer is gone.
        yield from (Delete(slice_) for slice_ in slices if not controls(service, slice_))
    # Record Events about Topology Aware Hints, if the Service has or just had that annotation.
    if hints.is_automatic(service) or observed.was_automatic:
        for group, by_uid in desired.items():
            family, _ = group
            old = (endpoint for slice_ in existing.get(group, ()) for endpoint in slice_.endpoints)
            yield from hints.report(service, family, old, by_uid.values(), observed.zone_shares)


def _sync_slices(
    observed: Observed,
    desired: Mapping[Group, dict[str, Endpoint]],
    existing: Mapping[Group, list[EndpointSlice]],
) -> Iterator[Action]:
    """Update the existing slices, reuse or create others as needed, and delete the rest.

    Kubernetes: `reconcileByAddressType`, `finalize`.
    """
    service = observed.service
    # When each pod's readiness last changed, for the last-change-trigger-time annotation.
    transitions = membership.transition_times(service, observed.pods)
    unused: list[EndpointSlice] = []
    to_create: list[tuple[Group, Endpoints]] = []
    for group in sorted(desired.keys() | existing.keys()):
        # A family without endpoints keeps one empty slice.
        needs_placeholder = group in desired and not desired[group]
        for endpoint_slice, endpoints in _distribute(desired.get(group), existing.get(group, [])):
            if endpoint_slice is None:
                to_create.append((group, endpoints))
                continue
            is_placeholder = needs_placeholder and endpoint_slice is existing[group][0]
            if endpoints or is_placeholder:
                yield from _update_slice(service, endpoint_slice, group, endpoints, transitions)
            else:
                unused.append(endpoint_slice)
    for group, endpoints in to_create:
        family, _ = group
        if spare := next((slice_ for slice_ in unused if slice_.address_type == family), None):
            unused.remove(spare)
            yield from _update_slice(service, spare, group, endpoints, transitions)
        elif service.metadata.deletion_timestamp is None:  # a terminating Service gets no new slice
            tree = _new_slice(service, group, endpoints)
            if trigger_time := membership.trigger_time({}, _serving_by_uid(endpoints), transitions):
                tree["metadata"]["annotations"] = {LAST_CHANGE_TRIGGER_TIME: trigger_time}
            yield Create(EndpointSlice, tree)
    yield from map(Delete, unused)


def _desired_endpoints(observed: Observed) -> dict[Group, dict[str, Endpoint]]:
    """Return the endpoints of each group by pod uid; a family without any gets an empty group."""
    groups: dict[Group, dict[str, Endpoint]] = {}
    members = membership.members(observed.service, observed.pods)
    if not observed.service.spec.publish_not_ready_addresses:
        members = [pod for pod in members if pod.spec.node_name not in observed.missing_nodes]
    for family in membership.families(observed.service):
        placeholder: Group = (family, ())
        for pod in members:
            ip = membership.address(pod, family)
            if ip is not None:
                group = (family, membership.ports_of(observed.service, pod))
                endpoint = _endpoint(observed, pod, ip)
                groups.setdefault(group, {})[pod.metadata.uid] = endpoint
        if not any(group_family == family for group_family, _ in groups):
            groups[placeholder] = {}
    for endpoints in groups.values():
        endpoints.update(
            hints.endpoints_with_hints(observed.service, endpoints, observed.zone_shares)
        )
    return groups


def _distribute(
    desired: Mapping[str, Endpoint] | None, existing: list[EndpointSlice]
) -> Iterator[tuple[EndpointSlice | None, Endpoints]]:
    """Yield each slice of one group with the endpoints that it should have.

    Existing slices are filled first; None stands for a slice to create. `desired` has the endpoints
    by pod uid, and is None if the group is no longer needed.

    Kubernetes: `reconcileByPortMapping`.
    """
    unassigned = dict(desired or {})
    kept = [_pop_endpoints_of(slice_, unassigned) for slice_ in existing]
    unplaced = tuple(unassigned.values())
    for endpoint_slice, assigned in zip(existing, kept, strict=True):
        capacity = max(0, ENDPOINTS_MAX - len(assigned))
        yield endpoint_slice, (*assigned, *unplaced[:capacity])
        unplaced = unplaced[capacity:]
    for start in range(0, len(unplaced), ENDPOINTS_MAX):
        yield None, unplaced[start : start + ENDPOINTS_MAX]
    if not desired and not existing:
        yield None, ()  # the empty placeholder slice of a family without endpoints


def _pop_endpoints_of(
    endpoint_slice: EndpointSlice, unassigned: dict[str, Endpoint]
) -> list[Endpoint]:
    """Remove from `unassigned` the endpoints whose pods are in this slice, and return them."""
    uids = map(_uid_of, endpoint_slice.endpoints)
    return [unassigned.pop(uid) for uid in uids if uid in unassigned]


def _update_slice(
    service: Service,
    endpoint_slice: EndpointSlice,
    group: Group,
    endpoints: Endpoints,
    transitions: Mapping[str, datetime],
) -> Iterator[Action]:
    """Yield the patch, if any, that gives a slice these ports and endpoints."""
    patch: Json = {}
    metadata: Json = {}
    if group != group_of(endpoint_slice):
        _, ports = group
        patch["ports"] = [port_tree(port) for port in ports]
    if endpoints != endpoint_slice.endpoints:
        patch["endpoints"] = [tree_of(endpoint) for endpoint in endpoints]
        before = _serving_by_uid(endpoint_slice.endpoints)
        trigger_time = membership.trigger_time(before, _serving_by_uid(endpoints), transitions)
        if trigger_time != endpoint_slice.metadata.annotations.get(LAST_CHANGE_TRIGGER_TIME):
            metadata["annotations"] = {LAST_CHANGE_TRIGGER_TIME: trigger_time}
    if labels := string_map_patch(endpoint_slice.metadata.labels, _labels(service)):
        metadata["labels"] = labels
    if metadata:
        patch["metadata"] = metadata
    if patch:
        yield Patch(endpoint_slice, patch)


def _serving_by_uid(endpoints: Endpoints) -> dict[str, bool | None]:
    return {_uid_of(endpoint): endpoint.conditions.serving for endpoint in endpoints}


def _new_slice(service: Service, group: Group, endpoints: Endpoints) -> Json:
    """Build a new EndpointSlice. Kubernetes: `newEndpointSlice`."""
    family, ports = group
    return {
        "metadata": {
            "generateName": f"{service.metadata.name}-",
            "namespace": service.metadata.namespace,
            "labels": _labels(service),
            "ownerReferences": [controller_reference(service)],
        },
        "addressType": family,
        "endpoints": [tree_of(endpoint) for endpoint in endpoints],
        "ports": [port_tree(port) for port in ports],
    }


def _labels(service: Service) -> dict[str, str]:
    """Return the labels of a Service's slices. Kubernetes: `setEndpointSliceLabels`."""
    managed_labels = {well_known.SERVICE_NAME: service.metadata.name, MANAGED_BY: MANAGER}
    return membership.endpoint_labels(service, managed_labels)


def _endpoint(observed: Observed, pod: Pod, ip: str) -> Endpoint:
    """Return a pod's entry in a slice. Kubernetes: `podToEndpoint`."""
    serving = pods.is_ready(pod)
    terminating = pod.metadata.deletion_timestamp is not None
    publish_not_ready = observed.service.spec.publish_not_ready_addresses
    return Endpoint(
        addresses=(ip,),
        conditions=EndpointConditions(
            ready=publish_not_ready or (serving and not terminating),
            serving=serving,
            terminating=terminating,
        ),
        hostname=membership.hostname(observed.service, pod) or None,
        node_name=pod.spec.node_name or None,
        target_ref=membership.pod_reference(pod),
        zone=observed.zones.get(pod.spec.node_name),
    )


def _uid_of(endpoint: Endpoint) -> str:
    return endpoint.target_ref.uid if endpoint.target_ref else ""


def group_of(endpoint_slice: EndpointSlice) -> Group:
    """Return the address family and ports of a slice."""
    ports = (_port(port) for port in endpoint_slice.ports)
    return (endpoint_slice.address_type, tuple(sorted(ports)))


def _port(port: EndpointPort) -> Port:
    return Port(port.name or "", port.protocol or "TCP", port.port or 0, port.app_protocol or "")


def port_tree(port: Port) -> Json:
    """Return a port in its EndpointSlice JSON form."""
    tree: Json = {"name": port.name, "protocol": port.protocol, "port": port.number}
    return tree | {"appProtocol": port.app_protocol} if port.app_protocol else tree
