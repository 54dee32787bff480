"""The part of the Raft `Engine` that receives the leader's entries and acknowledges them.

pysyncobj would acknowledge an entry before it is on disk. So its Ack is held until fsync:

1. `_on_append` passes the entries to pysyncobj, through `Library._receive`.
2. pysyncobj stores them and responds. `Engine._on_outgoing` keeps that Ack in `_pending_ack`.
3. `_release_ack` sends the Ack once the log is synced that far.

Every response also echoes the leader's ReadIndex round: the number of a heartbeat by which the
leader confirms that it still leads.
"""

from collections.abc import Callable

from .library import Library
from .messages import Ack, Append, HeartbeatAck, Send
from .replication import bare_heartbeat, without_known_entries


class Follower(Library):
    """The follower's side of the log."""

    # `Engine` supplies these.
    _leader_contact_s: float
    _send: Send
    _announce_leader: Callable[[], None]  # tells the host if the leader has changed
    _reject_stale: Callable[[str], None]  # tells a peer that its term has ended

    def _init_follower(self) -> None:
        # The two rounds are pairs of (term, ReadIndex round).
        self._leader_round = (0, 0)  # the last round received from the leader
        self._echoed_round = (0, 0)  # the last round confirmed to the leader
        self._pending_ack: tuple[str, Ack] | None = None  # a leader, and its Ack awaiting fsync
        self._last_ack: Ack | None = None

    def _on_append(self, peer: str, append: Append) -> None:
        """Store the entries of an AppendEntries, and respond as far as fsync allows."""
        if append.term < self.term:
            self._reject_stale(peer)
            return
        # An Append that only advances the commit index needs no response, if that would merely
        # repeat our last Ack.
        is_commit_update = not append.entries and self.commit_index < append.commit_index
        expected_ack = Ack(
            append.term, append.previous_index + 1, is_success=True, read_round=append.read_round
        )
        self._follow(peer, append)  # on success, `_on_outgoing` sets `_pending_ack`
        repeats_last_ack = (
            is_commit_update
            and self.commit_index == append.commit_index
            and expected_ack == self._last_ack
        )
        if repeats_last_ack:
            self._pending_ack = None
        self._release_ack()
        if not self._pending_ack:
            return
        # The Ack waits for fsync. Reads and the leader's quorum check need none, so a heartbeat
        # or a new ReadIndex round gets a response of its own at once.
        is_new_round = self._echoed_round < self._leader_round
        if not append.entries or is_new_round:
            self._echoed_round = self._leader_round
            self._send(peer, HeartbeatAck(append.term, append.read_round))

    def _follow(self, peer: str, append: Append) -> None:
        """Accept a peer as the leader, and pass pysyncobj the entries that our log lacks."""
        assert not (self.is_leader and append.term == self.term), f"{peer} leads our term"
        self._leader_contact_s = self._now_s()
        self._leader_round = append.term, append.read_round
        self._receive(peer, without_known_entries(append, self._journal, self.commit_index))

    def _release_ack(self) -> None:
        """Send the held acknowledgement once its entries are durable, unless its term has ended."""
        if self._pending_ack is None:
            return
        leader, ack = self._pending_ack
        if ack.next_index > self._journal.synced_index + 1:
            return
        self._pending_ack = None
        if ack.term == self.term:
            self._acknowledge(leader, ack.next_index - 1)

    def _acknowledge(self, leader: str, index: int) -> None:
        """Tell the leader that our log is durable up to `index`, and echo its ReadIndex round."""
        self._echoed_round = self._leader_round
        round_term, read_round = self._leader_round
        if round_term != self.term:
            read_round = 0
        self._last_ack = Ack(self.term, index + 1, is_success=True, read_round=read_round)
        self._send(leader, self._last_ack)

    # Snapshots from the leader.

    def follow_leader(self, peer: str, term: int) -> None:
        """Become a follower of the leader that is sending a snapshot."""
        self._follow(peer, bare_heartbeat(term, commit_index=0))
        self._pending_ack = None
        self._announce_leader()

    def install(self, peer: str, index: int, term: int) -> None:
        """Reset the log to the leader's snapshot, which is already durable and loaded."""
        self._journal.reset(index, term)
        self.applied_index = index
        self._pending_ack = None
        self._set_commit(index)
        self._acknowledge(peer, index)

    def mark_committed(self, peer: str, index: int) -> None:
        """Commit up to a snapshot's index that is already in the log, and apply from the log."""
        self._on_commit(index)
        self.acknowledge_committed(peer)

    def acknowledge_committed(self, peer: str) -> None:
        """Acknowledge the committed entries, so that the leader stops offering its snapshot."""
        self._acknowledge(peer, min(self.commit_index, self._journal.synced_index))
