"""A running Raft member: it proposes commands, confirms reads and applies committed entries.

`keyspace.Store` calls `propose` and `read_barrier`. The engine and the connections to the peers
call the `on_` methods.

Any member accepts requests; followers forward them to the leader. A command is tagged with its
proposing member and a sequence number, and *every* member applies it. The proposer therefore gets
the outcome from its own state, and a command is never resent while it could still commit.

A proposal ends in one of three ways:

- It is applied, and `propose` returns its outcome.
- It is rejected, which means that it can never commit, and is retried until its deadline. Either
  the leader says so, or an entry of a later term is applied here first.
- Its deadline passes, and its outcome is unknown.
"""

import asyncio
import random
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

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
from .commit_notices import CommitNotices
from .engine import Engine
from .host import Machine, Peers, Snapshots
from .journal import Entry, Journal
from .leader_changes import LeaderChanges
from .membership import CHANGE, REGULAR, Batch, Membership, decode
from .messages import (
    Message,
    Propose,
    ReadIndexRequest,
    ReadIndexResponse,
    Refused,
    SnapshotChunk,
    SnapshotRequest,
)
from .proposal_queue import BATCH_COMMANDS, ProposalQueue
from .reads import Reads

PROPOSE_S = 5.0
"""The proposal timeout; longer than an election, as in etcd."""

QUEUE_MAX = 10_000
"""Maximum pending proposals; further ones fail with TooManyRequests."""

TURN_COMMANDS = BATCH_COMMANDS
"""The number of commands applied per event loop iteration.

Their responses go out, and clients can prepare new requests, while the next ones are applied.
"""

RETRY_S = 0.05
"""Maximum wait for a leader change before a rejected proposal is retried."""

TRANSFER_S = 3.0
"""The leadership transfer timeout; longer than two elections."""

EXPIRE_S = 0.25
"""Interval of deadline checks."""

REST_S = 4.0
"""Interval of deadline checks in an idle cluster of one member; less than any timeout."""

LEADERLESS_S = 3.0
"""The time without a leader that counts as leader loss; long enough for two failed elections."""


class _Pending[Outcome](msgspec.Struct):
    """A proposal of this member that waits for its outcome."""

    future: asyncio.Future[Outcome | None]
    """Its result is None if the proposal was rejected."""
    term: int
    deadline_s: float


