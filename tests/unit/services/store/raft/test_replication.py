"""Log replication to followers: probes, pipelining, flow control and commit notifications."""

import pytest

from pybernetes.services.store.raft.library import ELECTION_MAX_S, HEARTBEAT_S
from pybernetes.services.store.raft.messages import Ack, Append, HeartbeatAck
from pybernetes.services.store.storage.limits import LOG_LIMITS
from tests.support.simulated_store.one_engine import EngineHarness, follower


@pytest.fixture
def leader() -> EngineHarness:
    """Return a leader whose log ends at index 4; b is caught up, and c has not responded."""
    one = EngineHarness("b", "c")
    one.fill_log(0, 0)
    one.become_leader("b")
    one.receive_ack("b", 4)
    one.sent.clear()
    return one


def grow(one: EngineHarness, count: int, command: bytes = b"\0x") -> None:
    """Add entries without sending them."""
    for _ in range(count):
        one.journal.add(command, one.journal.last_index + 1, 1)


def heartbeat(one: EngineHarness) -> None:
    one.now_s += HEARTBEAT_S * 1.1
    one.engine.tick()


def reject(one: EngineHarness, peer: str, hint: int) -> None:
    one.engine.on_message(peer, Ack(1, hint, False, 0))


def test_unresponsive_follower_gets_one_probe_per_heartbeat(
    leader: EngineHarness,
) -> None:
    leader.engine.append(b"\0x")
    assert leader.sent_indexes("c") == []
    for _ in range(2):
        heartbeat(leader)
        assert leader.sent_indexes("c") == [[4, 5]]


def test_new_entries_are_sent_immediately_and_only_once(leader: EngineHarness) -> None:
    leader.engine.append(b"\0x")
    leader.engine.append(b"\0x")
    assert leader.sent_indexes("b") == [[5], [6]]
    heartbeat(leader)
    assert leader.sent_indexes("b") == [[]]


def test_writes_to_one_follower_do_not_postpone_the_heartbeats_of_another(
    leader: EngineHarness,
) -> None:
    for _ in range(3):
        leader.now_s += HEARTBEAT_S * 0.4
        leader.engine.append(b"\0x")
        leader.engine.tick()
    assert leader.sent_indexes("c") == [[4, 5, 6, 7]]


def test_the_window_limits_unacknowledged_entries(leader: EngineHarness) -> None:
    grow(leader, 2 * LOG_LIMITS.window_entries)
    heartbeat(leader)
    sent = leader.sent_indexes("b")
    assert max(map(len, sent)) == LOG_LIMITS.append_entries
    assert sum(map(len, sent)) == LOG_LIMITS.window_entries
    heartbeat(leader)
    assert leader.sent_indexes("b") == [[]]
    leader.receive_ack("b", 104)
    assert sum(map(len, leader.sent_indexes("b"))) == 100


def test_the_window_limits_unacknowledged_bytes(leader: EngineHarness) -> None:
    grow(leader, 100, bytes(1 << 20))
    heartbeat(leader)
    assert leader.sent_indexes("b") == [[index] for index in range(5, 21)]
    leader.receive_ack("b", 7)
    assert leader.sent_indexes("b") == [[21], [22], [23]]


