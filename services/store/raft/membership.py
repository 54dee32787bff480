"""The effective membership: that recorded in the log's newest change, or else the applied one.

A change takes effect when it is applied, and the next is accepted only after that. A change entry
also records the members in effect when it was appended. So a member that has the entry, even after
a crash, is at most one change behind a member that has applied it, and the quorums of the two
configurations always overlap.
"""

from collections.abc import Callable, Iterable, Sequence

import msgspec

from ..core.members import Member
from .engine import Engine
from .journal import Entry, Journal

CHANGE = b"\2"
"""pysyncobj's prefix for a membership change command."""


class Batch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The payload of a Raft entry: commands with their proposers, and the leader's clock."""

    now_ms: int
    items: list[tuple[str, int, bytes]]


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A membership change entry: the members in effect when it was appended, and the command."""

    members: tuple[Member, ...]
    batch: Batch


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Change)


def decode(command: bytes) -> Change:
    """Decode an entry that starts with CHANGE."""
    return _decoder.decode(memoryview(command)[1:])


def member_name(id: int) -> str:
    """Return a member's Raft name, its ID in hex; its real name is unknown until it starts."""
    return f"{id:x}"


class Membership:
    """Keeps the engine and the peer connections in sync with the membership."""

    def __init__(self, engine: Engine, applied: Callable[[], tuple[Member, ...]]) -> None:
        self._engine = engine
        self._applied = applied
        self._in_effect: tuple[Member, ...] = ()
        self._changes: list[tuple[int, tuple[Member, ...]]] = []  # in the log but not yet applied
        self.on_members: Callable[[tuple[Member, ...]], None] = lambda members: None

    @property
    def in_effect(self) -> tuple[Member, ...]:
        """The members currently in effect."""
        return self._in_effect

    def begin(self, journal: Journal) -> None:
        """At startup, load the applied membership and then the changes in the rest of the log."""
        self._put_in_effect(self._applied())
        applied = self._engine.applied_index
        self.stored(journal.entries(applied + 1, journal.last_index - applied))

    def may_append(self) -> bool:
        """Return whether entries may be appended: this member leads and no transfer is running.

        An earlier leader's change must also be applied first. If it removes this member, the only
        other member that has it could not win this member's vote with a shorter log.
        """
        engine = self._engine
        has_inherited_change = bool(self._changes) and not engine.has_applied_own
        return engine.is_leader and engine.transferee is None and not has_inherited_change

    def may_change(self) -> bool:
        """Return whether a change may be appended: this leader has applied all earlier ones."""
        engine = self._engine
        return engine.has_applied_own and not self._changes

    def newest_up_to(self, index: int) -> int:
        """Return the index of the newest unapplied change up to `index`, or 0."""
        return max((at for at, _ in self._changes if at <= index), default=0)

    def encode(self, batch: Batch) -> bytes:
        """Encode a change entry with the members currently in effect."""
        return CHANGE + _encoder.encode(Change(self._in_effect, batch))

    def stored(self, entries: Sequence[Entry]) -> None:
        """Handle newly stored entries: adopt the membership recorded in each change entry."""
        changes = self._changes
        while entries and changes and changes[-1][0] >= entries[0][1]:
            changes.pop()  # overwritten by the new entries
        for command, index, _ in entries:
            if command[:1] == CHANGE:
                members = decode(command).members
                changes.append((index, members))
                self._put_in_effect(members)

    def applied(self, index: int) -> None:
        """Handle an applied entry that affects the membership."""
        while self._changes and self._changes[0][0] <= index:
            del self._changes[0]
        if not self._changes:
            self._put_in_effect(self._applied())

    def replaced(self) -> None:
        """Handle the replacement of the log by a snapshot."""
        self._changes.clear()
        self._put_in_effect(self._applied())

    def _put_in_effect(self, members: tuple[Member, ...]) -> None:
        if not members or members == self._in_effect:
            return
        self._in_effect = members
        self._engine.configure(
            _names(member for member in members if not member.is_learner),
            _names(member for member in members if member.is_learner),
        )
        self.on_members(members)


def _names(members: Iterable[Member]) -> tuple[str, ...]:
    return tuple(member_name(member.id) for member in members)
