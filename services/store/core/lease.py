"""etcd leases: their keys expire unless the lease is kept alive. Pure.

Time is the leader's monotonic clock, passed in with each command. A new leader has a different
clock, so it first calls `restart`, which resets every TTL so that no lease expires early.
"""

from dataclasses import field
from heapq import heapify, heappop, heappush

from pybernetes.primitives.dataclass import dataclass

from .errors import LeaseExists, LeaseNotFound, LeaseTtlTooLarge

NO_LEASE = 0
"""The lease ID of a key that has no lease."""

TTL_MIN_S = 2
"""Minimum lease TTL, as in etcd: a lease must outlive an election."""

TTL_MAX_S = 9_000_000_000
"""Maximum lease TTL, as in etcd."""

HEAP_SLACK = 1_000
"""The heap is rebuilt when it has more than two entries for each lease, plus this many."""


@dataclass(slots=True)
class Lease:
    """A granted lease."""

    id: int
    ttl_s: int
    deadline_ms: int
    keys: dict[bytes, None] = field(default_factory=dict)
    """The attached keys, in attachment order, which must be the same on every member."""


class Leases:
    """All leases and their attached keys."""

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self._lease_by_key: dict[bytes, int] = {}
        # A heap of (deadline, ID). Renewal and removal leave stale entries, which `due` corrects.
        self._deadlines: list[tuple[int, int]] = []

    def __contains__(self, id: int) -> bool:
        return id in self._leases

    def grant(self, id: int, ttl_s: int, now_ms: int) -> Lease:
        """Create a lease that expires in `ttl_s` seconds."""
        if ttl_s > TTL_MAX_S:
            raise LeaseTtlTooLarge
        if id in self._leases:
            raise LeaseExists
        ttl_s = max(ttl_s, TTL_MIN_S)
        lease = self._leases[id] = Lease(id, ttl_s, now_ms + ttl_s * 1_000)
        self._push_deadline(lease)
        return lease

    def restore(self, id: int, ttl_s: int, deadline_ms: int) -> None:
        """Restore a lease from a snapshot; its keys are attached afterwards."""
        lease = self._leases[id] = Lease(id, ttl_s, deadline_ms)
        self._push_deadline(lease)

    def get(self, id: int) -> Lease:
        """Return a lease, or raise LeaseNotFound."""
        lease = self._leases.get(id)
        if lease is None:
            raise LeaseNotFound
        return lease

    def renew(self, id: int, now_ms: int) -> Lease:
        """Reset a lease's TTL."""
        lease = self.get(id)
        lease.deadline_ms = now_ms + lease.ttl_s * 1_000
        return lease

    def restart(self, now_ms: int) -> None:
        """Reset every lease's TTL on a new leader's clock."""
        for lease in self._leases.values():
            lease.deadline_ms = now_ms + lease.ttl_s * 1_000
        self._rebuild_heap()

    def _push_deadline(self, lease: Lease) -> None:
        heappush(self._deadlines, (lease.deadline_ms, lease.id))
        if len(self._deadlines) > 2 * len(self._leases) + HEAP_SLACK:
            self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        self._deadlines = [(lease.deadline_ms, lease.id) for lease in self._leases.values()]
        heapify(self._deadlines)

    def due(self, now_ms: int, limit: int) -> tuple[int, ...]:
        """Return the IDs of expired leases, earliest deadline first."""
        expired: dict[int, int] = {}
        while self._deadlines and len(expired) < limit:
            earliest_ms, id = self._deadlines[0]
            if earliest_ms > now_ms:
                break
            heappop(self._deadlines)
            lease = self._leases.get(id)
            if lease is None or id in expired:  # a removed lease, or a duplicate entry
                continue
            if lease.deadline_ms > now_ms:  # renewed since this entry was pushed
                heappush(self._deadlines, (lease.deadline_ms, id))
            else:
                expired[id] = lease.deadline_ms
        # Put the expired leases back, so that they are reported again until `remove` is called.
        for id, deadline_ms in expired.items():
            heappush(self._deadlines, (deadline_ms, id))
        return tuple(expired)

    def remove(self, id: int) -> tuple[bytes, ...]:
        """Remove a lease and return its keys, sorted."""
        lease = self.get(id)
        del self._leases[id]
        for key in lease.keys:
            del self._lease_by_key[key]
        return tuple(sorted(lease.keys))

    def attach(self, key: bytes, id: int) -> None:
        """Move a key from its previous lease to this one, which may be NO_LEASE."""
        previous_id = self._lease_by_key.get(key, NO_LEASE)
        if previous_id == id:
            return
        if previous_id != NO_LEASE:
            del self._leases[previous_id].keys[key]
            del self._lease_by_key[key]
        if id != NO_LEASE:
            self._leases[id].keys[key] = None
            self._lease_by_key[key] = id

    def all(self) -> tuple[Lease, ...]:
        """Return all leases, sorted by ID."""
        return tuple(self._leases[id] for id in sorted(self._leases))
