"""The Raft protocol of one member: pysyncobj's, with corrections and additions.

pysyncobj elects leaders and matches and commits entries. `Engine` inherits it through `Library`,
the adapter, and sees every message on its way in or out:

    peer -> on_message -> Library._receive -> pysyncobj -> _on_outgoing -> peer

On the way it drops, delays or rewrites the messages that pysyncobj would get wrong. docs/store.md
lists these guards; each has a test in which the stock library fails.

This module holds the membership, the inputs, and the routing of messages. Each role has a base
class in a module of its own, with the handlers of its messages and their state:

    elections   `_on_request_vote`, `_on_vote` and `_start_election`; adds PreVote
    follower    `_on_append`; holds each Ack in `_pending_ack` until its entries are on disk
    leader      `_on_ack` and `_replicate`; adds leadership transfer, flow control (it streams
                entries only to the `_pipelined` followers) and ReadIndex rounds (numbered
                heartbeats by which a quorum confirms the leader)

A write takes this path: the leader's `append` calls `_replicate`. The follower's `_on_append`
stores the entry, and after fsync its `_release_ack` responds. The leader's `_on_ack` commits.

The `Journal` is the Raft log, and the `Host` gets callbacks such as `on_leader`. There is no I/O
here: `Node` passes in messages, connections, syncs and clock ticks.
"""

import random
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from .elections import Elections
from .follower import Follower
from .host import Host
from .journal import Entry, Journal
from .leader import Leader
from .library import HEARTBEAT_S
from .messages import Ack, Append, HeartbeatAck, Message, RequestVote, Send, TimeoutNow, Vote
from .replication import conflict_hint

IDLE_S = 1.0
"""Tick interval of a learner or a single-member cluster."""

TICK_MIN_S = 0.001
"""The shortest wait for a tick. It is not 0, as pysyncobj acts after a deadline, not at it."""


class Engine(Elections, Follower, Leader):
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
        self._init_elections()
        self._init_follower()
        self._init_leader()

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
        if self.applied_index >= self.commit_index:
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
