"""The pysyncobj behaviour that the store relies on, and the reason for each guard around it.

Every row of the table in docs/store.md has a test here. Each gives the same input to the stock
library and to our engine, and states the stock library's fault.
"""

import gzip
import hashlib
import itertools
import pickle
import random
import sys
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from pybernetes.services.store.raft.journal import Entry
from pybernetes.services.store.raft.library import ELECTION_MAX_S, caller
from pybernetes.services.store.raft.messages import Ack, Append, HeartbeatAck, RequestVote, Vote
from pybernetes.services.store.storage.limits import LOG_LIMITS
from tests.support.paths import ROOT
from tests.support.simulated_store.engines import World
from tests.support.simulated_store.one_engine import EngineHarness, follower

KNOWN = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
NOOP = b"\1"

Fields = dict[str, Any]


class Stock:
    """An unchanged pysyncobj member called a, with a log of these terms from entry 2 on."""

    def __init__(self, *voters: str, log: tuple[int, ...] = ()) -> None:
        self.now_s = 1_000.0
        self.sent: list[tuple[str, Fields]] = []
        self.transport = Transport(None, None, ())
        self.transport.send = lambda node, fields: self.sent.append((node.id, fields))
        self._enter()
        settings = SyncObjConf(
            autoTick=False, pollerType="select", raftMinTimeout=0.5, raftMaxTimeout=1.0
        )
        self.raft = SyncObj(Node("a"), map(Node, voters), settings, transport=self.transport)
        for voter in voters:
            self.transport._onNodeConnected(Node(voter))
        self.log = self.raft._SyncObj__raftLog
        self.fill_log(*log)

    def _enter(self) -> None:
        caller.now_s, caller.random = lambda: self.now_s, random.Random(1).random
        self.sent.clear()

    def fill_log(self, *terms: int, command: bytes = NOOP) -> None:
        for term in terms:
            self.log.add(command, self.log[-1][1] + 1, term)

    def tick(self, after_s: float = 0) -> None:
        self._enter()
        self.now_s += after_s
        self.raft.doTick()

    def receive(self, peer: str, type: str, **fields: Any) -> list[Fields]:
        self._enter()
        self.transport._onMessageReceived(Node(peer), {"type": type, **fields})
        return self.sent_to(peer)

    def sent_to(self, peer: str) -> list[Fields]:
        return [fields for to, fields in self.sent if to == peer]

    def appends(self, request: Append) -> list[Fields]:
        previous = {"prevLogIdx": request.previous_index, "prevLogTerm": request.previous_term}
        fields = {
            "term": request.term,
            "entries": request.entries,
            "commit_index": request.commit_index,
        }
        return self.receive("b", "append_entries", **previous, **fields)

    def become_leader(self, *voters: str) -> None:
        self.tick(ELECTION_MAX_S)
        for voter in voters:
            self.receive(voter, "response_vote", term=self.raft.raftCurrentTerm)
        assert self.raft._isLeader()

    def receive_ack(self, peer: str, index: int, **more: Any) -> None:
        self.receive(
            peer, "next_node_idx", next_node_idx=index + 1, success=True, reset=False, **more
        )


def indexes(entries: list[Entry]) -> list[int]:
    return [index for _, index, _ in entries]


def library_calls(action: Callable[[], object]) -> Counter[tuple[str, str]]:
    """Count the calls that pysyncobj's functions make, as (caller, callee)."""
    calls: Counter[tuple[str, str]] = Counter()

    def note(frame: Any, event: str, _: object) -> None:
        if event == "call" and frame.f_back.f_code.co_filename == syncobj.__file__:
            calls[frame.f_back.f_code.co_name, frame.f_code.co_name] += 1

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        action()
    finally:
        sys.setprofile(before)
    return calls


def test_pysyncobj_version_matches_the_private_api_in_use() -> None:
    source = Path(syncobj.__file__).read_bytes()
    assert hashlib.sha256(source).hexdigest() == KNOWN, (
        "services/store/raft/library.py uses private members of pysyncobj: read what"
        " changed there before you change this"
    )


