"""The interfaces through which the Raft engine and node call their surroundings.

The node is the engine's `Host`. `peers`, `machine` and `transfer` implement the other interfaces.
"""

from typing import Protocol

from ..core.members import Member
from .journal import Entry
from .messages import Message, SnapshotChunk, SnapshotRequest


class Host(Protocol):
    """Callbacks from the Raft engine to the node that runs it."""

    def on_leader(self) -> None:
        """Handle a change of leader or term."""

    def on_commit(self) -> None:
        """Apply the newly committed entries."""

    def on_round(self, round: int) -> None:
        """Handle a quorum's confirmation, in the numbered round, that this member still leads."""

    def on_snapshot_needed(self, peer: str) -> None:
        """Handle a peer that needs entries which have been compacted from the log."""

    def on_stored(self, entries: list[Entry]) -> None:
        """Handle entries added to the log, on the leader or a follower."""


class Peers(Protocol):
    """The connections to the other members."""

    def send(self, peer: str, message: Message) -> bool:
        """Send if connected, and return whether the peer was connected.

        Delivery is not guaranteed.
        """
        ...


class Machine[ResultT](Protocol):
    """The replicated state machine."""

    def apply(self, command: bytes, now_ms: int) -> ResultT:
        """Apply a committed command; never raises for a bad request."""

    def notify_watchers(self) -> None:
        """Notify watchers after a batch of commands has been applied."""

    def members(self) -> tuple[Member, ...]:
        """Return the cluster's members; the same object until the membership changes."""
        ...


class Snapshots(Protocol):
    """Takes snapshots and transfers them between members."""

    def on_applied(self, size_bytes: int) -> None:
        """Record the size of newly applied entries."""

    def start_sending(self, peer: str) -> None:
        """Start a transfer to a peer that is too far behind for the log."""

    def on_message(self, peer: str, message: SnapshotChunk | SnapshotRequest) -> None:
        """Handle a peer's snapshot chunk or chunk request."""
