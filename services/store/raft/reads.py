"""Linearizable reads, by Raft's ReadIndex protocol.

A read must see every write that was committed before it began, so it first waits in `barrier`:

1. The leader notes its commit index, the *read index*.
2. A round of heartbeats confirms that a quorum still follows this leader. On a follower, a round
   is a request to the leader, which takes these two steps and responds with the read index.
3. The member applies its log up to the read index.

All reads that arrive during a round share the next one. A round is restarted if its responses are
lost or the term changes.

A read moves from `_awaiting_round` into `_round`, and then to `_awaiting_apply`. The Raft node's
main loop drives this: `wake` asks it to run, and it then calls `start_round`.
"""

import asyncio
from collections.abc import Callable
from dataclasses import field
from itertools import count

from pybernetes.component.clock import Clock
from pybernetes.primitives.dataclass import dataclass

from ..core.errors import NoLeader, TimedOut
from .engine import Engine
from .messages import ReadIndexRequest, ReadIndexResponse, Send

READ_S = 5.0
"""The timeout of a read."""

ROUND_RETRY_S = 0.3
"""A round with no response for this long is restarted."""

Waiter = asyncio.Future[None]

_FollowerRequest = tuple[str, int]
"""A follower's name, and the sequence number of its ReadIndex request."""


@dataclass(slots=True)
class _Round:
    """Reads that share one confirmation."""

    number: int
    """On the leader, the engine's round number; on a follower, its request's sequence number."""
    index: int
    """The read index; 0 on a follower, which learns it from the response."""
    started_s: float
    waiters: list[Waiter]
    follower_requests: list[_FollowerRequest] = field(default_factory=list)


class Reads:
    """One member's pending reads, and the ReadIndex requests from its followers.

    `engine` is the Raft state machine. Its `may_read` is true on a leader that has committed an
    entry of its own term, and `is_alone` if this member is a quorum by itself.
    """

    def __init__(
        self,
        engine: Engine,
        send: Send,
        clock: Clock,
        first_sequence: int,
        wake: Callable[[], None],
    ) -> None:
        self._engine = engine
        self._send = send
        self._clock = clock
        self._sequences = count(first_sequence)
        self._wake = wake
        self._deadlines: dict[Waiter, float] = {}
        self._awaiting_round: list[Waiter] = []
        self._follower_requests: list[_FollowerRequest] = []  # for the next round
        self._round: _Round | None = None
        self._awaiting_apply: list[tuple[int, list[Waiter]]] = []  # with their read index
        self._reads_since_taken = 0

    @property
    def pending(self) -> int:
        """The number of reads that wait at the barrier."""
        return len(self._deadlines)

    def take_count(self) -> int:
        """Return the number of reads since the last call."""
        reads = self._reads_since_taken
        self._reads_since_taken = 0
        return reads

    async def barrier(self) -> None:
        """Wait until everything committed before this call has been applied locally."""
        self._reads_since_taken += 1
        engine = self._engine
        if engine.is_alone and engine.may_read and engine.applied_index == engine.commit_index:
            return
        waiter: Waiter = asyncio.get_running_loop().create_future()
        self._deadlines[waiter] = self._clock.monotonic_s() + READ_S
        self._awaiting_round.append(waiter)
        self._wake()
        try:
            await waiter
        finally:
            del self._deadlines[waiter]

    def tick(self, now_s: float) -> None:
        """Fail reads past their deadline, and restart a stalled round."""
        for waiter, deadline_s in self._deadlines.items():
            if deadline_s <= now_s and not waiter.done():
                waiter.set_exception(TimedOut() if self._engine.leader else NoLeader())
        if self._round and now_s - self._round.started_s > ROUND_RETRY_S:
            self.restart()

    def start_round(self) -> None:
        """Start a round if reads are waiting and none is running."""
        if self._round is not None:
            return
        self._awaiting_round = [waiter for waiter in self._awaiting_round if not waiter.done()]
        if not self._awaiting_round and not self._follower_requests:
            return
        engine = self._engine
        now_s = self._clock.monotonic_s()
        if engine.may_read:
            self._round = _Round(
                number=0,  # replaced below if heartbeats are needed
                index=engine.commit_index,
                started_s=now_s,
                waiters=self._awaiting_round,
                follower_requests=self._follower_requests,
            )
            self._awaiting_round = []
            self._follower_requests = []
            if engine.is_alone:
                self.on_round(0)  # no other member has to confirm it
            else:
                self._round.number = engine.start_round()
        elif not engine.is_leader and engine.leader is not None and self._awaiting_round:
            number = next(self._sequences)
            if self._send(engine.leader, ReadIndexRequest(number)):
                self._round = _Round(
                    number=number, index=0, started_s=now_s, waiters=self._awaiting_round
                )
                self._awaiting_round = []

    def on_index_request(self, peer: str, request: ReadIndexRequest) -> None:
        """Queue a follower's ReadIndex request."""
        if self._engine.is_leader:
            self._follower_requests.append((peer, request.sequence))
            self._wake()

    def on_round(self, round: int) -> None:
        """On the leader, handle a quorum's confirmation of the heartbeats numbered `round`.

        That completes the current round, unless those heartbeats were sent before it began.
        """
        if self._round is None or self._round.number > round or not self._engine.is_leader:
            return
        for peer, sequence in self._round.follower_requests:
            self._send(peer, ReadIndexResponse(sequence, self._round.index))
        self._confirm(self._round.index)

    def on_index(self, message: ReadIndexResponse) -> None:
        """Complete a round with the read index from the leader."""
        if self._round is not None and self._round.number == message.sequence:
            self._confirm(message.index)

    def drop_follower_requests(self) -> None:
        """Drop the followers' requests after losing leadership; they retry with the new leader."""
        self._follower_requests = []

    def restart(self) -> None:
        """Restart an unfinished round whose responses are lost or from another term."""
        if self._round is not None:
            self._awaiting_round += self._round.waiters
            self._round = None
            self._wake()

    def on_applied(self) -> None:
        """Release the reads whose read index has been applied."""
        applied = self._engine.applied_index
        remaining = []
        for index, waiters in self._awaiting_apply:
            if index > applied:
                remaining.append((index, waiters))
                continue
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(None)
        self._awaiting_apply = remaining

    def _confirm(self, index: int) -> None:
        """End the current round; its reads go on once the read index has been applied."""
        assert self._round is not None
        self._awaiting_apply.append((index, self._round.waiters))
        self._round = None
        self.on_applied()
        self._wake()
