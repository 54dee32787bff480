"""The Raft protocol of one member: pysyncobj's, with corrections and additions.

pysyncobj elects leaders and matches and commits entries. `Engine` inherits it through `Library`,
and sees every message on its way in or out:

    peer -> on_message -> Library._receive -> pysyncobj -> _on_outgoing -> peer

On the way it drops, delays or rewrites the messages that pysyncobj would get wrong. docs/store.md
lists these guards; each has a test in which the stock library fails. There is no I/O here: `Node`
passes in messages, connections, syncs and clock ticks.

A member is a follower, a candidate or the leader, and has one section below for each role.

**Elections.** PreVote comes before pysyncobj's election: a member first asks whether it could win,
so that one that cannot does not raise the term.

    _on_election_timeout -> PreVote requests -> _on_vote -> _start_election -> pysyncobj

**Replication.** The leader *probes* a follower with one message at a time until their logs match,
and then *pipelines* messages without waiting for responses. pysyncobj would acknowledge an entry
before it is on disk, so the follower holds that Ack until fsync. A write takes this path:

    leader     append -> _replicate
    follower   _on_append -> pysyncobj -> _on_outgoing holds the Ack -> fsync -> _release_ack
    leader     _on_ack -> pysyncobj commits

**ReadIndex.** A *round* is a numbered heartbeat by which the leader confirms that it still leads.
Every AppendEntries carries the newest round, and every response echoes it.

**Invariants.** Each is asserted where a change could break it, here or in `library` and `journal`.
A failed assertion ends the process before the damage reaches a disk or a peer.

- A term has at most one leader. A member's term never decreases, and it votes once in each.
- applied_index <= commit_index <= the log's last index, and the first two never decrease.
- The terms in a log never decrease. No committed entry is replaced, and a leader replaces none.
- A follower acknowledges only durable entries, and only entries that its leader has.
- A leader commits only by an entry of its own term, and counts only rounds that it has started.
"""

import math
import random
from collections.abc import Callable, Iterable
from typing import Literal

from msgspec.structs import replace

from .host import Host
from .journal import FIRST_INDEX, Entry, Journal
from .library import ELECTION_MAX_S, ELECTION_MIN_S, HEARTBEAT_S, Library
from .messages import Ack, Append, HeartbeatAck, Message, RequestVote, Send, TimeoutNow, Vote
from .replication import bare_heartbeat, batch_end, conflict_hint, without_known_entries

IDLE_S = 1.0
"""Tick interval of a learner or a single-member cluster."""

TICK_MIN_S = 0.001
"""The shortest wait for a tick. It is not 0, as pysyncobj acts after a deadline, not at it."""

_ElectionReason = Literal["PreVote", "transfer"]


