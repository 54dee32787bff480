"""The reference model of a simulated cluster, and its invariants.

Each committed entry is taken from the first member that applies it and is applied to a reference
state, which gives the authoritative history. All other members must apply the same entries, and
clients must observe only that history.
"""

import random
import zlib
from collections.abc import Callable
from dataclasses import field
from typing import NoReturn

import msgspec

from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.core.command import LeaseExpire, decode
from pybernetes.services.store.core.key_value import KeyValue
from pybernetes.services.store.core.members import Member
from pybernetes.services.store.core.mvcc import ALL_FROM, FIRST_REVISION
from pybernetes.services.store.core.state import State
from pybernetes.services.store.raft.journal import FIRST_INDEX, Entry, Journal
from pybernetes.services.store.raft.membership import CHANGE, Batch, member_name
from pybernetes.services.store.raft.membership import decode as decode_change
from pybernetes.services.store.raft.messages import (
    Ack,
    Append,
    HeartbeatAck,
    Message,
    RequestVote,
    Vote,
)
from pybernetes.services.store.storage.snapshots import SnapshotFiles
from tests.support.disk import Medium, SimDisk

from .member import DATA, LOG_LIMITS

DIGEST_SHARE = 0.05
"""The probability of comparing a member's whole state with the reference."""

DISK_SHARE = 0.02
"""The probability of checking that a log entry would survive a power loss."""


REGULAR = b"\0"
"""The type prefix of an entry with commands."""


class Violation(AssertionError):
    """An invariant was violated."""


