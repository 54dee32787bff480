"""Tasks that only the Raft leader runs: lease expiry and automatic compaction."""

import asyncio

from pybernetes.tasks import until_tick_s

from ..core.command import Compact, LeaseExpire, LeaseRestart
from ..core.compaction import Compaction, KeepAll
from ..core.errors import StoreError
from ..keyspace.store import Store

ROUND_S = 0.5
"""Interval of the leader's tasks, which bounds how late a lease expires."""

REST_S = 1.0
"""The longer interval that is used while nothing is due that soon.

It is shorter than the minimum TTL, so a lease that is granted meanwhile cannot expire unnoticed.
"""

EXPIRE_MAX = 500
"""Maximum leases expired by one command, which deletes all their keys at once."""


class LeaderTasks:
    """Periodic tasks of the leader; followers only record revisions for compaction."""

    def __init__(self, store: Store, compaction: Compaction) -> None:
        self._store = store
        self._compaction = compaction
        self._lease_restart_term = 0
        """The Raft term in which this member last restarted the leases' TTLs."""

    async def run(self) -> None:
        """Run the tasks periodically, until cancelled."""
        while True:
            # Sleep until the next multiple of the interval, so that timers share one wake-up.
            await asyncio.sleep(until_tick_s(REST_S if self._is_at_rest() else ROUND_S))
            node = self._store.node
            mvcc = self._store.machine.state.mvcc  # the keys and their history
            self._compaction.observe(node.now_ms() / 1_000, mvcc.revision)
            if node.engine.may_read:  # it is the leader, and has committed an entry of its term
                try:
                    await self._round()
                except StoreError:
                    continue  # no longer the leader, or overloaded: retry in the next round

    def _is_at_rest(self) -> bool:
        """Return whether nothing can become due within REST_S, so that `run` may sleep as long."""
        node = self._store.node
        leases = self._store.machine.state.leases
        return (
            isinstance(self._compaction, KeepAll)  # automatic compaction is off
            and self._lease_restart_term == node.engine.term
            and not leases.due(node.now_ms() + int(REST_S * 1_000), limit=1)
        )

    async def _round(self) -> None:
        """Propose the lease expiries and the compaction that are due."""
        node = self._store.node
        state = self._store.machine.state
        term = node.engine.term
        if self._lease_restart_term != term:
            # Deadlines are on the leader's monotonic clock, so a new leader restarts them all.
            await self._store.write(LeaseRestart(), leader_only=True)
            self._lease_restart_term = term
            return
        expired_ids = state.leases.due(node.now_ms(), EXPIRE_MAX)
        if expired_ids:
            await self._store.write(LeaseExpire(expired_ids), leader_only=True)
        compact_up_to = self._compaction.due(node.now_ms() / 1_000)
        if compact_up_to > state.mvcc.compact_revision:
            await self._store.write(Compact(compact_up_to))
