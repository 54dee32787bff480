"""A running Raft member: proposals, reads and applying entries, on top of the engine.

Any member accepts requests; followers forward them to the leader. A command is tagged with its
proposing member and a sequence number, and *every* member applies it. The proposer therefore gets
the outcome from its own state, and a command is never resent while it could still commit.

A proposal ends with its outcome, with a definite rejection (it is then retried until its deadline),
or as unknown at the deadline. A rejection is definite when the leader reports it, or when an entry
of a later term is applied here, since the old leader's entry can no longer commit.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Generic, TypeVar

import msgspec

from pybernetes.component.clock import Clock
from pybernetes.tasks import until_tick_s

from ..core.errors import (
    LearnerNotReady,
    NoLeader,
    NotLeader,
    StoreError,
    TimedOut,
    TooManyRequests,
    TransferTimedOut,
)
from .engine import Engine
from .host import Machine, Peers, Snapshots
from .journal import Entry, Journal
from .leader_changes import LeaderChanges
from .membership import CHANGE, Batch, Membership, decode
from .messages import (
    Message,
    Propose,
    ReadIndexRequest,
    ReadIndexResponse,
    Refused,
    SnapshotChunk,
    SnapshotRequest,
)
from .reads import Reads

PROPOSE_S = 5.0
"""The proposal timeout; longer than an election, as in etcd."""

QUEUE_MAX = 10_000
"""Maximum pending proposals; further ones fail with TooManyRequests."""

TURN_COMMANDS = 32
"""Commands applied per event loop iteration, so that their responses go out and clients can prepare
new requests while the next commands are applied.
"""

BATCH_COMMANDS = TURN_COMMANDS
BATCH_BYTES = 1 << 20
"""Maximum size of one Raft entry, unless a single command is larger."""

COMMIT_NOTICE_S = 0.005
"""Under steady writes, how long a commit index waits for the next AppendEntries before it is sent
on its own. A follower whose client is waiting for a write gets it immediately.
"""

RETRY_S = 0.05
"""Maximum wait for a leader change before a rejected proposal is retried."""

TRANSFER_S = 3.0
"""The leadership transfer timeout; longer than two elections."""

EXPIRE_S = 0.25
"""Interval of deadline checks."""

REST_S = 4.0
"""Their interval in a cluster of one member while nothing is pending; less than any timeout."""

LEADERLESS_S = 3.0
"""The time without a leader that counts as leader loss; long enough for two failed elections."""

Outcome = TypeVar("Outcome")

REGULAR = b"\0"
"""pysyncobj's prefix for a regular command; its internal entries use others."""