class Engine(Library):
    """One member of the Raft group. Members are named by their IDs, in hexadecimal."""

    def __init__(
        self,
        name: str,
        peers: Iterable[str],
        journal: Journal,
        host: Host,
        send: Send,
        applied: int,
        now_s: Callable[[], float],
        rng: random.Random,
    ) -> None:
        self.may_have_lost_data = False  # whether the data directory may have been wiped
        self._send = send

        # Membership.
        self.is_voter = False
        self.is_alone = False  # whether this member is the only voter
        self._voters: tuple[str, ...] = ()
        self._peers: tuple[str, ...] = ()  # all other members, learners included

        self._announced_leader: tuple[str, int] | None = None  # with its term

        # As a candidate and a voter.
        self._votes: set[str] = set()  # for us, in the running PreVote or election
        self._gave_up_pre_vote = False  # in favour of another member's
        self._election_reason: _ElectionReason | None = None  # set during `_start_election`
        self._leader_contact_s = -math.inf  # when a leader was last heard

        # As a follower. The two rounds are pairs of (term, round).
        self._leader_round = (0, 0)  # the last round received from the leader
        self._echoed_round = (0, 0)  # the last round confirmed to the leader
        self._pending_ack: tuple[str, Ack] | None = None  # a leader, and its Ack awaiting fsync
        self._last_ack: Ack | None = None

        # As the leader.
        self._pipelined: set[str] = set()  # the peers that are not being probed
        self._sent_commit_index: dict[str, int] = {}  # by peer
        self._round = 0  # the newest round; it never decreases
        self._confirmed_round = 0  # at most `_round`
        self._round_by_peer: dict[str, int] = {}  # the newest that each has echoed
        self.transferee: str | None = None  # the target of a running leadership transfer
        self._transfer_until_s = 0.0

        super().__init__(name, journal, host, applied, now_s, rng)
        self.configure((name, *peers), ())

    def configure(self, voters: Iterable[str], learners: Iterable[str]) -> None:
        """Set the voters and the learners; this member may be in either set, or neither.

        A learner receives the log but does not vote.
        """
        old_voters = self._voters
        self._voters = tuple(voters)
        learners = tuple(learners)
        self._peers = tuple(member for member in (*self._voters, *learners) if member != self.name)
        self.is_voter = self.name in self._voters
        self.is_alone = self._voters == (self.name,)
        self._pipelined.intersection_update(self._peers)
        self._set_members(self._voters, learners)
        if self.is_leader and not self.is_voter:
            self._send_heartbeats()  # the followers may not yet know that the change is committed
            self._step_down(self.term)
        elif self.is_leader:
            self._tick()  # the quorum may be smaller now
        elif old_voters != self._voters:
            if self.is_candidate:
                self._step_down(self.term)  # pysyncobj counts votes without tracking who cast them
            # A sole voter elects itself at once. One that gains rivals waits a full timeout.
            had_no_other_voters = old_voters in ((), (self.name,))
            if self.is_alone or had_no_other_voters:
                self._reset_election_timer(is_due=self.is_alone)

    @property
    def has_peers(self) -> bool:
        """Whether the cluster has another member, which may be a learner."""
        return bool(self._peers)

    def take_committed(self) -> Entry | None:
        """Return the next committed entry, if any, and mark it as applied."""
        assert self.applied_index <= self.commit_index, (self.applied_index, self.commit_index)
        if self.applied_index == self.commit_index:
            return None
        self.applied_index += 1
        return self._journal.entries(self.applied_index, 1)[0]

    # Inputs.

    def tick(self) -> float:
        """Run expired timers; return the seconds until the next tick."""
        if not self.is_voter:
            return IDLE_S
        if self._now_s() >= self._transfer_until_s:
            self.transferee = None
        self._tick()
        if self.is_leader:
            return HEARTBEAT_S / 2 if self._peers else IDLE_S
        return max(TICK_MIN_S, self._election_in_s())

    def on_message(self, peer: str, message: Message) -> None:
        """Handle a peer's message about elections or the log."""
        match message:
            case Append():
                self._on_append(peer, message)
            case Ack():
                self._on_ack(peer, message)
            case HeartbeatAck(term, read_round):
                self._on_ack(peer, Ack(term, next_index=0, is_success=False, read_round=read_round))
            case RequestVote():
                self._on_request_vote(peer, message)
            case Vote():
                self._on_vote(peer, message)
            case TimeoutNow(term) if term == self.term and self.is_voter and peer == self.leader:
                self._receive(peer, message)
                self._start_election("transfer")
        self._announce_leader()

    def on_connected(self, peer: str) -> None:
        """Probe a follower again, or re-acknowledge a leader: in-flight messages may be lost."""
        self._last_ack = None
        if self.is_leader and peer in self._peers:
            self._pipelined.discard(peer)
            self._set_progress(peer, self._match_index(peer), self._journal.last_index + 1)
            self._replicate(peer, is_heartbeat=True)

    def on_synced(self) -> None:
        """Handle an advance of the log's durable index."""
        if not self.is_leader:
            self._release_ack()
        elif self.is_alone or any(
            self._match_index(peer) > self.commit_index for peer in self._peers
        ):
            self._tick()  # our copy may complete a quorum

    # Shared by all roles.

    def _tick(self) -> None:
        """Let pysyncobj do what is due: start an election, commit entries or send heartbeats."""
        self._run_tick()
        self._announce_leader()

    def _step_down(self, term: int) -> None:
        self._become_follower(term)
        self._announce_leader()

    def _announce_leader(self) -> None:
        """Tell the host if the leader or its term has changed since the last call."""
        leader = self.leader
        leader_and_term = None if leader is None else (leader, self.term)
        if leader_and_term != self._announced_leader:
            self._announced_leader = leader_and_term
            self.transferee = None
            self._pipelined.clear()
            self._confirmed_round = self._round  # rounds of an earlier term are void
            self._host.on_leader()

    def _on_outgoing(self, peer: str, message: Message) -> None:
        """Complete a message from pysyncobj and send it, or hold it for `_release_ack`."""
        match message:
            case Append():
                self._sent_commit_index[peer] = message.commit_index
                message = replace(message, read_round=self._round)
            case Ack() if message.is_success:
                self._pending_ack = peer, message
                return
            case Ack():
                hint = conflict_hint(self._journal, message.next_index, self.commit_index)
                _, read_round = self._leader_round
                message = Ack(message.term, hint, is_success=False, read_round=read_round)
            case RequestVote():
                message = replace(message, is_transfer=self._election_reason == "transfer")
        self._send(peer, message)

    def _reject_stale(self, peer: str) -> None:
        """Reject a message from an earlier term, replying with the current term."""
        self._send(peer, Ack(self.term, next_index=0, is_success=False, read_round=0))

    # Elections.

    def _on_election_timeout(self) -> bool:
        """Return whether pysyncobj may start an election; if it may not, start a PreVote."""
        self._votes = {self.name}
        self._gave_up_pre_vote = False
        if self._election_reason or self.is_alone:
            return True
        self._step_down(self.term)
        _, last_index, last_term = self._journal[-1]
        for voter in self._voters:
            if voter != self.name:
                self._send(
                    voter, RequestVote(self.term + 1, last_index, last_term, is_pre_vote=True)
                )
        return False

    def _start_election(self, reason: _ElectionReason) -> None:
        """Make pysyncobj start a real election at once, by letting its timer expire."""
        self._election_reason = reason
        self._reset_election_timer(is_due=True)
        self._tick()
        self._election_reason = None

    def _on_request_vote(self, peer: str, request: RequestVote) -> None:
        """Handle a request for a vote or a PreVote. While a leader is alive, it is ignored."""
        has_leader = self.is_leader or self._leader_contact_s > self._now_s() - ELECTION_MIN_S
        if has_leader and not request.is_transfer:
            return
        _, last_index, last_term = self._journal[-1]
        # A PreVote carries the term that its sender would start, one above its current term.
        senders_term = request.term - 1 if request.is_pre_vote else request.term
        if senders_term < self.term:
            self._reject_stale(peer)
        elif self.may_have_lost_data and last_index == FIRST_INDEX and request.last_term > 0:
            # Our log is empty and the candidate's is not, so ours may have been wiped.
            return  # do not vote until a leader has refilled it
        elif not request.is_pre_vote:
            self._receive(peer, request)
        elif (request.last_term, request.last_index) >= (last_term, last_index):
            # If two members won their PreVote, they would split the vote and wait another timeout.
            # So the one with the lower name gives up.
            if peer > self.name:
                self._gave_up_pre_vote = True
            self._send(peer, Vote(request.term, is_pre_vote=True))

    def _on_vote(self, peer: str, vote: Vote) -> None:
        """Count a vote or a PreVote, unless it is stale, a duplicate or not from a voter."""
        if vote.is_pre_vote:
            is_in_pre_vote = self.is_voter and self.leader is None and not self.is_candidate
            is_expected = (
                is_in_pre_vote and not self._gave_up_pre_vote and vote.term == self.term + 1
            )
        else:
            is_expected = self.is_candidate and vote.term == self.term
        if not is_expected:
            return
        if peer in self._votes or peer not in self._voters:
            return
        self._votes.add(peer)
        if not vote.is_pre_vote:
            self._receive(peer, vote)
        elif len(self._votes.intersection(self._voters)) >= self._quorum:
            self._start_election("PreVote")

    # The follower: entries from the leader.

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
        """Tell the leader that our log is durable up to `index`, and echo its round."""
        assert index <= self._journal.synced_index, f"entry {index} is not durable"
        self._echoed_round = self._leader_round
        round_term, read_round = self._leader_round
        if round_term != self.term:
            read_round = 0
        self._last_ack = Ack(self.term, index + 1, is_success=True, read_round=read_round)
        self._send(leader, self._last_ack)

    # The follower: snapshots from the leader.

    def follow_leader(self, peer: str, term: int) -> None:
        """Become a follower of the leader that is sending a snapshot."""
        self._follow(peer, bare_heartbeat(term, commit_index=0))
        self._pending_ack = None
        self._announce_leader()

    def install(self, peer: str, index: int, term: int) -> None:
        """Reset the log to the leader's snapshot, which is already durable and loaded."""
        assert index > self.commit_index, f"snapshot {index} would replace committed entries"
        self._journal.reset(index, term)
        self.applied_index = index
        self._pending_ack = None
        self._set_commit(index)
        self._acknowledge(peer, index)

    def mark_committed(self, peer: str, index: int) -> None:
        """Commit up to a snapshot's index that is already in the log, and apply from the log."""
        if self.is_leader:  # elected while it read the snapshot; its own first entry commits these
            return
        self._on_commit(index)
        self.acknowledge_committed(peer)

    def acknowledge_committed(self, peer: str) -> None:
        """Acknowledge the committed entries, so that the leader stops offering its snapshot."""
        self._acknowledge(peer, min(self.commit_index, self._journal.synced_index))

    # The leader: replication.

    @property
    def has_followers(self) -> bool:
        """Whether this member is the leader and replicates to at least one follower."""
        return bool(self._pipelined)

    def lag_of(self, peer: str) -> int:
        """Return how many entries a follower lacks, as far as the leader knows."""
        return self._journal.last_index - self._match_index(peer)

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
            assert ack.next_index - 1 <= self._journal.last_index, f"{peer} is ahead of its leader"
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

    # The leader: ReadIndex rounds.

    def start_round(self) -> int:
        """Start a ReadIndex round; `on_round` is called when a quorum confirms the leadership."""
        assert self.is_leader
        self._round += 1
        self._round_by_peer[self.name] = self._round
        self._send_heartbeats()
        return self._round

    def _count_round(self, peer: str, round: int) -> None:
        """Record that a peer has echoed a round, and tell the host once a quorum has."""
        assert round <= self._round, f"{peer} echoes round {round}, which has not started"
        self._round_by_peer[peer] = round
        confirmations = sum(self._round_by_peer.get(voter, 0) >= round for voter in self._voters)
        if confirmations >= self._quorum:
            self._confirmed_round = round
            self._host.on_round(round)

    # The leader: leadership transfer.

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
