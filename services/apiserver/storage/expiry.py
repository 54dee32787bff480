"""Event TTL: each Event is written with an etcd lease, and is deleted when that expires.

Many events share one lease, so the store does not have to keep one for each.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/etcd3/lease_manager.go.
"""

from pybernetes.component.clock import Clock
from pybernetes.machinery.resource import Resource

from .etcd import Etcd

EVENT_TTL_S = 3600
"""An Event's TTL after its last write, as in Kubernetes."""

LEASE_REUSE_S = 300
"""Events written within this window share a lease, so they may outlive their TTL by as much."""


class Leases:
    """Provides the etcd lease for objects with a TTL."""

    def __init__(self, etcd: Etcd, clock: Clock) -> None:
        self._etcd = etcd
        self._clock = clock
        self._lease = 0
        self._granted_s = 0.0

    async def of(self, resource: Resource) -> int:
        """Return the lease ID for a resource; 0 if its objects do not expire."""
        if resource.plural != "events":
            return 0
        now_s = self._clock.monotonic_s()
        if not self._lease or now_s - self._granted_s >= LEASE_REUSE_S:
            self._lease = await self._etcd.grant(EVENT_TTL_S + LEASE_REUSE_S)
            self._granted_s = now_s
        return self._lease

    def forget(self) -> None:
        """Drop the current lease, which the store no longer has."""
        self._lease = 0
