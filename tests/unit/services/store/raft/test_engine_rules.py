"""Raft's safety and liveness rules, one per test, on a single engine."""

import pytest

from pybernetes.services.store.raft.library import ELECTION_MAX_S, ELECTION_MIN_S
from pybernetes.services.store.raft.messages import (
    Ack,
    Append,
    HeartbeatAck,
    RequestVote,
    TimeoutNow,
    Vote,
)
from tests.support.simulated_store.one_engine import EngineHarness, follower

# Commitment.


def test_entry_of_an_earlier_term_is_not_committed_by_counting_replicas() -> None:
    member = EngineHarness("b", "c", term=1)
    member.fill_log(1, 1)
    member.become_leader("b")  # the new leader's no-op entry has index 4
    member.receive_ack("b", 3)
    assert member.engine.commit_index == 1
    member.receive_ack("b", 4)
    assert member.engine.commit_index == 4


def test_a_member_that_is_elected_while_it_reads_a_snapshot_commits_as_a_leader() -> None:
    member = EngineHarness("b", "c", term=1)
    member.fill_log(1, 1)
    member.become_leader("b")
    member.engine.mark_committed("c", 3)
    assert member.engine.commit_index == 1
    member.receive_ack("b", 4)
    assert member.engine.commit_index == 4


def test_entry_commits_exactly_when_a_quorum_has_it() -> None:
    member = EngineHarness("b", "c", "d", "e")
    member.become_leader("b", "c")
    member.receive_ack("b", 2)
    assert member.engine.commit_index == 1
    member.receive_ack("c", 2)
    assert member.engine.commit_index == 2


def test_leader_counts_itself_only_after_sync() -> None:
    member = EngineHarness("b", "c", "d", "e")
    member.become_leader("b", "c")
    index = member.engine.append(b"\0x")
    member.receive_ack("b", index)
    member.receive_ack("c", index)
    assert member.engine.commit_index < index
    member.sync()
    assert member.engine.commit_index == index


def test_quorum_of_followers_commits_before_the_leader_syncs() -> None:
    member = EngineHarness("b", "c", "d", "e", learners=("f",))
    member.become_leader("b", "c")
    index = member.engine.append(b"\0x")
    for peer in ("b", "c", "f"):
        member.receive_ack(peer, index)
    assert member.engine.commit_index < index
    member.receive_ack("d", index)
    assert (member.engine.commit_index, member.journal.synced_index) == (index, index - 1)


def test_follower_commits_only_entries_known_to_match() -> None:
    member = follower(1, 1, 1, term=2)
    # the leader has committed index 4, but the follower's entry 3 may differ
    member.receive("b", Append(2, 2, 1, [], 4, 0))
    assert member.engine.commit_index == 2
    member.receive("b", Append(2, 2, 1, [(b"\0x", 3, 1)], 4, 0))
    assert member.engine.commit_index == 3


def test_ack_from_an_earlier_term_is_ignored() -> None:
    member = EngineHarness("b", "c", term=4)
    member.become_leader("b")
    index = member.engine.append(b"\0x")
    member.sync()
    member.receive_ack("b", index, term=member.engine.term - 1)
    assert member.engine.commit_index == 1


def test_learner_acks_do_not_count_towards_commit() -> None:
    member = EngineHarness("b", "c", learners=("d", "e"))
    member.become_leader("b")
    member.receive_ack("d", 2)
    member.receive_ack("e", 2)
    assert member.engine.commit_index == 1
    member.receive_ack("c", 2)
    assert member.engine.commit_index == 2


def test_removing_a_voter_can_commit_with_the_smaller_quorum() -> None:
    member = EngineHarness("b", "c", "d")
    member.become_leader("b", "c")
    member.receive_ack("b", 2)
    assert member.engine.commit_index == 1
    member.engine.configure(("a", "b", "c"), ())
    assert member.engine.commit_index == 2


# The follower's log.


def test_delayed_append_does_not_truncate_matching_entries() -> None:
    member = follower(1, 1, 1, term=1)
    member.receive("b", Append(1, 1, 0, [(b"\0x", 2, 1)], 1, 0))
    assert member.journal.last_index == 4


def test_conflicting_append_truncates_the_log() -> None:
    member = follower(1, 1, 1, term=2)
    member.receive("b", Append(2, 2, 1, [(b"\0y", 3, 2)], 1, 0))
    assert [term for _, _, term in member.journal.entries(2, 10)] == [1, 2]


def test_append_with_a_mismatched_previous_entry_is_rejected() -> None:
    member = follower(1, 1, term=3)
    (response,) = member.receive("b", Append(3, 3, 2, [(b"\0y", 4, 3)], 4, 0))
    assert response == Ack(3, 2, False, 0)
    assert (member.journal.last_index, member.engine.commit_index) == (3, 1)


def test_nothing_is_acknowledged_before_it_is_durable() -> None:
    member = follower(term=1)
    responses = member.receive("b", Append(1, 1, 0, [(b"\0x", 2, 1)], 1, 0))
    assert not any(isinstance(response, Ack) for response in responses)
    member.sent.clear()
    member.sync()
    assert member.sent == [("b", Ack(1, 3, True, 0))]


