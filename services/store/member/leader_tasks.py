"""Tasks that only the Raft leader runs: lease expiry and automatic compaction."""

import asyncio

from ..core.command import Compact, LeaseExpire, LeaseRestart
from ..core.compaction import Compaction
from ..core.errors import StoreError
from ..keyspace.store import Store

ROUND_S = 0.5
"""Interval of the leader's tasks, which bounds how late a lease expires."""

EXPIRE_MAX = 500
"""Maximum leases expired by one command, which deletes all their keys at once."""


class LeaderTasks:
    """Periodic tasks of the leader; followers only record revisions for compaction."""

    def __init__(self, store: Store, compaction: Compaction) -> None:
        self._store = store
        self._compaction = compaction
        self._lease_restart_term = 0

    async def run(self) -> None:
        """Run the tasks every ROUND_S, until cancelled."""
        while True:
            await asyncio.sleep(ROUND_S)
            node, mvcc = self._store.node, self._store.machine.state.mvcc
            self._compaction.observe(node.now_ms() / 1_000, mvcc.revision)
            if node.engine.may_read:
                try:
                    await self._round()
                except StoreError:
                    continue  # no longer the leader, or overloaded: retry in the next round

    async def _round(self) -> None:
        node, state = self._store.node, self._store.machine.state
        term = node.engine.term
        if self._lease_restart_term != term:
            await self._store.write(LeaseRestart(), leader_only=True)
            self._lease_restart_term = term
            return
        ids = state.leases.due(node.now_ms(), EXPIRE_MAX)
        if ids:
            await self._store.write(LeaseExpire(ids), leader_only=True)
        revision = self._compaction.due(node.now_ms() / 1_000)
        if revision > state.mvcc.compact_revision:
            await self._store.write(Compact(revision))