class Node[Outcome]:
    """One member of the Raft group. `Outcome` is what its state machine returns for a command."""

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
        self._peers = peers
        self._journal = journal
        self._machine = machine
        self._clock = clock
        self._has_work = asyncio.Event()  # wakes `run`
        self.engine = Engine(
            name,
            others,
            journal,
            host=self,
            send=peers.send,
            applied=applied,
            now_s=clock.monotonic_s,
            rng=rng,
        )
        self.snapshots: Snapshots  # member/replica.py sets this before anything runs
        self.commit_notices = CommitNotices(self.engine, clock)

        self.membership = Membership(self.engine, machine.members)
        self._applied_members = machine.members()
        self.removed = asyncio.Event()  # this member was removed from the cluster
        self.removal_confirmed = asyncio.Event()  # and a peer knows that too

        # The number of the last proposal. It starts at a random multiple of 2**32, so that it does
        # not repeat after a restart.
        self._sequence = rng.getrandbits(31) << 32
        self._reads = Reads(self.engine, peers.send, clock, self._sequence, self._has_work.set)
        self._pending: dict[int, _Pending[Outcome]] = {}  # by sequence number
        self.queue = ProposalQueue(
            self.engine,
            journal,
            self.membership,
            now_ms=self.now_ms,
            refuse=self._refuse_queued,
            request_flush=self._has_work.set,
        )
        self._decoder = msgspec.msgpack.Decoder(Batch)
        self._applied_term = 0

        self.leader_changes = 0  # how often this member has learned of a new leader
        self._leader_changed = asyncio.Event()  # wakes `wait_for_leader`
        self._leader_lost = asyncio.Event()  # wakes `wait_for_leader_loss`
        self._leader_waiters = LeaderChanges(clock)  # the requests that wait for a new leader

        journal.on_synced = self._on_synced
        self._has_work.set()  # the log may hold a persisted commit index

    async def run(self) -> None:
        """Replicate, confirm reads and apply entries, until cancelled."""
        while True:
            was_idle = not self._has_work.is_set()
            await self._has_work.wait()
            self._has_work.clear()
            self.queue.flush()
            # A single member may sync its log right here, which is faster than in a thread. With
            # peers, that would delay sending the entries to them.
            if self.engine.is_alone:
                has_readers = self._reads.take_count() > 0  # since the previous iteration
                # With one writer and no readers, a slower sync may block the event loop too.
                is_only_client = was_idle and not has_readers and len(self._pending) == 1
                self._journal.write_inline(is_only_client=is_only_client)
            self._reads.start_round()
            self._apply_committed()
            self.commit_notices.notify()
            await asyncio.sleep(0)

    async def run_clock(self) -> None:
        """Tick the engine and expire deadlines, until cancelled."""
        while True:
            until_next_tick_s = self.engine.tick()
            if self._is_at_rest():
                # A membership change ends the long sleep: a new peer needs heartbeats.
                self.queue.change_queued.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(until_tick_s(REST_S)):
                        await self.queue.change_queued.wait()
            else:
                await asyncio.sleep(min(until_next_tick_s, EXPIRE_S))
            now_s = self._clock.monotonic_s()
            self._fail_overdue_proposals(now_s)
            self._reads.tick(now_s)
            if self.queue.regular or self.queue.changes:
                self._has_work.set()  # a leadership transfer may have timed out

    def _is_at_rest(self) -> bool:
        """Whether no timer runs: no peer needs heartbeats, and no request has a deadline."""
        has_requests = self._pending or self.queue.changes or self._reads.pending
        return self.engine.is_leader and not self.engine.has_peers and not has_requests

    # Proposals.

    async def propose(
        self, command: bytes, *, leader_only: bool = False, is_change: bool = False
    ) -> Outcome:
        """Replicate a command and return the outcome of applying it on this member.

        With `leader_only` it is neither forwarded nor retried. `is_change` marks a membership
        change, which waits for earlier ones. Raises NoLeader or TooManyRequests if the command will
        never be applied, and TimedOut if that is unknown.
        """
        if len(self._pending) + len(self._leader_waiters) >= QUEUE_MAX:
            raise TooManyRequests
        deadline_s = self._clock.monotonic_s() + PROPOSE_S
        while not leader_only or self.engine.is_leader:
            if self.engine.leader is None and not await self._leader_waiters.wait(deadline_s):
                raise NoLeader
            self._sequence += 1  # new on each attempt, so that a late rejection is ignored
            sequence = self._sequence
            future: asyncio.Future[Outcome | None] = asyncio.get_running_loop().create_future()
            self._pending[sequence] = _Pending(future, self.engine.term, deadline_s)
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
            await self._leader_waiters.wait(min(deadline_s, now_s + RETRY_S))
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
            self._leader_lost.clear()
            await self._leader_lost.wait()
            try:
                async with asyncio.timeout(LEADERLESS_S):
                    await self.wait_for_leader()
            except TimeoutError:
                return

    def _submit(self, sequence: int, command: bytes, is_change: bool) -> None:
        """Queue a proposal if this member is the leader, else forward it."""
        if self.engine.is_leader:
            self.queue.add(self.name, sequence, command, is_change)
            return
        leader = self.engine.leader
        proposal = Propose(self.engine.term, sequence, command, is_change)
        if leader is None or not self._peers.send(leader, proposal):
            self._mark_rejected(sequence)

    def _refuse_queued(self, proposer: str, sequence: int, error: StoreError | None) -> None:
        """Turn down a queued proposal, which this member made or a follower forwarded.

        If `error` is None, the proposer may try again. Otherwise its `propose` fails, which on a
        follower raises LearnerNotReady.
        """
        if proposer != self.name:
            refusal = Refused(sequence, is_overload=False, is_not_ready=error is not None)
            self._peers.send(proposer, refusal)
        elif error is None:
            self._mark_rejected(sequence)
        else:
            self._pending[sequence].future.set_exception(error)

    def _mark_rejected(self, sequence: int) -> None:
        """Tell `propose` that one of our own proposals will never commit."""
        pending = self._pending.pop(sequence, None)
        if pending is not None and not pending.future.done():
            pending.future.set_result(None)

    def _on_refused(self, refused: Refused) -> None:
        """Handle the leader's refusal of a proposal that we forwarded."""
        pending = self._pending.get(refused.sequence)
        if refused.is_not_ready and pending is not None and not pending.future.done():
            pending.future.set_exception(LearnerNotReady())
        else:
            self._mark_rejected(refused.sequence)

    def _on_propose(self, peer: str, proposal: Propose) -> None:
        """Queue a forwarded proposal if we lead its term and have room; otherwise refuse it."""
        is_overload = len(self.queue.regular) + len(self.queue.changes) >= QUEUE_MAX
        if is_overload or not self.engine.is_leader or proposal.term != self.engine.term:
            self._peers.send(peer, Refused(proposal.sequence, is_overload))
            return
        self.queue.add(peer, proposal.sequence, proposal.command, proposal.is_change)

    def now_ms(self) -> int:
        """Return the clock that lease deadlines use while this member is the leader."""
        return int(self._clock.monotonic_s() * 1_000)

    def _on_synced(self) -> None:
        self.engine.on_synced()
        self._has_work.set()

    # Applying.

    def _apply_committed(self) -> None:
        """Apply about TURN_COMMANDS committed commands, and wake `run` again if more remain."""
        command_count = 0
        size_bytes = 0
        while command_count < TURN_COMMANDS:
            entry = self.engine.take_committed()
            if entry is None:
                break
            command, index, term = entry
            command_count += self._apply_entry(command, index, term)
            size_bytes += len(command)
        if not command_count:
            return
        self._machine.notify_watchers()
        self.snapshots.on_applied(size_bytes)
        self._reads.on_applied()
        if self.engine.applied_index < self.engine.commit_index or self.queue.regular:
            self._has_work.set()

    def _apply_entry(self, command: bytes, index: int, term: int) -> int:
        """Apply one entry; return the number of commands that it counts as."""
        if term > self._applied_term:
            self._on_first_entry_of_term(term)
        kind = command[:1]  # REGULAR: a batch of commands; CHANGE: a membership change
        command_count = 1  # a new leader's no-op entry, which is of neither kind
        if kind == REGULAR:
            command_count = self._apply_batch(self._decoder.decode(memoryview(command)[1:]))
        elif kind == CHANGE:
            command_count = self._apply_batch(decode(command).batch)
        if kind == CHANGE or self._machine.members() is not self._applied_members:
            self._applied_members = self._machine.members()
            self.membership.on_applied(index)
        return command_count

    def _apply_batch(self, batch: Batch) -> int:
        """Apply a batch's commands, deliver the outcomes of our own, and return their number."""
        for proposer, sequence, command in batch.items:
            outcome = self._machine.apply(command, batch.now_ms)
            if proposer == self.name:
                pending = self._pending.pop(sequence, None)
                if pending is not None and not pending.future.done():
                    pending.future.set_result(outcome)
            else:
                self.engine.send_commit(proposer)  # its client is waiting
        return len(batch.items)

    def _on_first_entry_of_term(self, term: int) -> None:
        """Reject the proposals of earlier terms: no entry of theirs can follow one of this term."""
        self._applied_term = term
        outdated = [sequence for sequence, pending in self._pending.items() if pending.term < term]
        for sequence in outdated:
            self._mark_rejected(sequence)

    def on_snapshot_installed(self) -> None:
        """Handle an installed snapshot: the outcome of pending proposals is now unknown."""
        self._applied_members = self._machine.members()
        self.membership.on_log_replaced()
        abandoned = self._pending
        self._pending = {}
        for pending in abandoned.values():
            if not pending.future.done():
                pending.future.set_exception(TimedOut())
        self._reads.on_applied()
        self._has_work.set()

    async def move_leader(self, peer: str) -> None:
        """Transfer leadership and wait for it. Raises NotLeader or TransferTimedOut."""
        if not self.engine.is_leader:
            raise NotLeader
        if peer == self.name:
            return
        self.engine.transfer(peer)
        deadline_s = self._clock.monotonic_s() + TRANSFER_S
        while self.engine.leader != peer:
            if not await self._leader_waiters.wait(deadline_s):
                raise TransferTimedOut

    def read_barrier(self) -> Coroutine[Any, Any, None]:
        """Wait until everything committed before this call has been applied locally."""
        return self._reads.barrier()

    def _fail_overdue_proposals(self, now_s: float) -> None:
        """Fail proposals past their deadline with TimedOut; their outcome is unknown."""
        for pending in self._pending.values():
            if pending.deadline_s <= now_s and not pending.future.done():
                pending.future.set_exception(TimedOut())

    # Callbacks from the engine and the peers.

    def on_leader(self) -> None:
        """Handle a leader change: reject queued proposals if deposed, and wake waiters."""
        if not self.engine.is_leader:
            self.queue.refuse_all()
            self._reads.drop_follower_requests()
        self._reads.restart()
        self._leader_changed.set()
        if self.engine.leader is None:
            self._leader_lost.set()
        else:
            self.leader_changes += 1
            self._leader_waiters.announce()
        self._has_work.set()

    def on_round(self, round: int) -> None:
        """Let waiting reads proceed: a quorum has confirmed this leader in a heartbeat round."""
        self._reads.on_round(round)

    def on_commit(self) -> None:
        """Schedule the newly committed entries to be applied.

        A committed membership change is persisted before this member announces it, because the
        removed member may be the only other one that knows.
        """
        change_index = self.membership.newest_up_to(self.engine.commit_index)
        if change_index > self._journal.committed_index:
            self._journal.persist_commit(change_index)
        self._has_work.set()

    def on_stored(self, entries: list[Entry]) -> None:
        self.membership.on_stored(entries)

    def on_snapshot_needed(self, peer: str) -> None:
        self.snapshots.start_sending(peer)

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
