"""The part of the Raft `Engine` that leads: replication, ReadIndex and leadership transfer.

The leader *probes* a follower with one message at a time until their logs match, and then
*pipelines* messages without waiting for responses. `append` adds an entry, `_replicate` sends it,
and `_on_ack` lets pysyncobj commit it.

A successful Ack says that the entries before its `next_index` are durable. A failed Ack asks the
leader to retry from `next_index`; if that is 0, the Ack only reports its term and round.

`Library` is the adapter for pysyncobj: `_send_entries` has it build an AppendEntries, `_receive`
passes it a response, and `_progress` is its match index and next index for a follower.
"""

from collections.abc import Callable

from msgspec.structs import replace

from .library import ELECTION_MAX_S, Library
from .messages import Ack
from .replication import bare_heartbeat, batch_end


class Leader(Library):
    """The leader's side of the log."""

    # `Engine` supplies these.
    _voters: tuple[str, ...]
    _peers: tuple[str, ...]  # all other members, learners included
    _tick: Callable[[], None]  # lets pysyncobj do what is due, such as a commit
    _step_down: Callable[[int], None]  # becomes a follower in the given term

    def _init_leader(self) -> None:
        self._pipelined: set[str] = set()  # the followers that are not being probed
        self._sent_commit_index: dict[str, int] = {}  # by follower
        self._round = 0  # the newest ReadIndex round; it never decreases
        self._confirmed_round = 0
        self._round_by_peer: dict[str, int] = {}
        self.transferee: str | None = None  # the target of a running leadership transfer
        self._transfer_until_s = 0.0

    @property
    def has_followers(self) -> bool:
        """Whether this member is the leader and replicates to at least one follower."""
        return bool(self._pipelined)

    def lag_of(self, peer: str) -> int:
        """Return how many entries a follower lacks, as far as the leader knows."""
        return self._journal.last_index - self._match_index(peer)

    # Replication.

    def append(self, command: bytes) -> int:
        """Add an entry as the leader; return its index."""
        assert self.is_leader
        self._append(command)
        for peer in self._peers:
            self._replicate(peer, is_heartbeat=False)
        return self._journal.last_index

    def send_commit(self, *peers: str) -> None:
        """Send the commit index to the given followers (default: all) that lack it."""
        for peer in peers or self._peers:
            if peer in self._pipelined and self._sent_commit_index.get(peer, 0) < self.commit_index:
                self._replicate(peer, is_heartbeat=True)

    def _send_heartbeats(self) -> None:
        for peer in self._peers:
            self._replicate(peer, is_heartbeat=True)

    def _replicate(self, peer: str, *, is_heartbeat: bool) -> None:
        """Send a follower as many entries as its window, the limit on unacknowledged ones, allows.

        With `is_heartbeat`, a message is sent even if it has no entries.
        """
        journal = self._journal
        match_index, next_index = self._progress(peer)
        last_sent = next_index - 1
        if last_sent < journal.first_index:
            # The entries that the follower needs are no longer in the log.
            self._host.on_snapshot_needed(peer)
            if is_heartbeat:
                self._on_outgoing(peer, bare_heartbeat(self.term, self.commit_index))
        elif peer in self._pipelined:
            # Send batches until the window is full or the log ends.
            batch_last = batch_end(journal, match_index, last_sent)
            while batch_last > last_sent or is_heartbeat:
                self._send_entries(peer, last_sent, batch_last)
                last_sent = batch_last
                is_heartbeat = False
                batch_last = batch_end(journal, match_index, last_sent)
        elif is_heartbeat:
            # Probe with one batch. Sending advances the next index, so it is set back: every
            # heartbeat then repeats the batch until it is acknowledged.
            self._send_entries(peer, last_sent, batch_end(journal, last_sent, last_sent))
            self._set_progress(peer, match_index, next_index)

    def _on_ack(self, peer: str, ack: Ack) -> None:
        """Handle a follower's response: an acknowledgement, a rejection or a sign of life."""
        if ack.term > self.term:
            self._step_down(ack.term)
        if not self.is_leader or ack.term != self.term or peer not in self._peers:
            return
        match_index, next_index = self._progress(peer)
        if ack.is_success:
            self._pipelined.add(peer)
            self._receive(peer, ack)
            # pysyncobj goes back to the acknowledged entry, and would resend all that is in flight.
            new_match_index = self._match_index(peer)
            self._set_progress(peer, new_match_index, max(next_index, new_match_index + 1))
            self._replicate(peer, is_heartbeat=False)
            if peer == self.transferee:
                self._send_timeout_now(peer)
            if new_match_index > max(match_index, self.commit_index):
                self._tick()  # more entries may be committed now
        elif ack.next_index and (peer in self._pipelined or ack.next_index < next_index):
            # A rejection. While probing, it counts only if it moves the probe further back.
            self._probe_after_mismatch(peer, ack, match_index, next_index)
        else:
            self._receive(peer, replace(ack, next_index=0))  # counts only as a heartbeat response
        if ack.read_round > self._confirmed_round:
            self._count_round(peer, ack.read_round)

    def _probe_after_mismatch(self, peer: str, ack: Ack, match_index: int, next_index: int) -> None:
        """Stop pipelining to a follower whose log differs, and probe where its `ack` suggests."""
        self._pipelined.discard(peer)
        if ack.next_index <= match_index:
            self._set_progress(peer, 0, next_index)  # the follower has lost its data
        self._receive(peer, ack)
        self._replicate(peer, is_heartbeat=True)

    # ReadIndex: every AppendEntries carries the newest round, and the response echoes it.

    def start_round(self) -> int:
        """Start a ReadIndex round; `on_round` is called when a quorum confirms the leadership."""
        self._round += 1
        self._round_by_peer[self.name] = self._round
        self._send_heartbeats()
        return self._round

    def _count_round(self, peer: str, round: int) -> None:
        """Record that a peer has echoed a round, and tell the host once a quorum has."""
        self._round_by_peer[peer] = round
        confirmations = sum(self._round_by_peer.get(voter, 0) >= round for voter in self._voters)
        if confirmations >= self._quorum:
            self._confirmed_round = round
            self._host.on_round(round)

    # Leadership transfer.

    def successor(self) -> str | None:
        """Return the reachable voter with the longest log, if there is one."""
        others = [
            member for member in self._voters if member != self.name and self.is_reachable(member)
        ]
        return min(others, key=self.lag_of, default=None)

    def transfer(self, peer: str) -> None:
        """Transfer leadership once the follower has caught up; abort after an election timeout."""
        assert self.is_leader
        self.transferee = peer
        self._transfer_until_s = self._now_s() + ELECTION_MAX_S
        self._send_timeout_now(peer)
