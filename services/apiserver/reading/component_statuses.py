"""Computes the ComponentStatuses on demand.

The scheduler and the controllers are healthy while they renew their leader election Leases. The
members of the store are probed.

Source: Kubernetes pkg/registry/core/componentstatus.
"""

from collections.abc import Sequence

from pybernetes.component.clock import Clock
from pybernetes.machinery.resource import Json, Resource

from ..core import component_health
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import Etcd

_LEASES = Resource("coordination.k8s.io", "v1", "Lease", "leases", namespaced=True)


class Components:
    """The health of the other control plane components."""

    def __init__(self, etcd: Etcd, caches: Caches, clock: Clock) -> None:
        self._etcd = etcd
        self._caches = caches
        self._clock = clock

    async def statuses(self, selection: Selection) -> Sequence[Json]:
        """Return the status of every component, regardless of the request's `selection`."""
        problems = await self._etcd.problems()  # an error message for each member, "" if healthy
        now = self._clock.now()
        statuses = [
            component_health.of_lease(name, self._lease(lease), now)
            for name, lease in component_health.LEASES.items()
        ]
        for index, problem in enumerate(problems):
            statuses.append(component_health.of_member(index, problem))
        return statuses

    def _lease(self, name: str) -> Json | None:
        key = paths.key(_LEASES, component_health.NAMESPACE, name)
        entry = self._caches.of(_LEASES).get(key)
        return None if entry is None else entry.tree()