def test_stale_leader_is_rejected_with_the_current_term() -> None:
    member = follower(term=5)
    before = member.journal.last_index
    (response,) = member.receive("c", Append(4, 1, 0, [(b"\0x", 2, 4)], 2, 0))
    assert response == Ack(5, 0, False, 0)
    assert (member.journal.last_index, member.engine.leader) == (before, "b")


# Elections.


def test_member_votes_once_per_term() -> None:
    member = EngineHarness("b", "c")
    assert member.receive("b", RequestVote(3, 1, 0, False)) == [Vote(3, False)]
    assert member.receive("c", RequestVote(3, 1, 0, False)) == []
    assert member.journal.getVotedForNodeId() == "b"


def test_vote_survives_a_restart() -> None:
    member = EngineHarness("b", "c")
    member.receive("b", RequestVote(3, 1, 0, False))
    member.journal.crash(0)
    member.start()
    assert member.receive("c", RequestVote(3, 1, 0, False)) == []
    assert member.journal.getVotedForNodeId() == "b"


def test_candidate_does_not_vote_for_another_candidate() -> None:
    member = EngineHarness("b", "c")
    member.expire_election_timeout()
    member.receive("b", Vote(1, is_pre_vote=True))
    assert member.engine.term == 1
    assert member.receive("c", RequestVote(1, 1, 0, False)) == []


def test_vote_is_denied_to_a_candidate_with_an_outdated_log() -> None:
    member = EngineHarness("b", "c")
    member.fill_log(1, 2)
    assert Vote(5, False) not in member.receive("b", RequestVote(5, 9, 1, False))
    assert Vote(6, False) not in member.receive("b", RequestVote(6, 2, 2, False))
    assert member.receive("b", RequestVote(7, 3, 2, False)) == [Vote(7, False)]


def test_member_with_an_empty_log_votes_unless_it_may_have_lost_data() -> None:
    member = EngineHarness("b", "c")
    assert member.receive("b", RequestVote(5, 9, 4, False)) == [Vote(5, False)]
    member = EngineHarness("b", "c")
    member.engine.may_have_lost_data = True
    assert Vote(5, False) not in member.receive("b", RequestVote(5, 9, 4, False))
    member.receive("b", Append(5, 1, 0, [(b"\0x", 2, 5)], 1, 0))
    member.sync()
    member.now_s += ELECTION_MAX_S
    assert member.receive("c", RequestVote(6, 9, 5, False)) == [Vote(6, False)]


def test_pre_vote_does_not_change_the_term() -> None:
    member = EngineHarness("b", "c")
    member.expire_election_timeout()
    assert member.engine.term == 0
    assert all(
        isinstance(message, RequestVote) and message.is_pre_vote for _, message in member.sent
    )
    assert member.receive("b", RequestVote(1, 1, 0, True)) == [Vote(1, True)]
    assert member.receive("c", RequestVote(1, 1, 0, True)) == [Vote(1, True)]
    assert member.engine.term == 0


def test_election_requires_a_pre_vote_quorum() -> None:
    member = EngineHarness("b", "c", "d", "e")
    member.expire_election_timeout()
    member.receive("b", Vote(1, is_pre_vote=True))
    member.receive("b", Vote(1, is_pre_vote=True))
    assert member.engine.term == 0
    member.receive("c", Vote(1, is_pre_vote=True))
    assert member.engine.term == 1


def test_follower_with_a_live_leader_ignores_vote_requests() -> None:
    member = follower(term=1)
    assert member.receive("c", RequestVote(2, 1, 0, True)) == []
    assert member.receive("c", RequestVote(2, 1, 0, False)) == []
    assert (member.engine.term, member.engine.leader) == (1, "b")
    member.now_s += ELECTION_MIN_S + 0.01
    assert member.receive("c", RequestVote(2, 1, 0, True)) == [Vote(2, True)]


def test_leader_ignores_vote_requests() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    assert member.receive("c", RequestVote(9, 9, 9, False)) == []
    assert member.engine.is_leader


def test_transfer_vote_is_granted_despite_a_live_leader() -> None:
    member = follower(term=1)
    assert member.receive("c", RequestVote(2, 1, 0, False, True)) == [Vote(2, False)]


def test_learner_neither_campaigns_nor_counts_as_a_vote() -> None:
    member = EngineHarness("b", "c", learners=("d",))
    member.expire_election_timeout()
    member.receive("d", Vote(1, is_pre_vote=True))
    assert member.engine.term == 0
    member.engine.configure(("b", "c", "d"), ("a",))
    member.expire_election_timeout()
    member.receive("b", TimeoutNow(0))
    assert member.engine.term == 0


def test_votes_of_removed_members_do_not_count() -> None:
    member = EngineHarness("b", "c", "d", "e")
    member.expire_election_timeout()
    member.receive("b", Vote(1, is_pre_vote=True))
    member.engine.configure(("a", "c", "d", "e"), ())
    member.receive("c", Vote(1, is_pre_vote=True))
    assert member.engine.term == 0
    member.receive("d", Vote(1, is_pre_vote=True))
    assert member.engine.term == 1


