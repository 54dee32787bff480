"""The replicated state machine: applies committed commands and notifies watchers.

In the background, `run` sweeps what compactions have left (see `core.mvcc`).
"""

import asyncio
from collections.abc import Callable

from ..core.command import decode
from ..core.key_value import KeyValue
from ..core.members import Member
from ..core.state import Applied, State

SWEEP_WRITES = 500
"""Compacted writes freed per step: about half a millisecond."""


class Machine:
    """One member's copy of the state."""

    def __init__(self, state: State) -> None:
        self.state = state
        # The watch hub sets these. `on_replaced` gets the last revision that watchers have seen.
        self.on_writes: Callable[[list[KeyValue]], None] = lambda records: None
        self.on_replaced: Callable[[int], None] = lambda revision: None
        self._notified_revision = state.mvcc.revision
        self._sweep_due = asyncio.Event()
        self._sweep_due.set()
        self._swept = asyncio.Event()

    def apply(self, command: bytes, now_ms: int) -> Applied:
        """Apply a committed command; raise UnknownFormat for another format version."""
        return self.state.apply(decode(command), now_ms)

    def members(self) -> tuple[Member, ...]:
        """Return the cluster's members; the same object until the membership changes."""
        return self.state.members.all()

    def notify_watchers(self) -> None:
        """Notify watchers of the writes since the last call."""
        mvcc = self.state.mvcc
        if mvcc.revision > self._notified_revision:
            records = list(mvcc.since(self._notified_revision + 1))
            self._notified_revision = mvcc.revision
            self.on_writes(records)
        if mvcc.has_garbage:
            self._sweep_due.set()

    def replace(self, state: State) -> None:
        """Replace the state with one restored from a snapshot."""
        self.state = state
        previous_revision = self._notified_revision
        self._notified_revision = state.mvcc.revision
        self.on_replaced(previous_revision)

    @property
    def notified_revision(self) -> int:
        """The revision up to which watchers have been notified."""
        return self._notified_revision

    async def wait_swept(self) -> None:
        """Wait until all compacted history has been freed."""
        while self.state.mvcc.is_compacting:
            self._swept.clear()
            await self._swept.wait()

    async def run(self) -> None:
        """Free compacted history in small steps, until cancelled."""
        while True:
            await self._sweep_due.wait()
            self._sweep_due.clear()
            can_free_more = self.state.mvcc.sweep(SWEEP_WRITES)
            if can_free_more:
                self._sweep_due.set()
            elif not self.state.mvcc.is_compacting:
                self._swept.set()
            await asyncio.sleep(0)
