"""Caches unschedulable results that still hold, so that of many equal pods only one is tried."""

from collections.abc import Hashable
from typing import Final

from msgspec import msgpack

from pybernetes.rules.declared_features import required_by

from ..cluster import Cluster
from ..framework import PodInfo, Profile
from ..nominations import Nominations
from ..plugins.volume_restrictions import disks_of
from ..schedule import Unschedulable

_encode: Final = msgpack.Encoder().encode


class UnschedulableCache:
    """Unschedulable results, cached until anything that plugins depend on changes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._results: dict[Hashable, Unschedulable] = {}
        self._revisions: Hashable = None

    def clear_if_outdated(self, nominations: Nominations) -> None:
        """Clear the cache if nodes, pod counts, owners or nominations have changed.

        Call it before `get`.
        """
        counts = self._cluster.counts
        owners = self._cluster.owners
        revisions = counts.revision, owners.revision, nominations.revision
        if revisions != self._revisions:
            self._results.clear()
            self._revisions = revisions

    def get(self, pod: PodInfo, profile: Profile) -> Unschedulable | None:
        """Return the cached result of an equivalent pod."""
        return self._results.get(_cache_key(pod, profile)) if self._results else None

    def put(self, pod: PodInfo, profile: Profile, result: Unschedulable) -> None:
        """Cache a result, unless it depends on volumes or devices.

        The pod must not be nominated.
        """
        has_extended_resources = any("/" in name for name in pod.requests)  # DRA may back them
        if not (pod.claims or disks_of(pod) or has_extended_resources):
            self._results[_cache_key(pod, profile)] = result


def _cache_key(pod: PodInfo, profile: Profile) -> Hashable:
    """Return the cache key: every input of the filters except PVCs and ResourceClaims."""
    spec = pod.pod.spec
    owners = [(ref.kind, ref.name) for ref in pod.pod.metadata.owner_references]
    placement = spec.node_name, spec.node_selector, spec.affinity, spec.tolerations
    others = (
        spec.topology_spread_constraints,
        spec.preemption_policy,
        owners,
        sorted(pod.host_ports),
        required_by(spec),  # the features that a node must declare
    )
    return id(profile), pod.alike, pod.priority, _encode((pod.requests, placement, others))
