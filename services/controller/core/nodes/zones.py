"""How fast the unready nodes of each zone get their NoExecute taints. Pure.

Many dead nodes are more likely a fault of the network than of the nodes, so evictions slow down or
stop. Nodes without zone labels form one zone. Source: Kubernetes pkg/controller/nodelifecycle.
"""

from collections import Counter
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Node
from pybernetes.machinery import well_known
from pybernetes.machinery.conditions import is_ready

EXCLUDE_DISRUPTION: Final = "node.kubernetes.io/exclude-disruption"
"""The label of nodes that do not count when deciding how many nodes are down."""

DISRUPTED_INTERVAL: Final = timedelta(seconds=100)
"""Between two taints in a large, mostly down zone. Source: --secondary-node-eviction-rate."""
SMALL_ZONE_NODES_MAX: Final = 50
"""Source: --large-cluster-size-threshold."""
DISRUPTED_SHARE: Final = 0.55
"""Source: --unhealthy-zone-threshold."""
DISRUPTED_NODES_MIN: Final = 3

Zone = tuple[str, str]
"""The values of a node's region and zone labels."""


class _Member(NamedTuple):
    zone: Zone
    is_ready: bool


class _Turn(NamedTuple):
    node_name: str
    at: datetime


class Zones:
    """Counts the ready and unready nodes of each zone, and lets its nodes take turns."""

    def __init__(self, interval: timedelta) -> None:
        self._normal_interval = interval
        """The time between two nodes' taints. Source: --node-eviction-rate."""
        self._members: dict[str, _Member] = {}
        self._counts: Counter[_Member] = Counter()
        self._last_turns: dict[Zone, _Turn] = {}

    def update(self, name: str, node: Node | None) -> bool:
        """Record a changed or deleted node; return whether the pace of a zone has changed."""
        old = self._members.pop(name, None)
        new = None
        if node is not None and EXCLUDE_DISRUPTION not in node.metadata.labels:
            new = self._members[name] = _Member(_zone_of(node), is_ready(node))
        zones = [member.zone for member in (old, new) if member is not None]
        intervals_before = [self._interval(zone) for zone in zones]
        if old is not None:
            self._counts[old] -= 1
        if new is not None:
            self._counts[new] += 1
        return intervals_before != [self._interval(zone) for zone in zones]

    def take_turn(self, node: Node, now: datetime) -> datetime | None:
        """Return when an unready node may be tainted; None while its zone evicts nothing.

        A result of `now` uses up the zone's turn. After a later result, the caller must ask again.
        """
        zone = _zone_of(node)
        interval = self._interval(zone)
        if interval is None:
            return None
        last = self._last_turns.get(zone)
        if last is None or last.at + interval <= now:
            self._last_turns[zone] = _Turn(node.metadata.name, now)
            return now
        is_retry = last.node_name == node.metadata.name
        return now if is_retry else last.at + interval

    def _interval(self, zone: Zone) -> timedelta | None:
        """Kubernetes: `ComputeZoneState`, `setLimiterInZone`."""
        ready = self._counts[_Member(zone, is_ready=True)]
        unready = self._counts[_Member(zone, is_ready=False)]
        size = ready + unready
        # The pods of a zone that is completely down move to other zones at the normal pace.
        if not ready or unready < DISRUPTED_NODES_MIN or unready / size < DISRUPTED_SHARE:
            return self._normal_interval
        return DISRUPTED_INTERVAL if size > SMALL_ZONE_NODES_MAX else None


def _zone_of(node: Node) -> Zone:
    labels = node.metadata.labels
    return labels.get(well_known.REGION, ""), labels.get(well_known.ZONE, "")