# The leader.


def test_read_index_round_needs_a_quorum_of_voters() -> None:
    member = EngineHarness("b", "c", "d", "e", learners=("f",))
    member.become_leader("b", "c")
    round = member.engine.start_round()
    member.engine.on_message("b", HeartbeatAck(member.engine.term, round))
    member.engine.on_message("b", HeartbeatAck(member.engine.term, round))
    member.engine.on_message("f", HeartbeatAck(member.engine.term, round))
    member.engine.on_message("c", HeartbeatAck(member.engine.term, round - 1))
    member.engine.on_message("c", HeartbeatAck(member.engine.term - 1, round))
    assert member.rounds == []
    member.engine.on_message("c", HeartbeatAck(member.engine.term, round))
    assert member.rounds == [round]


def test_read_index_round_is_confirmed_once_by_its_own_or_later_acks() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    first, _, third = (member.engine.start_round() for _ in range(3))
    for peer, round in (("b", first), ("b", first), ("c", third), ("b", third)):
        member.receive(peer, HeartbeatAck(1, round))
    assert member.rounds == [first, third]


def test_read_index_round_of_an_earlier_term_is_never_confirmed() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    round = member.engine.start_round()
    member.receive("b", Ack(2, 0, False, 0))
    member.become_leader("b")
    member.receive("b", HeartbeatAck(3, round))
    assert member.rounds == []
    assert member.engine.start_round() == round + 1


def test_leader_serves_reads_only_after_committing_in_its_term() -> None:
    member = EngineHarness("b", "c", term=1)
    member.fill_log(1)
    member.become_leader("b")
    member.receive_ack("b", 2)
    assert not member.engine.may_read
    member.receive_ack("b", 3)
    assert member.engine.may_read


def test_learners_do_not_count_in_the_quorum_check() -> None:
    member = EngineHarness("b", "c", learners=("d", "e"))
    member.become_leader("b")
    for _ in range(8):
        member.now_s += 0.1
        for learner in ("d", "e"):
            member.engine.on_message(learner, HeartbeatAck(member.engine.term, 0))
        member.engine.tick()
    assert not member.engine.is_leader


def test_removed_leader_sends_its_commit_index_before_stepping_down() -> None:
    member = EngineHarness("b")
    member.become_leader("b")
    member.receive_ack("b", 2)
    member.sent.clear()
    member.engine.configure(("b",), ())
    assert not member.engine.is_leader
    commit_indexes = [
        message.commit_index
        for to, message in member.sent
        if to == "b" and isinstance(message, Append)
    ]
    assert commit_indexes == [2]


def test_transfer_waits_for_catch_up_and_times_out() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    member.engine.transfer("c")
    assert ("c", TimeoutNow(1)) not in member.sent
    member.receive_ack("c", 2)
    assert ("c", TimeoutNow(1)) in member.sent
    for _ in range(12):
        member.now_s += 0.1
        member.receive_ack("b", 2)
        member.engine.tick()
    assert member.engine.is_leader
    assert member.engine.transferee is None


def test_successor_is_the_reachable_voter_with_the_longest_log() -> None:
    member = EngineHarness("b", "c", "d", learners=("e",))
    member.become_leader("b", "c")
    member.engine.append(b"\0x")
    member.now_s += 0.2
    member.receive_ack("b", 2)
    member.receive_ack("c", 3)
    member.receive_ack("e", 3)
    assert member.engine.successor() == "c"
    member.now_s += ELECTION_MAX_S + 0.1
    assert member.engine.successor() is None


def test_higher_id_wins_simultaneous_pre_votes() -> None:
    member = EngineHarness("b", "c")
    member.expire_election_timeout()
    assert member.receive("b", RequestVote(1, 1, 0, True)) == [Vote(1, True)]
    member.receive("b", Vote(1, is_pre_vote=True))
    assert member.engine.term == 0
    member.become_candidate("b")
    assert member.engine.term == 1


# Invariants: a peer that breaks one stops this member.


def test_leader_stops_if_a_follower_acknowledges_an_entry_that_was_never_sent() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    with pytest.raises(AssertionError, match="b is ahead of its leader"):
        member.receive_ack("b", member.journal.last_index + 1)


def test_leader_stops_if_a_follower_echoes_a_round_that_has_not_started() -> None:
    member = EngineHarness("b", "c")
    member.become_leader("b")
    with pytest.raises(AssertionError, match="b echoes round 1"):
        member.receive_ack("b", 2, round=1)
    assert member.rounds == []


def test_follower_stops_rather_than_replace_committed_entries_by_a_snapshot() -> None:
    member = follower(1, 1, term=1)
    member.receive("b", Append(1, 3, 1, [], 3, 0))
    with pytest.raises(AssertionError, match="would replace committed entries"):
        member.engine.install("b", index=2, term=1)
    assert member.journal.last_index == 3
