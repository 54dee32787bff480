"""The EndpointSlice reconciler: lists each Service's backends in slices of bounded size.

Pods with the same target port numbers share slices. A pod stays in its slice as long as possible,
so that a change touches one slice.

Source: Kubernetes staging/src/k8s.io/endpointslice/reconciler.go.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from datetime import datetime

from pybernetes.api.core_v1 import ObjectReference, Pod, Service
from pybernetes.api.discovery_v1 import (
    Endpoint,
    EndpointConditions,
    EndpointPort,
    EndpointSlice,
)
from pybernetes.machinery import timestamps
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.endpoint_annotations import TRIGGERED
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Create, Delete, Patch, labels_patch, tree_of
from ..ownership import controller_reference
from . import hints, membership
from .membership import Port, Ports

ENDPOINTS_MAX = 100
"""Per EndpointSlice. Source: --max-endpoints-per-slice."""

SERVICE_NAME = "kubernetes.io/service-name"
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MANAGER = "endpointslice-controller.k8s.io"
HEADLESS = "service.kubernetes.io/headless"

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


def reconcile(seen: Observed) -> Iterator[Action]:
    """Create, update and delete EndpointSlices to match the Service's pods."""
    if not membership.is_published(seen.service):
        return
    if seen.service.metadata.deletion_timestamp is not None:
        return
    wanted = _wanted(seen)
    present: dict[Group, list[EndpointSlice]] = {}
    for found in sorted(seen.slices, key=lambda found: found.metadata.name):
        if found.metadata.deletion_timestamp is None:
            present.setdefault(group_of(found), []).append(found)
    turned = _turned(seen)
    for group in sorted(wanted.keys() | present.keys()):
        yield from _fill(seen.service, group, wanted.get(group), present.get(group, []), turned)


def _turned(seen: Observed) -> dict[str, datetime]:
    """Return each pod's last readiness transition by uid, but not before the Service's creation."""
    created = seen.service.metadata.creation_timestamp
    found = ((pod.metadata.uid, pods.turned_at(pod)) for pod in seen.pods)
    return {uid: max(at, created or at) for uid, at in found if at is not None}


def _wanted(seen: Observed) -> dict[Group, dict[str, Endpoint]]:
    """Return the endpoints of each group by pod uid; a family without any gets an empty group."""
    groups: dict[Group, dict[str, Endpoint]] = {}
    found = membership.members(seen.service, seen.pods)
    for family in membership.families(seen.service):
        empty: Group = (family, ())
        for pod in found:
            ip = membership.address(pod, family)
            if ip is not None:
                group = (family, membership.ports_of(seen.service, pod))
                endpoint = _endpoint(seen, pod, ip)
                groups.setdefault(group, {})[pod.metadata.uid] = endpoint
        if not any(group[0] == family for group in groups):
            groups[empty] = {}
    for endpoints in groups.values():
        endpoints.update(hints.hinted(seen.service, endpoints, seen.zone_shares))
    return groups


def _fill(
    service: Service,
    group: Group,
    wanted: Mapping[str, Endpoint] | None,
    present: list[EndpointSlice],
    turned: Mapping[str, datetime],
) -> Iterator[Action]:
    """Distribute the endpoints of one group over slices, filling existing slices first."""
    if wanted is None:
        for found in present:
            yield Delete(found)
        return
    left = dict(wanted)
    kept: list[tuple[EndpointSlice, list[Endpoint]]] = []
    for found in present:
        stay = [left.pop(uid) for uid in map(_uid_of, found.endpoints) if uid in left]
        kept.append((found, stay))
    new = list(left.values())
    for found, stay in kept:
        room = ENDPOINTS_MAX - len(stay)
        is_touched = tuple(stay) != found.endpoints
        if new and (is_touched or room > 0):
            stay.extend(new[:room])
            del new[:room]
    made = [new[i : i + ENDPOINTS_MAX] for i in range(0, len(new), ENDPOINTS_MAX)]
    is_first = True
    for found, stay in kept:
        if not stay and (wanted or not is_first):
            yield Delete(found)
            continue
        is_first = False
        yield from _change(service, found, tuple(stay), turned)
    if not wanted and is_first:
        made = [[]]
    for endpoints in made:
        tree = _slice(service, group, endpoints)
        if since := _triggered((), endpoints, turned):
            tree["metadata"]["annotations"] = {TRIGGERED: since}
        yield Create(EndpointSlice, tree)


def _change(
    service: Service,
    found: EndpointSlice,
    endpoints: tuple[Endpoint, ...],
    turned: Mapping[str, datetime],
) -> Iterator[Action]:
    patch: Json = {}
    metadata: Json = {}
    if endpoints != found.endpoints:
        patch["endpoints"] = [tree_of(endpoint) for endpoint in endpoints]
        since = _triggered(found.endpoints, endpoints, turned)
        if since != found.metadata.annotations.get(TRIGGERED):
            metadata["annotations"] = {TRIGGERED: since}
    if labels := labels_patch(found.metadata.labels, _labels(service)):
        metadata["labels"] = labels
    if metadata:
        patch["metadata"] = metadata
    if patch:
        yield Patch(found, patch)


def _triggered(
    old: Iterable[Endpoint], new: Iterable[Endpoint], turned: Mapping[str, datetime]
) -> str | None:
    """Return the earliest transition among the changed endpoints; None if none changed."""
    was = {_uid_of(each): each.conditions.serving for each in old}
    now = {_uid_of(each): each.conditions.serving for each in new}
    changed = [turned[uid] for uid in now if uid in turned and was.get(uid) != now[uid]]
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
    own = {SERVICE_NAME: service.metadata.name, MANAGED_BY: MANAGER}
    if membership.is_headless(service):
        own[HEADLESS] = ""
    kept = {key: value for key, value in service.metadata.labels.items() if key != HEADLESS}
    return kept | own


def _endpoint(seen: Observed, pod: Pod, ip: str) -> Endpoint:
    serving = pods.is_ready(pod)
    terminating = pod.metadata.deletion_timestamp is not None
    everybody = seen.service.spec.publish_not_ready_addresses
    return Endpoint(
        addresses=(ip,),
        conditions=EndpointConditions(
            ready=everybody or (serving and not terminating),
            serving=serving,
            terminating=terminating,
        ),
        hostname=membership.hostname(seen.service, pod) or None,
        node_name=pod.spec.node_name or None,
        target_ref=ObjectReference(
            kind="Pod",
            namespace=pod.metadata.namespace,
            name=pod.metadata.name,
            uid=pod.metadata.uid,
        ),
        zone=seen.zones.get(pod.spec.node_name),
    )


def _uid_of(endpoint: Endpoint) -> str:
    return endpoint.target_ref.uid if endpoint.target_ref else ""


def group_of(found: EndpointSlice) -> Group:
    """Return the address family and ports of a slice."""
    ports = (_port(port) for port in found.ports)
    return (found.address_type, tuple(sorted(ports)))


def _port(port: EndpointPort) -> Port:
    return Port(port.name or "", port.protocol or "TCP", port.port or 0, port.app_protocol or "")


def port_tree(port: Port) -> Json:
    """Return a port in its EndpointSlice JSON form."""
    tree: Json = {"name": port.name, "protocol": port.protocol, "port": port.number}
    return tree | {"appProtocol": port.app_protocol} if port.app_protocol else tree
