"""The interfaces around a Raft member: its host, its peers, its state machine, its snapshots."""

from typing import Protocol, TypeVar

from ..core.members import Member
from .journal import Entry
from .messages import Message, SnapshotChunk, SnapshotWanted

Made = TypeVar("Made", covariant=True)


class Host(Protocol):
    """Who runs a member, and is told what happens."""

    def on_leader(self) -> None:
        """There is another leader, or none; or another term."""

    def on_commit(self) -> None:
        """More entries are committed: apply them."""

    def on_round(self, round: int) -> None:
        """A majority has heard us in this read round."""

    def on_snapshot_needed(self, peer: str) -> None:
        """The log no longer reaches back to where a peer stands."""

    def on_stored(self, entries: list[Entry]) -> None:
        """These entries of our leader, or our own no-op, are in our log now."""


class Peers(Protocol):
    """The other members, as far as they can be reached."""

    def send(self, peer: str, message: Message) -> bool:
        """Send if connected; say whether it was. Sent does not mean received."""
        ...


class Machine(Protocol[Made]):
    """What is replicated."""

    def apply(self, command: bytes, now_ms: int) -> Made:
        """Do a committed command; never raises for what a client did."""

    def settle(self) -> None:
        """Some commands were applied: tell whoever watches."""

    def members(self) -> tuple[Member, ...]:
        """Return who belongs to the store; the same object as long as nothing changes."""
        ...


class Snapshots(Protocol):
    """Takes snapshots, and moves them between members."""

    def applied(self, size_bytes: int) -> None:
        """Some entries were applied; they are so long."""

    def needed(self, peer: str) -> None:
        """A peer cannot be helped with the log."""

    def on_message(self, peer: str, message: SnapshotChunk | SnapshotWanted) -> None:
        """A peer sends or asks for a piece."""