def test_append_message_is_size_limited_but_carries_at_least_one_entry(
    leader: EngineHarness,
) -> None:
    grow(leader, 3, bytes(LOG_LIMITS.append_bytes // 2))
    grow(leader, 1, bytes(LOG_LIMITS.append_bytes * 2))
    heartbeat(leader)
    assert leader.sent_indexes("b") == [[5, 6], [7], [8]]


def test_rejected_append_triggers_one_probe_at_the_hinted_index(leader: EngineHarness) -> None:
    reject(leader, "c", 3)
    assert leader.sent_indexes("c") == [[3, 4]]
    leader.engine.append(b"\0x")
    assert leader.sent_indexes("c") == []
    leader.receive_ack("c", 4)
    assert leader.sent_indexes("c") == [[5]]


def test_stale_rejection_is_ignored_while_probing(leader: EngineHarness) -> None:
    reject(leader, "c", 2)
    leader.sent.clear()
    reject(leader, "c", 3)
    reject(leader, "c", 0)
    assert leader.sent == []
    heartbeat(leader)
    assert leader.sent_indexes("c") == [[2, 3, 4]]


def test_a_late_acknowledgement_does_not_lower_the_match_index(leader: EngineHarness) -> None:
    grow(leader, 3)
    leader.receive_ack("b", 6)
    leader.receive_ack("b", 5)
    assert leader.engine.lag_of("b") == 1


def test_follower_catches_up_after_losing_its_log(leader: EngineHarness) -> None:
    reject(leader, "b", 2)
    assert leader.engine.lag_of("b") == 4
    assert leader.sent_indexes("b") == [[2, 3, 4]]


def test_in_flight_entries_are_resent_after_a_connection_loss(leader: EngineHarness) -> None:
    leader.engine.append(b"\0x")
    leader.sent.clear()
    leader.engine.on_connected("b")
    assert leader.sent_indexes("b") == [[]]
    assert leader.engine.lag_of("b") == 1
    reject(leader, "b", 5)
    assert leader.sent_indexes("b") == [[5]]


def test_membership_change_preserves_progress_of_remaining_followers(leader: EngineHarness) -> None:
    leader.engine.configure(("a", "b", "d"), ())
    leader.receive_ack("c", 4)
    assert [leader.engine.lag_of(peer) for peer in ("b", "c", "d")] == [0, 4, 4]
    heartbeat(leader)
    assert [peer for peer, _ in leader.sent] == ["b", "d"]


def test_new_term_resets_follower_progress(leader: EngineHarness) -> None:
    leader.receive("b", Ack(2, 0, False, 0))
    leader.become_leader("c")
    assert leader.engine.lag_of("b") == leader.journal.last_index
    leader.sent.clear()
    leader.engine.append(b"\0x")
    assert leader.sent == []


def test_follower_is_reachable_for_one_election_timeout_after_a_response(
    leader: EngineHarness,
) -> None:
    leader.now_s += 0.25
    leader.receive("c", HeartbeatAck(1, 0))
    leader.now_s += ELECTION_MAX_S - 0.125
    assert [leader.engine.is_reachable(peer) for peer in ("b", "c")] == [False, True]


def test_a_commit_index_is_sent_only_to_followers_that_lack_it(leader: EngineHarness) -> None:
    leader.receive_ack("c", 4)
    leader.engine.send_commit("c")
    leader.engine.send_commit()
    leader.engine.send_commit()
    assert leader.sent == [(peer, Append(1, 4, 1, [], 4, 0)) for peer in ("c", "b")]
    leader.receive_ack("b", leader.engine.append(b"\0x"))
    leader.sync()
    leader.engine.append(b"\0x")  # carries commit index 5
    leader.sent.clear()
    leader.engine.send_commit()
    assert (leader.engine.commit_index, leader.sent) == (5, [])


def test_follower_acks_heartbeats_but_not_commit_only_updates() -> None:
    one = follower(1, term=1)
    assert one.receive("b", Append(1, 2, 1, [], 1, 0)) == [Ack(1, 3, True, 0)]
    assert one.receive("b", Append(1, 2, 1, [], 2, 0)) == []
    assert one.engine.commit_index == 2
    assert one.receive("b", Append(1, 2, 1, [], 2, 0)) == [Ack(1, 3, True, 0)]


def test_commit_update_with_a_new_read_index_round_is_acked() -> None:
    one = follower(1, term=1)
    one.receive("b", Append(1, 2, 1, [], 1, 0))
    assert one.receive("b", Append(1, 2, 1, [], 2, 1)) == [Ack(1, 3, True, 1)]


def test_append_overlapping_the_snapshot_adds_only_new_entries() -> None:
    one = follower(1, 1, 1, term=1)
    one.receive("b", Append(1, 4, 1, [], 4, 0))
    one.journal._entries[:3] = [(b"", 3, 1)]
    one.receive("b", Append(1, 1, 0, [(b"\0x", index, 1) for index in range(2, 7)], 5, 0))
    assert (one.journal.last_index, one.engine.commit_index) == (6, 5)


def test_a_read_round_is_not_echoed_in_a_later_term() -> None:
    one = follower(term=1)
    assert one.receive("b", Append(1, 1, 0, [], 1, 7)) == [Ack(1, 2, True, 7)]
    one.receive("c", Ack(2, 0, False, 0))
    one.engine.acknowledge_committed("b")
    assert one.sent == [("b", Ack(2, 2, True, 0))]
