"""The EndpointSlice reconciler: lists each Service's backends in slices of bounded size.

Pods with the same target port numbers share slices. A pod stays in its slice as long as possible,
so that a change touches one slice.

Source: Kubernetes staging/src/k8s.io/endpointslice/reconciler.go.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import field
from datetime import datetime

from pybernetes.api.core_v1 import ObjectReference, Pod, Service
from pybernetes.api.discovery_v1 import (
    Endpoint,
    EndpointConditions,
    EndpointPort,
    EndpointSlice,
)
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.resource import Json
from pybernetes.machinery.well_known import LAST_CHANGE_TRIGGER_TIME
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Create, Delete, Patch, labels_patch, tree_of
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
    """Each zone's share of the cluster's CPUs; only for a Service with the topology mode
    annotation.
    """
    missing_nodes: Container[str] = ()
    """Nodes of the pods that no longer exist."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create, update and delete EndpointSlices to match the Service's pods."""
    if not membership.has_managed_endpoints(observed.service):
        return
    desired = _desired_endpoints(observed)
    existing: dict[Group, list[EndpointSlice]] = {}
    slices = [each for each in observed.slices if each.metadata.deletion_timestamp is None]
    for endpoint_slice in sorted(slices, key=lambda each: each.metadata.name):
        if controls(observed.service, endpoint_slice):
            existing.setdefault(group_of(endpoint_slice), []).append(endpoint_slice)
    transitions = _transition_times(observed)
    for group in sorted(desired.keys() | existing.keys()):
        yield from _sync_group(
            observed.service, group, desired.get(group), existing.get(group, []), transitions
        )
    if ORPHAN not in observed.service.metadata.finalizers:
        # those of an earlier Service with this name would not be deleted with this one
        yield from (Delete(each) for each in slices if not controls(observed.service, each))


def _transition_times(observed: Observed) -> dict[str, datetime]:
    """Return each pod's last readiness transition by uid, but not before the Service's creation."""
    created = observed.service.metadata.creation_timestamp
    ready_times = ((pod.metadata.uid, pods.ready_transition_time(pod)) for pod in observed.pods)
    return {uid: max(at, created or at) for uid, at in ready_times if at is not None}


def _desired_endpoints(observed: Observed) -> dict[Group, dict[str, Endpoint]]:
    """Return the endpoints of each group by pod uid; a family without any gets an empty group."""
    groups: dict[Group, dict[str, Endpoint]] = {}
    members = membership.members(observed.service, observed.pods)
    if not observed.service.spec.publish_not_ready_addresses:
        members = [pod for pod in members if pod.spec.node_name not in observed.missing_nodes]
    for family in membership.families(observed.service):
        empty: Group = (family, ())
        for pod in members:
            ip = membership.address(pod, family)
            if ip is not None:
                group = (family, membership.ports_of(observed.service, pod))
                endpoint = _endpoint(observed, pod, ip)
                groups.setdefault(group, {})[pod.metadata.uid] = endpoint
        if not any(group[0] == family for group in groups):
            groups[empty] = {}
    for endpoints in groups.values():
        endpoints.update(hints.hinted(observed.service, endpoints, observed.zone_shares))
    return groups


def _sync_group(
    service: Service,
    group: Group,
    desired: Mapping[str, Endpoint] | None,
    existing: list[EndpointSlice],
    transitions: Mapping[str, datetime],
) -> Iterator[Action]:
    """Distribute the endpoints of one group over slices, filling existing slices first."""
    if desired is None:
        for endpoint_slice in existing:
            yield Delete(endpoint_slice)
        return
    unassigned = dict(desired)
    assignments: list[tuple[EndpointSlice, list[Endpoint]]] = []
    for endpoint_slice in existing:
        assigned = [
            unassigned.pop(uid)
            for uid in map(_uid_of, endpoint_slice.endpoints)
            if uid in unassigned
        ]
        assignments.append((endpoint_slice, assigned))
    new = list(unassigned.values())
    for endpoint_slice, assigned in assignments:
        capacity = ENDPOINTS_MAX - len(assigned)
        is_touched = tuple(assigned) != endpoint_slice.endpoints
        if new and (is_touched or capacity > 0):
            assigned.extend(new[:capacity])
            del new[:capacity]
    new_slices = [new[i : i + ENDPOINTS_MAX] for i in range(0, len(new), ENDPOINTS_MAX)]
    is_first = True
    for endpoint_slice, assigned in assignments:
        if not assigned and (desired or not is_first):
            yield Delete(endpoint_slice)
            continue
        is_first = False
        yield from _update_slice(service, endpoint_slice, tuple(assigned), transitions)
    if not desired and is_first:
        new_slices = [[]]
    if service.metadata.deletion_timestamp is not None:
        return  # the garbage collector would delete a new slice
    for endpoints in new_slices:
        tree = _slice(service, group, endpoints)
        if since := _trigger_time((), endpoints, transitions):
            tree["metadata"]["annotations"] = {LAST_CHANGE_TRIGGER_TIME: since}
        yield Create(EndpointSlice, tree)


def _update_slice(
    service: Service,
    endpoint_slice: EndpointSlice,
    endpoints: tuple[Endpoint, ...],
    transitions: Mapping[str, datetime],
) -> Iterator[Action]:
    patch: Json = {}
    metadata: Json = {}
    if endpoints != endpoint_slice.endpoints:
        patch["endpoints"] = [tree_of(endpoint) for endpoint in endpoints]
        since = _trigger_time(endpoint_slice.endpoints, endpoints, transitions)
        if since != endpoint_slice.metadata.annotations.get(LAST_CHANGE_TRIGGER_TIME):
            metadata["annotations"] = {LAST_CHANGE_TRIGGER_TIME: since}
    if labels := labels_patch(endpoint_slice.metadata.labels, _labels(service)):
        metadata["labels"] = labels
    if metadata:
        patch["metadata"] = metadata
    if patch:
        yield Patch(endpoint_slice, patch)


def _trigger_time(
    old: Iterable[Endpoint], new: Iterable[Endpoint], transitions: Mapping[str, datetime]
) -> str | None:
    """Return the earliest transition among the changed endpoints; None if none changed."""
    was_serving = {_uid_of(each): each.conditions.serving for each in old}
    now = {_uid_of(each): each.conditions.serving for each in new}
    changed = [
        transitions[uid] for uid in now if uid in transitions and was_serving.get(uid) != now[uid]
    ]
    return timestamps.format(min(changed)) if changed else None


def _slice(service: Service, group: Group, endpoints: list[Endpoint]) -> Json:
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
    managed_labels = {well_known.SERVICE_NAME: service.metadata.name, MANAGED_BY: MANAGER}
    if membership.is_headless(service):
        managed_labels[well_known.HEADLESS] = ""
    inherited = {
        key: value for key, value in service.metadata.labels.items() if key != well_known.HEADLESS
    }
    return inherited | managed_labels


def _endpoint(observed: Observed, pod: Pod, ip: str) -> Endpoint:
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
        target_ref=ObjectReference(
            kind="Pod",
            namespace=pod.metadata.namespace,
            name=pod.metadata.name,
            uid=pod.metadata.uid,
        ),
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
