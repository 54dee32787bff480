"""Tells followers that the leader's commit index has advanced.

Every AppendEntries carries the commit index. A commit notice is an empty AppendEntries that is sent
only for that purpose, so that a follower can apply a write before the next heartbeat.
"""

import asyncio

from pybernetes.component.clock import Clock

from .engine import Engine

COMMIT_NOTICE_S = 0.005
"""How long a notice is deferred when commits follow each other more closely than this.

The next write's AppendEntries may deliver the commit index meanwhile, and `Engine.send_commit`
skips the followers that already have it. A follower whose client is waiting for a write is not
delayed: the Raft `Node` sends it the commit index immediately.
"""


class CommitNotices:
    """Decides when the leader sends its commit notices."""

    def __init__(self, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self._deferred = asyncio.Event()
        self._notified_index = 0
        self._last_commit_s = float("-inf")

    def notify(self) -> None:
        """Send a new commit index to the followers; defer that if the last commit was recent."""
        if self._notified_index == self._engine.commit_index or not self._engine.has_followers:
            return
        previous_commit_s = self._last_commit_s
        self._last_commit_s = self._clock.monotonic_s()
        self._notified_index = self._engine.commit_index
        if self._last_commit_s - previous_commit_s >= COMMIT_NOTICE_S:
            self._engine.send_commit()
        else:
            self._deferred.set()

    async def run(self) -> None:
        """Send the notices that `notify` has deferred, until cancelled."""
        while True:
            await self._deferred.wait()
            await asyncio.sleep(COMMIT_NOTICE_S)
            self._deferred.clear()
            self._engine.send_commit()
