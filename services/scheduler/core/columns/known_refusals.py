"""Caches unschedulable results that still hold, so that of many equal pods only one is tried."""

from collections.abc import Hashable
from typing import Final

from msgspec import msgpack

from ..cluster import Cluster
from ..framework import PodInfo, Profile
from ..nominations import Nominations
from ..schedule import Unschedulable

_encode: Final = msgpack.Encoder().encode


class KnownRefusals:
    """What was said since anything changed that plugins look at."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._found: dict[Hashable, Unschedulable] = {}
        self._revisions: Hashable = None

    def check(self, nominations: Nominations) -> None:
        """Forget everything if nodes, or what is counted or promised, are not as they were."""
        counts, owners = self._cluster.counts, self._cluster.owners
        revisions = counts.revision, owners.revision, nominations.revision
        if revisions != self._revisions:
            self._found.clear()
            self._revisions = revisions

    def get(self, pod: PodInfo, profile: Profile) -> Unschedulable | None:
        """Return why no node could run a pod like this one."""
        return self._found.get(_asked(pod, profile)) if self._found else None

    def put(self, pod: PodInfo, profile: Profile, why: Unschedulable) -> None:
        """Remember it, if it depends on nothing else. The pod must be one without promised room."""
        if not pod.claims and not any("/" in name for name in pod.requests):  # that devices may be
            self._found[_asked(pod, profile)] = why


def _asked(pod: PodInfo, profile: Profile) -> Hashable:
    """Return all that filters look at, but for claims."""
    spec = pod.pod.spec
    owners = [(each.kind, each.name) for each in pod.pod.metadata.owner_references]
    places = spec.node_name, spec.node_selector, spec.affinity, spec.tolerations
    others = (
        spec.topology_spread_constraints,
        spec.preemption_policy,
        owners,
        sorted(pod.host_ports),
    )
    return id(profile), pod.alike, pod.priority, _encode((pod.requests, places, others))