@pytest.mark.parametrize("members", [1, 3, 5])
def test_pysyncobj_elects_appends_and_commits_with_any_number_of_members(members: int) -> None:
    world = World(1, members)
    followers = members - 1
    world.members["1"].engine._reset_election_timer(is_due=True)  # so that no other one campaigns
    election = library_calls(world.recover)
    (leader,) = world.current_leaders()
    assert leader.engine.term == 1
    assert election["_onTick", "__setCurrentTerm"] == 1  # the candidate votes for itself
    assert election["__onMessageReceived", "__setCurrentTerm"] == 2 * followers  # term and vote
    assert election["__onBecomeLeader", "add"] == 1

    def write() -> None:
        """The clock stands still, and no timer runs."""
        leader.propose(b"\0x")
        world.deliver_all()
        for member in world.members.values():
            world.sync(member)
        world.deliver_all()

    replication = library_calls(write)
    assert replication["_checkCommandsToApply", "add"] == 1
    assert replication["__sendAppendEntries", "_translate"] == followers
    assert replication["__onMessageReceived", "add"] == followers
    assert replication["_onTick", "_on_commit"] == 1
    assert leader.engine.commit_index == leader.journal.last_index == 3


# Durability.


def test_an_acknowledgement_waits_for_fsync() -> None:
    append = Append(1, 1, 0, [(NOOP, 2, 1)], 1, 0)
    assert [message["success"] for message in Stock("b", "c").appends(append)] == [True]
    one = EngineHarness("b", "c")
    assert one.receive("b", append) == [HeartbeatAck(1, 0)]
    one.sync()
    assert one.sent[-1] == ("b", Ack(1, 3, True, 0))


def test_a_leader_commits_only_what_it_has_synced() -> None:
    stock = Stock()
    stock.become_leader()
    assert stock.raft.raftCommitIndex == 2  # committed in the same tick that wrote the entry
    one = EngineHarness()
    one.expire_election_timeout()
    assert (one.journal.last_index, one.engine.commit_index) == (2, 1)
    one.sync()
    assert one.engine.commit_index == 2


# The follower's log.


def test_a_repeated_append_deletes_no_acknowledged_entry() -> None:
    append = Append(1, 1, 0, [(NOOP, 2, 1)], 1, 0)
    stock = Stock("b", "c", log=(1, 1, 1))
    stock.appends(append)
    assert stock.log[-1][1] == 2
    one = follower(1, 1, 1, term=1)
    assert one.receive("b", append) == [Ack(1, 3, True, 0)]
    assert one.journal.last_index == 4


def test_log_conflict_backtracks_a_whole_term() -> None:
    append = Append(3, 9, 2, [], 1, 0)
    (response,) = Stock("b", "c", log=(1,) * 8).appends(append)
    assert response["next_node_idx"] == 9
    assert follower(*(1,) * 8, term=3).receive("b", append) == [Ack(3, 2, False, 0)]


# Responses.


def test_an_acknowledgement_of_an_earlier_term_commits_nothing() -> None:
    stock = Stock("b", "c")
    stock.become_leader("b")
    stock.receive_ack("b", 2, term=0)
    stock.tick()
    assert stock.raft.raftCommitIndex == 2
    one = EngineHarness("b", "c")
    one.become_leader("b")
    one.receive_ack("b", 2, term=0)
    assert one.engine.commit_index == 1


def test_stale_leader_steps_down_on_a_higher_term_response() -> None:
    stock = Stock("b", "c")
    stock.appends(Append(5, 1, 0, [], 1, 0))
    assert stock.appends(Append(1, 1, 0, [], 1, 0)) == []
    (response,) = follower(term=5).receive("c", Append(1, 1, 0, [], 1, 0))
    one = EngineHarness("b", "c")
    one.become_leader("b")
    one.receive("b", response)
    assert (one.engine.is_leader, one.engine.term) == (False, 5)


def test_a_vote_counts_once_and_only_from_a_voter() -> None:
    Stock("b", "c", "d", "e").become_leader("b", "b")
    Stock("b", "c", "d", "e").become_leader("b", "f")
    one = EngineHarness("b", "c", "d", "e", learners=("f",))
    one.become_candidate("b", "c")
    for peer in ("b", "b", "f"):
        one.receive(peer, Vote(1, is_pre_vote=False))
    assert not one.engine.is_leader
    one.receive("c", Vote(1, is_pre_vote=False))
    assert one.engine.is_leader


