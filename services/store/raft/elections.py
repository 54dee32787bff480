"""The part of the Raft `Engine` that asks for votes and grants them.

pysyncobj runs the election itself. This module puts PreVote before it: a member first asks whether
it could win, so that one that cannot does not raise the term. It also filters the requests and the
votes, before `Library._receive` passes them to pysyncobj.

    _on_election_timeout -> PreVote requests -> _on_vote -> _start_election -> pysyncobj
"""

import math
from collections.abc import Callable
from typing import Literal

from .journal import FIRST_INDEX
from .library import ELECTION_MIN_S, Library
from .messages import RequestVote, Send, Vote

_ElectionReason = Literal["PreVote", "transfer"]


class Elections(Library):
    """A member as a candidate and as a voter."""

    # `Engine` supplies these.
    may_have_lost_data: bool
    is_voter: bool
    is_alone: bool  # whether this member is the only voter
    _voters: tuple[str, ...]
    _send: Send
    _tick: Callable[[], None]  # lets pysyncobj do what is due
    _step_down: Callable[[int], None]  # becomes a follower in the given term
    _reject_stale: Callable[[str], None]  # tells a peer that its term has ended

    def _init_elections(self) -> None:
        self._votes: set[str] = set()
        self._gave_up_pre_vote = False  # in favour of another member's
        self._election_reason: _ElectionReason | None = None  # set during `_start_election`
        self._leader_contact_s = -math.inf  # when a leader was last heard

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
