"""Topology hints of endpoints, from `spec.trafficDistribution` or the topology mode annotation.

A hint names the zone or node whose clients should use an endpoint. With `trafficDistribution`, that
is the endpoint's own. With the annotation set to `Auto`, the endpoints are divided among the zones
by their `shares`: each zone's fraction of the cluster's CPUs.

Source: Kubernetes staging/src/k8s.io/endpointslice (trafficdist, topologycache).
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from pybernetes.api.core_v1 import Node, Service
from pybernetes.api.discovery_v1 import Endpoint, EndpointHints, ForNode, ForZone
from pybernetes.machinery import quantity, well_known
from pybernetes.machinery.conditions import is_ready

from ..actions import RecordEvent

MODE_ANNOTATIONS = (
    well_known.TOPOLOGY_HINTS,
    well_known.TOPOLOGY_MODE,
)
CONTROL_PLANE_LABELS = {well_known.CONTROL_PLANE_ROLE, well_known.MASTER_ROLE}
OVERLOAD_MAX = 1.2
"""No hints if an endpoint would get more than this many times its even share of the traffic."""


def is_automatic(service: Service) -> bool:
    """Whether a Service requests hints in proportion to each zone's CPUs."""
    annotations = service.metadata.annotations
    mode = next((annotations[name] for name in MODE_ANNOTATIONS if name in annotations), "")
    return mode in ("Auto", "auto")


def capacity(node: Node | None) -> tuple[str, int] | None:
    """Return a node's zone and CPU millicores; None for an unready or control plane node."""
    if node is None or not CONTROL_PLANE_LABELS.isdisjoint(node.metadata.labels):
        return None
    if not is_ready(node):
        return None
    cpu = quantity.milli(node.status.allocatable.get("cpu", "0"))
    return node.metadata.labels.get(well_known.ZONE, ""), cpu


def zone_shares(nodes: Iterable[Node]) -> dict[str, float]:
    """Return each zone's share of the CPUs; empty if a node lacks its zone or its CPUs.

    Kubernetes: `SetNodes`.
    """
    cpus: Counter[str] = Counter()
    for zone, cpu in filter(None, map(capacity, nodes)):
        if not zone or not cpu:
            return {}
        cpus[zone] += cpu
    return {zone: cpu / cpus.total() for zone, cpu in sorted(cpus.items())}


def endpoints_with_hints(
    service: Service, endpoints: Mapping[str, Endpoint], shares: Mapping[str, float]
) -> dict[str, Endpoint]:
    """Return the endpoints that get hints, by pod UID, with the hints set.

    Kubernetes: `AddHints`, `ReconcileHints`.
    """
    distribution = service.spec.traffic_distribution
    is_auto = is_automatic(service)
    if not distribution and not is_auto:
        return {}
    ready = {
        uid: endpoint for uid, endpoint in sorted(endpoints.items()) if endpoint.conditions.ready
    }
    zone_by_uid = {uid: endpoint.zone or "" for uid, endpoint in ready.items()}
    if is_auto:
        zone_by_uid = (
            {}
            if _why_no_hints(zone_by_uid.values(), shares)
            else _balance_zones(zone_by_uid, shares)
        )
    by_uid = {}
    for uid, zone in zone_by_uid.items():
        node = ready[uid].node_name if distribution == "PreferSameNode" and not is_auto else None
        if zone or node:
            hints = EndpointHints(
                for_zones=(ForZone(name=zone),) if zone else (),
                for_nodes=(ForNode(name=node),) if node else (),
            )
            by_uid[uid] = msgspec.structs.replace(ready[uid], hints=hints)
    return by_uid


def report(
    service: Service,
    family: str,
    old: Iterable[Endpoint],
    new: Iterable[Endpoint],
    shares: Mapping[str, float],
) -> Iterator[RecordEvent]:
    """Yield an Event if automatic hints were just enabled or disabled, or cannot be given.

    `old` and `new` are the Service's endpoints of one IP family, before and after this sync.
    """
    family_suffix = f", addressType: {family}"
    if not is_automatic(service):
        if any(endpoint.hints for endpoint in old):
            text = f"Topology Aware Hints has been disabled{family_suffix}"
            yield RecordEvent(service, "Warning", "TopologyAwareHintsDisabled", text)
    elif obstacle := _why_no_hints(
        [endpoint.zone or "" for endpoint in new if endpoint.conditions.ready], shares
    ):
        yield RecordEvent(
            service, "Warning", "TopologyAwareHintsDisabled", obstacle + family_suffix
        )
    elif not any(endpoint.hints for endpoint in old):
        text = f"Topology Aware Hints has been enabled{family_suffix}"
        yield RecordEvent(service, "Normal", "TopologyAwareHintsEnabled", text)


def _why_no_hints(endpoint_zones: Collection[str], shares: Mapping[str, float]) -> str:
    """Return why automatic hints cannot be given, or "" if they can.

    `endpoint_zones` has one entry for each ready endpoint: its zone, or "" if it has none.
    """
    counts = f"({len(endpoint_zones)} endpoints, {len(shares)} zones)"
    if len(shares) < 2:
        return (
            "Insufficient Node information: "
            "allocatable CPU or zone not specified on one or more nodes"
        )
    if len(endpoint_zones) < len(shares):
        return f"Insufficient number of endpoints {counts}"
    if sum(_minimum_endpoints(len(endpoint_zones), shares).values()) > len(endpoint_zones):
        return (
            "Unable to allocate minimum required endpoints to each zone "
            f"without exceeding overload threshold {counts}"
        )
    return "" if all(endpoint_zones) else "One or more endpoints do not have a zone specified"


def _minimum_endpoints(endpoint_count: int, shares: Mapping[str, float]) -> dict[str, int]:
    """Return the fewest endpoints that each zone needs to avoid an overload.

    Kubernetes: `getAllocations`.
    """
    return {
        zone: math.ceil(share * endpoint_count / OVERLOAD_MAX) for zone, share in shares.items()
    }


def _balance_zones(
    endpoint_zones: Mapping[str, str], shares: Mapping[str, float]
) -> dict[str, str]:
    """Return each endpoint's zone hint: its own zone, unless another zone has too few.

    Kubernetes: `redistributeHints`.
    """
    minimums = _minimum_endpoints(len(endpoint_zones), shares)
    uids_by_zone: dict[str, list[str]] = {zone: [] for zone in shares}
    for uid, zone in endpoint_zones.items():
        uids_by_zone.setdefault(zone, []).append(uid)

    def surplus(zone: str) -> float:
        """Return how many endpoints a zone has beyond its share; negative if it has fewer."""
        return len(uids_by_zone[zone]) - shares.get(zone, 0.0) * len(endpoint_zones)

    while underserved := [zone for zone in shares if len(uids_by_zone[zone]) < minimums[zone]]:
        donors = [zone for zone in uids_by_zone if len(uids_by_zone[zone]) > minimums.get(zone, 0)]
        donor = max(donors, key=surplus)
        recipient = min(underserved, key=surplus)
        uids_by_zone[recipient].append(uids_by_zone[donor].pop())
    return {uid: zone for zone, uids in uids_by_zone.items() for uid in uids}