def test_an_election_ends_when_the_voters_change() -> None:
    stock = Stock("b", "c", "d", "e")
    stock.tick(ELECTION_MAX_S)
    stock.receive("b", "response_vote", term=1)
    stock.raft._SyncObj__doChangeCluster(["rem", "b", Node("b")])
    stock.receive("c", "response_vote", term=1)
    assert stock.raft._isLeader()  # elected with only two of four votes
    one = EngineHarness("b", "c", "d", "e")
    one.become_candidate("b", "c")
    one.receive("b", Vote(1, is_pre_vote=False))
    one.engine.configure(("a", "c", "d", "e"), ())
    one.receive("c", Vote(1, is_pre_vote=False))
    assert not one.engine.is_leader


# Elections.


def test_pre_vote_keeps_the_term_of_a_member_that_cannot_win() -> None:
    stock = Stock("b", "c")
    one = EngineHarness("b", "c")
    for _ in range(5):
        stock.tick(ELECTION_MAX_S)
        one.expire_election_timeout()
    assert (stock.raft.raftCurrentTerm, one.engine.term) == (5, 0)


def test_a_follower_of_a_live_leader_ignores_candidates() -> None:
    stock = Stock("b", "c")
    stock.appends(Append(1, 1, 0, [], 1, 0))
    assert stock.receive("c", "request_vote", term=2, last_log_index=1, last_log_term=0)
    assert follower(term=1).receive("c", RequestVote(2, 1, 0, False)) == []


def test_a_member_that_may_have_lost_its_log_does_not_vote() -> None:
    assert Stock("b", "c").receive("b", "request_vote", term=5, last_log_index=9, last_log_term=4)
    one = EngineHarness("b", "c")
    one.engine.may_have_lost_data = True
    assert one.receive("b", RequestVote(5, 9, 4, False)) == []


# Log replication by the leader.


def test_unresponsive_follower_is_sent_at_most_one_window_of_entries() -> None:
    count = 2 * LOG_LIMITS.window_entries
    stock = Stock("b", "c")
    stock.become_leader("b")
    stock.fill_log(*(1,) * count)
    stock.tick(0.2)
    assert sum(len(message["entries"]) for message in stock.sent_to("b")) == count
    one = EngineHarness("b", "c")
    one.become_leader("b")
    one.receive_ack("b", 2)
    one.sent.clear()
    for _ in range(count):
        one.engine.append(NOOP)
    assert sum(map(len, one.sent_indexes("b"))) == LOG_LIMITS.window_entries


def test_an_acknowledgement_does_not_resend_entries_in_flight() -> None:
    stock = Stock("b", "c")
    stock.become_leader("b")
    stock.fill_log(1, 1)
    stock.tick(0.2)
    stock.receive_ack("b", 3)
    stock.tick(0.2)
    assert [indexes(message["entries"]) for message in stock.sent_to("b")] == [[4]]
    one = EngineHarness("b", "c")
    one.become_leader("b")
    one.receive_ack("b", 2)
    one.engine.append(NOOP)
    one.engine.append(NOOP)
    one.sent.clear()
    one.receive_ack("b", 3)
    one.now_s += 0.2
    one.engine.tick()
    assert one.sent_indexes("b") == [[]]


def test_follower_that_lost_its_log_does_not_count_toward_quorum() -> None:
    stock = Stock("b", "c", "d", "e")
    stock.become_leader("b", "c")
    stock.receive_ack("b", 2)
    stock.receive("b", "next_node_idx", next_node_idx=2, success=False, reset=True)
    stock.receive_ack("c", 2)
    stock.tick()
    assert stock.raft.raftCommitIndex == 2  # committed on only two of five members
    one = EngineHarness("b", "c", "d", "e")
    one.become_leader("b", "c")
    one.receive_ack("b", 2)
    one.receive("b", Ack(1, 2, False, 0))
    one.receive_ack("c", 2)
    assert one.engine.commit_index == 1