class Node(Generic[Outcome]):
    """One member."""

    def __init__(
        self,
        name: str,
        peers: Peers,
        others: tuple[str, ...],
        journal: Journal,
        machine: Machine[Outcome],
        clock: Clock,
        *,
        rng: random.Random,
        applied: int,
    ) -> None:
        self.name = name
        self.engine = Engine(
            name, others, journal, self, peers.send, applied, clock.monotonic_s, rng
        )
        self.snapshots: Snapshots  # set before anything runs
        self.membership = Membership(self.engine, machine.members)
        self.validate_change: Callable[[bytes], StoreError | None] = lambda command: None
        self.is_self_removal: Callable[[bytes], bool] = lambda command: False
        self.removed = asyncio.Event()
        self.removal_confirmed = asyncio.Event()
        self._members = machine.members()
        self._changes_queued: list[tuple[str, int, bytes]] = []
        self._change_queued = asyncio.Event()
        self._peers = peers
        self._journal = journal
        self._machine = machine
        self._clock = clock
        self.leader_changes = 0
        self._sequence = rng.getrandbits(31) << 32  # must not repeat after a restart
        self._reads = Reads(self.engine, peers.send, clock, self._sequence, self._wake)
        # By sequence: the future (None means rejected), the proposal's term, and its deadline.
        self._pending: dict[int, tuple[asyncio.Future[Outcome | None], int, float]] = {}
        self._queue: list[tuple[str, int, bytes]] = []
        self._encoder = msgspec.msgpack.Encoder()
        self._decoder = msgspec.msgpack.Decoder(Batch)
        self._work = asyncio.Event()
        self._notice_due = asyncio.Event()
        self._notified_index = 0
        self._committed_s = float("-inf")
        self._leader_changed = asyncio.Event()
        self._leader_gone = asyncio.Event()
        self._applied_term = 0
        self._new_leader = LeaderChanges(clock)
        journal.on_synced = self._on_synced
        self._work.set()  # the log may hold a persisted commit index

    def _wake(self) -> None:
        self._work.set()

    async def run(self) -> None:
        """Replicate, confirm reads and apply entries, until cancelled."""
        while True:
            was_idle = not self._work.is_set()
            await self._work.wait()
            self._work.clear()
            self._flush()
            if self.engine.is_alone:  # with peers, send to them before syncing
                is_only = not self._reads.take_count() and was_idle and len(self._pending) == 1
                self._journal.write_inline(is_only_client=is_only)
            self._reads.begin()
            self._apply()
            self._notify_commit()
            await asyncio.sleep(0)

    def _notify_commit(self) -> None:
        """Send followers a new commit index: immediately, unless the last commit was very
        recent.
        """
        if self._notified_index == self.engine.commit_index or not self.engine.has_followers:
            return
        before_s = self._committed_s
        self._committed_s = self._clock.monotonic_s()
        self._notified_index = self.engine.commit_index
        if self._committed_s - before_s >= COMMIT_NOTICE_S:
            self.engine.send_commit()
        else:
            self._notice_due.set()

    async def run_commit_notices(self) -> None:
        """Send the commit indexes that `_notify_commit` has deferred, until cancelled."""
        while True:
            await self._notice_due.wait()
            await asyncio.sleep(COMMIT_NOTICE_S)
            self._notice_due.clear()
            self.engine.send_commit()

    async def run_clock(self) -> None:
        """Tick the engine and expire deadlines, until cancelled."""
        while True:
            due_s = self.engine.tick()
            if self._is_at_rest():
                self._change_queued.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(until_tick_s(REST_S)):
                        await self._change_queued.wait()
            else:
                await asyncio.sleep(min(due_s, EXPIRE_S))
            now_s = self._clock.monotonic_s()
            self._expire(now_s)
            self._reads.tick(now_s)
            if self._queue or self._changes_queued:
                self._work.set()  # a leadership transfer may have timed out

    def _is_at_rest(self) -> bool:
        """Whether no timer runs: no peer needs heartbeats, and no request has a deadline."""
        is_waited_for = self._pending or self._changes_queued or self._reads.pending
        return self.engine.is_leader and not (self.engine.has_peers or is_waited_for)

    # Proposals.

    async def propose(
        self, command: bytes, *, leader_only: bool = False, is_change: bool = False
    ) -> Outcome:
        """Replicate a command and return the outcome of applying it on this member.

        With `leader_only` it is neither forwarded nor retried. `is_change` marks a membership
        change, which waits for earlier ones. Raises NoLeader or TooManyRequests if the command will
        never be applied, and TimedOut if that is unknown.
        """
        if len(self._pending) + len(self._new_leader) >= QUEUE_MAX:
            raise TooManyRequests
        deadline_s = self._clock.monotonic_s() + PROPOSE_S
        while not leader_only or self.engine.is_leader:
            if self.engine.leader is None and not await self._new_leader.wait(deadline_s):
                raise NoLeader
            self._sequence += 1  # new on each attempt, so that a late rejection is ignored
            sequence = self._sequence
            future: asyncio.Future[Outcome | None] = asyncio.get_running_loop().create_future()
            self._pending[sequence] = (future, self.engine.term, deadline_s)
            self._submit(sequence, command, is_change)
            try:
                outcome = await future
            finally:
                self._pending.pop(sequence, None)
            if outcome is not None:
                return outcome
            if leader_only:
                break
            now_s = self._clock.monotonic_s()
            await self._new_leader.wait(min(deadline_s, now_s + RETRY_S))
            if now_s >= deadline_s:
                break
        raise NoLeader

    @property
    def pending(self) -> int:
        """The number of proposals waiting for their outcome."""
        return len(self._pending)

    async def wait_for_leader(self) -> None:
        """Wait until a leader is known."""
        while self.engine.leader is None:
            self._leader_changed.clear()
            await self._leader_changed.wait()

    async def wait_for_leader_loss(self) -> None:
        """Wait until there has been no leader for longer than an election takes."""
        while True:
            await self.wait_for_leader()
            self._leader_gone.clear()
            await self._leader_gone.wait()
            try:
                async with asyncio.timeout(LEADERLESS_S):
                    await self.wait_for_leader()
            except TimeoutError:
                return

    def _submit(self, sequence: int, command: bytes, is_change: bool) -> None:
        """Queue a proposal if this member is the leader, else forward it."""
        if self.engine.is_leader:
            self._enqueue(self.name, sequence, command, is_change)
            return
        leader = self.engine.leader
        proposal = Propose(self.engine.term, sequence, command, is_change)
        if leader is None or not self._peers.send(leader, proposal):
            self._reject(sequence)

    def _enqueue(self, origin: str, sequence: int, command: bytes, is_change: bool) -> None:
        if not is_change:
            self._queue.append((origin, sequence, command))
            self._work.set()
            return
        refusal = self.validate_change(command)
        if self.is_self_removal(command) and self._start_handover():
            if origin == self.name:
                self._reject(sequence)
            else:
                self._peers.send(origin, Refused(sequence, is_overload=False))
        elif refusal is None:
            self._changes_queued.append((origin, sequence, command))
            self._change_queued.set()
            self._work.set()
        elif origin == self.name:
            self._pending[sequence][0].set_exception(refusal)
        else:
            self._peers.send(origin, Refused(sequence, is_overload=False, is_not_ready=True))

    def _start_handover(self) -> bool:
        """Start a leadership transfer before our own removal; return whether there is a successor.

        A leader that removes itself may be the only member to know that the change is committed. In
        a two-member cluster the other member would then wait forever.
        """
        if self.engine.transferee is None:
            successor = self.engine.successor()
            if successor is None:
                return False
            self.engine.transfer(successor)
        return True

    def _reject(self, sequence: int) -> None:
        pending = self._pending.pop(sequence, None)
        if pending is not None and not pending[0].done():
            pending[0].set_result(None)

    def _on_refused(self, refused: Refused) -> None:
        pending = self._pending.get(refused.sequence)
        if refused.is_not_ready and pending is not None and not pending[0].done():
            pending[0].set_exception(LearnerNotReady())
        else:
            self._reject(refused.sequence)

    def _on_propose(self, peer: str, proposal: Propose) -> None:
        is_overload = len(self._queue) + len(self._changes_queued) >= QUEUE_MAX
        if is_overload or not self.engine.is_leader or proposal.term != self.engine.term:
            self._peers.send(peer, Refused(proposal.sequence, is_overload))
            return
        self._enqueue(peer, proposal.sequence, proposal.command, proposal.is_change)

    def _flush(self) -> None:
        """Append queued proposals as entries; while the disk is busy, let them accumulate."""
        if not self.membership.may_append():
            return
        if self._changes_queued and self.membership.may_change():
            batch = Batch(self.now_ms(), [self._changes_queued.pop(0)])
            self.engine.append(self.membership.encode(batch))
        while self._queue and not self._journal.is_busy:
            size = 0
            count = 0
            for _, _, command in self._queue[:BATCH_COMMANDS]:
                size += len(command)
                if count and size > BATCH_BYTES:
                    break
                count += 1
            batch = Batch(self.now_ms(), self._queue[:count])
            del self._queue[:count]
            self.engine.append(REGULAR + self._encoder.encode(batch))

    def now_ms(self) -> int:
        """Return the clock that lease deadlines use while this member is the leader."""
        return int(self._clock.monotonic_s() * 1_000)

    def _on_synced(self) -> None:
        self.engine.on_synced()
        self._work.set()

    # Applying.

    def _apply(self) -> None:
        commands = size_bytes = 0
        while commands < TURN_COMMANDS:
            entry = self.engine.take_committed()
            if entry is None:
                break
            commands += self._apply_entry(*entry)
            size_bytes += len(entry[0])
        if not commands:
            return
        self._machine.settle()
        self.snapshots.applied(size_bytes)
        self._reads.applied()
        if self.engine.applied_index < self.engine.commit_index or self._queue:
            self._work.set()

    def _apply_entry(self, command: bytes, index: int, term: int) -> int:
        """Apply one entry; return the number of commands that it counts as."""
        if term > self._applied_term:
            self._begin_term(term)
        kind = command[:1]
        commands = 1
        if kind == REGULAR:
            commands = self._apply_batch(self._decoder.decode(memoryview(command)[1:]))
        elif kind == CHANGE:
            commands = self._apply_batch(decode(command).batch)
        if kind == CHANGE or self._machine.members() is not self._members:
            self._members = self._machine.members()
            self.membership.applied(index)
        return commands

    def _apply_batch(self, batch: Batch) -> int:
        for origin, sequence, command in batch.items:
            outcome = self._machine.apply(command, batch.now_ms)
            if origin == self.name:
                pending = self._pending.pop(sequence, None)
                if pending is not None and not pending[0].done():
                    pending[0].set_result(outcome)
            else:
                self.engine.send_commit(origin)
        return len(batch.items)

    def _begin_term(self, term: int) -> None:
        self._applied_term = term
        for sequence in [at for at, pending in self._pending.items() if pending[1] < term]:
            self._reject(sequence)

    def on_snapshot_installed(self) -> None:
        """Handle an installed snapshot: the outcome of pending proposals is now unknown."""
        self._members = self._machine.members()
        self.membership.replaced()
        pending = self._pending
        self._pending = {}
        for future, _, _ in pending.values():
            if not future.done():
                future.set_exception(TimedOut())
        self._reads.applied()
        self._work.set()

    async def move_leader(self, peer: str) -> None:
        """Transfer leadership and wait for it. Raises NotLeader or TransferTimedOut."""
        if not self.engine.is_leader:
            raise NotLeader
        if peer == self.name:
            return
        self.engine.transfer(peer)
        deadline_s = self._clock.monotonic_s() + TRANSFER_S
        while self.engine.leader != peer:
            if not await self._new_leader.wait(deadline_s):
                raise TransferTimedOut

    def read_barrier(self) -> Coroutine[Any, Any, None]:
        """Wait until everything committed before this call has been applied locally."""
        return self._reads.barrier()

    def _expire(self, now_s: float) -> None:
        """Fail proposals past their deadline with TimedOut; their outcome is unknown."""
        for future, _, deadline_s in self._pending.values():
            if deadline_s <= now_s and not future.done():
                future.set_exception(TimedOut())

    # Callbacks from the engine and the peers.

    def on_leader(self) -> None:
        """Handle a leader change: reject queued proposals if deposed, and wake waiters."""
        if not self.engine.is_leader:
            queue = self._queue + self._changes_queued
            self._queue = []
            self._changes_queued = []
            for origin, sequence, _ in queue:
                if origin == self.name:
                    self._reject(sequence)
                else:
                    self._peers.send(origin, Refused(sequence, is_overload=False))
            self._reads.drop_remote()
        self._reads.restart()
        self._leader_changed.set()
        if self.engine.leader is None:
            self._leader_gone.set()
        else:
            self.leader_changes += 1
            self._new_leader.announce()
        self._work.set()

    def on_round(self, round: int) -> None:
        self._reads.on_round(round)

    def on_commit(self) -> None:
        """Schedule the newly committed entries to be applied.

        A committed membership change is persisted before this member announces it, because the
        removed member may be the only other one that knows.
        """
        change = self.membership.newest_up_to(self.engine.commit_index)
        if change > self._journal.committed_index:
            self._journal.persist_commit(change)
        self._work.set()

    def on_stored(self, entries: list[Entry]) -> None:
        self.membership.stored(entries)

    def on_snapshot_needed(self, peer: str) -> None:
        self.snapshots.needed(peer)

    def on_connected(self, peer: str) -> None:
        self.engine.on_connected(peer)

    def on_removed(self) -> None:
        """Record that a peer has reported this member's removal."""
        self.removed.set()
        self.removal_confirmed.set()

    def on_disconnected(self, peer: str) -> None:
        """Restart the ReadIndex round if the peer was the leader: its response may be lost."""
        if peer == self.engine.leader:
            self._reads.restart()

    def on_message(self, peer: str, message: Message) -> None:
        """Dispatch a peer's message."""
        match message:
            case Propose():
                self._on_propose(peer, message)
            case Refused():
                self._on_refused(message)
            case ReadIndexRequest():
                self._reads.on_index_request(peer, message)
            case ReadIndexResponse():
                self._reads.on_index(message)
            case SnapshotChunk() | SnapshotRequest():
                self.snapshots.on_message(peer, message)
            case _:
                self.engine.on_message(peer, message)
