"""Tracks which members form the Raft group, and defines the payloads of log entries.

An entry is first *stored* in the log, and *applied* to the state once it is committed.

The members *in effect* are those that the engine counts for a quorum. They change in two ways:

- A change entry is applied. Only then does the leader accept the next change.
- A change entry is stored. It records the members that were in effect *before* it, and whoever
  stores it adopts those.

For example, the group is {A, B, C}. Entry 10 adds D and records {A, B, C}; entry 20 adds E and
records {A, B, C, D}. A follower that stores entry 20 uses {A, B, C, D}, even if it has yet to apply
entry 10, as after a crash. It is thus at most one change behind a member that has applied entry 20,
and the quorums of two groups that differ by one member always overlap.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import msgspec

from ..core.members import Member
from .engine import Engine
from .journal import Entry, Journal

REGULAR = b"\0"
"""The first byte of an entry that holds a `Batch`: pysyncobj's prefix for a regular command."""

CHANGE = b"\2"
"""The first byte of an entry that holds a `Change`: pysyncobj's prefix for a membership change."""

Proposal = tuple[str, int, bytes]
"""The proposing member's name, its sequence number for the proposal, and the command."""


class Batch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The payload of a Raft entry: commands with their proposers, and the leader's clock."""

    now_ms: int
    items: list[Proposal]


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A membership change entry: the members in effect when it was appended, and the command."""

    members: tuple[Member, ...]
    batch: Batch


class _UnappliedChange(NamedTuple):
    """A change entry that is in the log but not yet applied."""

    log_index: int
    members: tuple[Member, ...]


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Change)


def decode(command: bytes) -> Change:
    """Decode an entry that starts with CHANGE."""
    return _decoder.decode(memoryview(command)[1:])


def member_name(member_id: int) -> str:
    """Return a member's Raft name, its ID in hex; its real name is unknown until it starts."""
    return f"{member_id:x}"


class Membership:
    """Keeps the engine and the peer connections in sync with the membership."""

    def __init__(self, engine: Engine, applied: Callable[[], tuple[Member, ...]]) -> None:
        """`applied` returns the members according to the entries that have been applied so far."""
        self._engine = engine
        self._applied_members = applied
        self._in_effect: tuple[Member, ...] = ()
        self._unapplied_changes: list[_UnappliedChange] = []
        self.on_members: Callable[[tuple[Member, ...]], None] = lambda members: None
        """Called when the members in effect change. The store's replica sets this callback."""

    @property
    def in_effect(self) -> tuple[Member, ...]:
        """The members currently in effect."""
        return self._in_effect

    def begin(self, journal: Journal) -> None:
        """At startup, load the applied membership and then the changes in the rest of the log."""
        self._put_in_effect(self._applied_members())
        applied = self._engine.applied_index
        self.on_stored(journal.entries(applied + 1, journal.last_index - applied))

    def may_append(self) -> bool:
        """Return whether entries may be appended: this member leads and no transfer is running.

        A new leader must also first apply any change that it inherited. Suppose that A leads {A,
        B}, and the change removes A. Until B has applied it, B needs A's vote to be elected. If A
        appended more entries, B's log could be the shorter one, and A would refuse that vote.
        """
        engine = self._engine
        has_inherited_change = bool(self._unapplied_changes) and not engine.has_applied_in_own_term
        return engine.is_leader and engine.transferee is None and not has_inherited_change

    def may_change(self) -> bool:
        """Return whether a change may be appended.

        All earlier changes must be applied, and so must an entry of this leader's own term.
        """
        engine = self._engine
        return engine.has_applied_in_own_term and not self._unapplied_changes

    def newest_up_to(self, index: int) -> int:
        """Return the index of the newest unapplied change up to `index`, or 0."""
        indexes = (
            change.log_index for change in self._unapplied_changes if change.log_index <= index
        )
        return max(indexes, default=0)

    def encode(self, batch: Batch) -> bytes:
        """Encode a change entry with the members currently in effect."""
        return CHANGE + _encoder.encode(Change(self._in_effect, batch))

    def on_stored(self, entries: Sequence[Entry]) -> None:
        """Handle newly stored entries: adopt the membership recorded in each change entry."""
        changes = self._unapplied_changes
        if entries:
            _, first_new_index, _ = entries[0]
            while changes and changes[-1].log_index >= first_new_index:
                changes.pop()  # overwritten by the new entries
        for command, index, _ in entries:
            if command[:1] == CHANGE:
                members = decode(command).members
                changes.append(_UnappliedChange(index, members))
                self._put_in_effect(members)

    def on_applied(self, index: int) -> None:
        """Handle an applied entry that affects the membership."""
        while self._unapplied_changes and self._unapplied_changes[0].log_index <= index:
            del self._unapplied_changes[0]
        if not self._unapplied_changes:
            self._put_in_effect(self._applied_members())

    def on_log_replaced(self) -> None:
        """Handle the replacement of the log by a snapshot."""
        self._unapplied_changes.clear()
        self._put_in_effect(self._applied_members())

    def _put_in_effect(self, members: tuple[Member, ...]) -> None:
        """Pass changed members on to the engine and to `on_members`. An empty tuple is ignored."""
        if not members or members == self._in_effect:
            return
        self._in_effect = members
        self._engine.configure(
            voters=_member_names(member for member in members if not member.is_learner),
            learners=_member_names(member for member in members if member.is_learner),
        )
        self.on_members(members)


def _member_names(members: Iterable[Member]) -> tuple[str, ...]:
    return tuple(member_name(member.id) for member in members)