@dataclass(slots=True)
class Truth:
    """The authoritative history of a run."""

    rng: random.Random
    medium_of: Callable[[str], Medium]
    name_of: Callable[[str], str]
    trace: Callable[[str], None]
    now_s: Callable[[], float]
    state: State
    """The reference state after all entries, with its full history."""

    entries: list[tuple[int, int]] = field(default_factory=list)
    """Term and checksum of each committed entry, from the first one on."""

    writes: dict[int, list[KeyValue]] = field(default_factory=dict)
    """The records written at each revision."""

    revision_of: dict[bytes, int] = field(default_factory=dict)
    """The revision at which each value was put; values are unique within a run."""

    leased_until_s: dict[int, float] = field(default_factory=dict)
    """The time until which each lease is guaranteed to exist."""

    traffic: int = 0
    """A checksum of every message."""

    _voters_before: tuple[Member, ...] = ()
    _leaders: dict[int, str] = field(default_factory=dict)
    _votes: dict[tuple[str, int], str] = field(default_factory=dict)
    _terms: dict[str, int] = field(default_factory=dict)
    _decoder: msgspec.msgpack.Decoder[Batch] = field(
        default_factory=lambda: msgspec.msgpack.Decoder(Batch)
    )

    def fail(self, message: str) -> NoReturn:
        """Fail the run with a Violation."""
        self.trace(f"VIOLATION: {message}")
        raise Violation(message)

    @property
    def index(self) -> int:
        """The highest index that any member has applied."""
        return FIRST_INDEX + len(self.entries)

    def at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return the record of a key at a revision."""
        return self.state.mvcc.at(key, revision)

    # Observer callbacks.

    def on_leader(self, id: str, term: int, journal: Journal) -> None:
        """Check I3, one leader per Raft term, and that the newest has every committed entry."""
        leader = self._leaders.setdefault(term, id)
        self.trace(f"{self.name_of(id)} leads term {term}")
        if leader != id:
            self.fail(f"I3: {self.name_of(leader)} and {self.name_of(id)} lead term {term}")
        if (
            term == max(self._leaders)
            and self.index > journal.first_index
            and journal.term_at(self.index) != self.entries[-1][0]
        ):
            self.fail(f"{self.name_of(id)} leads term {term} without committed entry {self.index}")

    def on_send(self, id: str, peer: str, message: Message) -> None:
        """Check monotonic terms, one vote per term and durable acks, also across crashes."""
        self.traffic = zlib.crc32(msgspec.msgpack.encode((id, peer, message)), self.traffic)
        if isinstance(message, RequestVote | Vote) and message.is_pre_vote:
            return
        name = self.name_of(id)
        if isinstance(message, Append | Ack | HeartbeatAck | RequestVote | Vote):
            if message.term < self._terms.get(id, 0):
                self.fail(f"{name} goes back from term {self._terms[id]} to {message.term}")
            self._terms[id] = message.term
        if isinstance(message, RequestVote | Vote):
            choice = id if isinstance(message, RequestVote) else peer
            before = self._votes.setdefault((id, message.term), choice)
            if before != choice:
                self.fail(f"{name} votes for {before} and {choice} in term {message.term}")
            self._check_vote(id, message.term, choice)
        if isinstance(message, Ack) and message.is_success and self.rng.random() < DISK_SHARE:
            index = message.next_index - 1
            if index > FIRST_INDEX and self._durable_term(id, index) is None:
                self.fail(f"{name} acknowledges entry {index}, which is not durable")

    def on_applied(self, id: str, entries: list[Entry], state: State) -> None:
        """I10: all members apply the same entries and reach the same state."""
        name = self.name_of(id)
        for command, index, term in entries:
            entry = term, zlib.crc32(command)
            if index <= self.index:
                expected = self.entries[index - FIRST_INDEX - 1]
                if expected != entry:
                    self.fail(f"I10: {name} applies {entry} as entry {index}, others {expected}")
                continue
            if index > self.index + 1:
                self.fail(f"{name} applies entry {index} after {self.index}")
            if self.rng.random() < DISK_SHARE:
                self._check_quorum(index, term)
            self.entries.append(entry)
            self._apply(command)
        if entries[-1][1] == self.index and self.rng.random() < DIGEST_SHARE:
            self.check_state(id, state)

    def on_installed(self, id: str, index: int, state: State) -> None:
        """Check that a snapshot covers only committed entries."""
        name = self.name_of(id)
        self.trace(f"{name} installed a snapshot of entry {index}")
        if index > self.index:
            self.fail(f"{name} has a snapshot of entry {index}, which no member applied")
        if index == self.index:
            self.check_state(id, state)

    def check_state(self, id: str, state: State) -> None:
        """I10: a fully caught-up member has the reference state."""
        if digest(state) != digest(self.state, state.mvcc.compact_revision):
            self.fail(f"I10: the state of {self.name_of(id)} at entry {self.index} differs")

    def _apply(self, command: bytes) -> None:
        mvcc = self.state.mvcc
        if command[:1] == REGULAR:
            batch = self._decoder.decode(memoryview(command)[1:])
        elif command[:1] == CHANGE:
            batch = decode_change(command).batch
        else:
            return
        voters = self.state.members.voters()
        for _, _, item in batch.items:
            before = mvcc.revision
            operation = decode(item)
            self.state.apply(operation, batch.now_ms)
            if isinstance(operation, LeaseExpire):
                self._check_expired(operation)
            for record in mvcc.since(before + 1):
                self._record_write(record)
        if self.state.members.voters() != voters:
            self._voters_before = voters

    def _record_write(self, record: KeyValue) -> None:
        revision = record.mod_revision
        self.writes.setdefault(revision, []).append(record)
        if record.version and self.revision_of.setdefault(record.value, revision) != revision:
            self.fail(
                f"{record.value!r} was put at {self.revision_of[record.value]} and {revision}"
            )

    def _check_expired(self, operation: LeaseExpire) -> None:
        for id in operation.ids:
            if id not in self.state.leases and self.now_s() < self.leased_until_s.pop(id, 0.0):
                self.fail(f"lease {id} expired early")

    # Disks.

    def _check_quorum(self, index: int, term: int) -> None:
        """Check that a committed entry is durable on a quorum of the current or previous voters."""
        durable_on = []
        for voters in (self.state.members.voters(), self._voters_before):
            ids = [member_name(voter.id) for voter in voters]
            durable_on = [id for id in ids if self._durable_term(id, index) == term]
            if len(durable_on) > len(ids) // 2:
                return
        names = [self.name_of(id) for id in durable_on]
        self.fail(f"entry {index} of term {term} is committed, but only durable on {names}")

    def _check_vote(self, id: str, term: int, choice: str) -> None:
        """Check that a vote is durable before it is sent."""
        journal = Journal(self.medium_of(id).worst_case().mount(), DATA / "wal", LOG_LIMITS)
        if (journal.getCurrentTerm(), journal.getVotedForNodeId()) != (term, choice):
            self.fail(f"{self.name_of(id)} votes in term {term} before that is durable")

    def _durable_term(self, id: str, index: int) -> int | None:
        """Return the term of an entry as it would be recovered after a power loss now."""
        disk: SimDisk = self.medium_of(id).worst_case().mount()
        newest = SnapshotFiles(disk, DATA / "snapshots", LOG_LIMITS).newest
        term = Journal(disk, DATA / "wal", LOG_LIMITS).term_at(index)
        if term is None and newest is not None and newest.index >= index > FIRST_INDEX:
            return self.entries[index - FIRST_INDEX - 1][0] if index <= self.index else None
        return term


def digest(state: State, since: int = 0) -> int:
    """Return a checksum of a state's keys, leases and history from a revision on.

    Earlier history is excluded, because members compact it at different times.
    """
    mvcc = state.mvcc
    first = max(since, mvcc.compact_revision, FIRST_REVISION + 1)
    content = (
        mvcc.revision,
        [record.wire for record in mvcc.live_records(b"\0", ALL_FROM)],
        [record.wire for record in mvcc.since(first)],
        [
            (lease.id, lease.ttl_s, lease.deadline_ms, *sorted(lease.keys))
            for lease in state.leases.all()
        ],
    )
    return zlib.crc32(repr(content).encode())