@pytest.mark.core
def test_a_new_leader_does_not_scan_earlier_terms_in_every_tick() -> None:
    stock = Stock("b", "c", log=(0,) * 500)
    stock.become_leader("b")
    stock.receive_ack("b", 501)
    assert library_calls(stock.tick)["_onTick", "__getEntries"] == 500
    one = EngineHarness("b", "c")
    one.fill_log(*(0,) * 500)
    one.become_leader("b")
    one.receive_ack("b", 501)
    assert library_calls(one.engine.tick)["_onTick", "__getEntries"] == 0
    assert one.engine.commit_index == 1


# Pickle.


def test_a_committed_command_is_not_unpickled() -> None:
    append = Append(1, 1, 0, [(b"\0cno_such_module\nname\n.", 2, 1)], 2, 0)
    stock = Stock("b", "c")
    stock.appends(append)
    with pytest.raises(ModuleNotFoundError, match="no_such_module"):
        stock.tick()
    one = EngineHarness("b", "c")
    one.receive("b", append)
    one.engine.tick()
    assert one.engine.take_committed() == append.entries[0]


def test_a_command_is_appended_at_once_even_if_the_process_stalls() -> None:
    stalling_clock = itertools.count(2_000.0).__next__
    stock = Stock()
    stock.become_leader()
    stock.raft._applyCommand(NOOP, None)
    caller.now_s = stalling_clock
    stock.raft.doTick()
    assert stock.log[-1][1] == 2  # the command is still in the queue
    one = EngineHarness()
    one.become_leader()
    one.engine._now_s = stalling_clock
    assert one.engine.append(NOOP) == one.journal.last_index == 3


def test_a_member_keeps_its_clock_while_another_thread_calls_the_library() -> None:
    one = EngineHarness("b", "c")
    other = EngineHarness("b", "c")
    other.now_s += 60

    def interrupted_clock() -> float:
        thread.submit(other.engine.tick).result()
        return one.now_s

    one.engine._now_s = interrupted_clock
    with ThreadPoolExecutor(1) as thread:
        one.engine.tick()
    assert (one.sent, len(other.sent)) == ([], 2)  # only the other's election timeout has passed


def test_a_large_entry_is_not_pickled() -> None:
    command = NOOP * (2 << 20)
    stock = Stock("b", "c")
    stock.become_leader("b")
    stock.fill_log(1, command=command)
    stock.tick(0.2)
    assert pickle.loads(b"".join(message["data"] for message in stock.sent_to("b"))) == (
        command,
        3,
        1,
    )
    one = EngineHarness("b", "c")
    one.become_leader("b")
    one.receive_ack("b", 2)
    one.engine.append(command)
    assert one.sent[-1] == ("b", Append(1, 2, 1, [(command, 3, 1)], 2, 0))


def test_follower_behind_the_compacted_log_is_sent_a_snapshot() -> None:
    stock = Stock("b", "c", log=(0, 0))
    stock.become_leader("b")
    stock.receive_ack("c", 4)
    stock.raft.forceLogCompaction()
    stock.tick()
    stock.tick()
    stock.receive("b", "next_node_idx", next_node_idx=2, success=False, reset=True)
    stock.tick(0.2)
    assert pickle.loads(gzip.decompress(stock.sent_to("b")[0]["serialized"][0]))[1] == (NOOP, 4, 1)
    one = EngineHarness("b", "c")
    one.fill_log(0, 0)
    one.become_leader("b")
    one.journal._entries[:3] = [(b"", 3, 0)]
    assert one.receive("b", Ack(1, 2, False, 0)) == [Append(1, 0, 0, [], 1, 0)]
    assert one.snapshots_needed == ["b"]


def test_each_documented_guard_has_a_test() -> None:
    document = (ROOT / "docs/store.md").read_text()
    table = document.partition("| stock pysyncobj | guard |\n| --- | --- |\n")[2].split("\n\n")[0]
    tests = [name for name, value in globals().items() if "Stock" in _names(value)]
    assert len(table.splitlines()) == len(tests)


def _names(value: object) -> tuple[str, ...]:
    return getattr(getattr(value, "__code__", None), "co_names", ())
