"""Membership changes while the store is serving."""

import json
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.testing.ports import free_port
from tests.support.local_store import LocalStore, Member, local_store
from tests.support.waiting import until

pytestmark = pytest.mark.needs("etcdctl")

TIMEOUT_S = 10.0
EXIT_TIMEOUT_S = 20.0
WRITE_PAUSE_S = 0.005


def members_by_name(store: LocalStore, by: Member | None = None) -> dict[str, pb.Member]:
    """Return the members as the store, or one member, lists them, by name."""
    member = by or store.running()[0]
    with member.channel() as channel:
        response = pb_grpc.ClusterStub(channel).MemberList(
            pb.MemberListRequest(linearizable=True), timeout=TIMEOUT_S
        )
    return {each.name: each for each in response.members}


def id_of(store: LocalStore, member: Member) -> str:
    return f"{members_by_name(store)[member.name].ID:x}"


def has_key(member: Member, key: bytes) -> bool:
    """Return whether a member has a key locally, using a serializable read."""
    with member.channel() as channel:
        try:
            response = pb_grpc.KVStub(channel).Range(
                pb.RangeRequest(key=key, serializable=True), timeout=2
            )
        except grpc.RpcError:
            return False
    return bool(response.count)


def lost(member: Member, acknowledged: list[int]) -> set[int]:
    """Return the acknowledged background writes that a member does not have."""
    with member.channel() as channel:
        request = pb.RangeRequest(key=b"w/", range_end=b"w0")
        kvs = pb_grpc.KVStub(channel).Range(request, timeout=TIMEOUT_S).kvs
    return set(acknowledged) - {int(each.key.removeprefix(b"w/")) for each in kvs}


def try_promote(channel: grpc.Channel, id: int) -> bool:
    """Try to promote a learner; return False if it is not yet in sync with the leader."""
    request = pb.MemberPromoteRequest(ID=id)
    call = pb_grpc.ClusterStub(channel).MemberPromote.future(request, timeout=TIMEOUT_S)
    error = call.exception()
    return error is None or "in sync with leader" not in str(error)


@contextmanager
def background_writes(member: Member) -> Iterator[list[int]]:
    """Write keys sequentially in the background; yield the acknowledged numbers."""
    acknowledged: list[int] = []
    stop = threading.Event()

    def work() -> None:
        with member.channel() as channel:
            kv = pb_grpc.KVStub(channel)
            number = 0
            while not stop.wait(WRITE_PAUSE_S):
                try:
                    kv.Put(pb.PutRequest(key=b"w/%d" % number), timeout=TIMEOUT_S)
                except grpc.RpcError:
                    stop.wait(0.02)
                else:
                    acknowledged.append(number)
                number += 1

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield acknowledged
    finally:
        stop.set()
        thread.join()


def test_growing_to_three_members_and_back_loses_no_writes(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        first = store.members[0]
        with background_writes(first) as acknowledged:
            until(lambda: len(acknowledged) > 50)
            for size, name in enumerate(("s2", "s3"), 2):
                member = store.join(name)
                store.wait_for_leader(store.members)
                until(lambda joined=member: has_key(joined, b"w/0"))
                assert len(members_by_name(store)) == size
            count_at_three = len(acknowledged)
            until(lambda: len(acknowledged) > count_at_three + 50)
            for member in store.members[1:]:
                remove = pb.MemberRemoveRequest(ID=members_by_name(store)[member.name].ID)
                with first.channel() as channel:
                    pb_grpc.ClusterStub(channel).MemberRemove(remove, timeout=TIMEOUT_S)
                assert member.process is not None
                assert member.process.wait(EXIT_TIMEOUT_S) == 1
                assert "was removed from its cluster" in member.log()
                member.process = None
            count_at_one = len(acknowledged)
            until(lambda: len(acknowledged) > count_at_one + 50)
        assert list(members_by_name(store)) == [first.name]
        assert lost(first, acknowledged) == set()
        first.kill()
        first.start()
        store.wait_for_leader([first])
        assert lost(first, acknowledged) == set()


def test_removing_the_leader_of_two_leaves_a_working_member(tmp_path: Path) -> None:
    with local_store(tmp_path, members=2) as store:
        leader = store.leader()
        other = next(member for member in store.members if member is not leader)
        store.etcdctl("--endpoints", leader.listen, "member", "remove", id_of(store, leader))
        assert leader.process is not None
        assert leader.process.wait(EXIT_TIMEOUT_S) == 1
        leader.process = None
        store.wait_for_leader([other])
        with other.channel() as channel:
            pb_grpc.KVStub(channel).Put(pb.PutRequest(key=b"a"), timeout=TIMEOUT_S)


@pytest.mark.quick
def test_learner_counts_for_quorum_only_after_promotion(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        (first,) = store.members
        store.etcdctl("put", "a", "1")
        learner = store.join("s2", is_learner=True)
        until(lambda: has_key(learner, b"a"))
        with learner.channel() as channel:
            with pytest.raises(grpc.RpcError) as raised:
                pb_grpc.KVStub(channel).Range(pb.RangeRequest(key=b"a"), timeout=TIMEOUT_S)
            assert raised.value.details() == "etcdserver: rpc not supported for learner"
        until(lambda: "s2" in members_by_name(store))
        assert members_by_name(store)["s2"].isLearner
        learner.pause()
        with first.channel() as channel:
            put = pb.PutRequest(key=b"b")
            pb_grpc.KVStub(channel).Put(put, timeout=TIMEOUT_S)  # commits do not wait for a learner
            learner.resume()
            until(lambda: has_key(learner, b"b"))
            until(lambda: try_promote(channel, members_by_name(store)["s2"].ID))
        assert not members_by_name(store)["s2"].isLearner
        store.wait_for_leader(store.members)
        with learner.channel() as channel:
            pb_grpc.KVStub(channel).Put(pb.PutRequest(key=b"c"), timeout=TIMEOUT_S)


def test_move_leader_transfers_leadership_to_the_target(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        leader = store.leader()
        other = next(member for member in store.members if member is not leader)
        store.etcdctl("--endpoints", leader.listen, "move-leader", id_of(store, other))
        assert store.leader() is other
        store.etcdctl("put", "a", "1")
        assert other.stop() == 0
        assert "leadership transferred" in other.log()


def test_member_update_changes_the_peer_url(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        leader = store.leader()
        follower = next(member for member in store.members if member is not leader)
        id = id_of(store, follower)
        follower.kill()
        follower.peer_listen = f"127.0.0.1:{free_port()}"
        store.etcdctl("member", "update", id, f"--peer-urls=http://{follower.peer_listen}")
        assert members_by_name(store, leader)[follower.name].peerURLs == [
            f"http://{follower.peer_listen}"
        ]
        follower.start()
        store.wait_for_leader(store.members)
        response = json.loads(store.etcdctl("member", "list", "-w", "json"))
        assert len(response["members"]) == 3


def test_invalid_and_quorum_breaking_changes_are_rejected(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        leader = store.leader()
        others = [member for member in store.members if member is not leader]
        ids = [int(id_of(store, member), 16) for member in others]
        others[0].kill()
        with leader.channel() as channel:
            cluster = pb_grpc.ClusterStub(channel)

            def error_details(call: Callable[..., object], request: object) -> str:
                with pytest.raises(grpc.RpcError) as raised:
                    call(request, timeout=TIMEOUT_S)
                return str(raised.value.details())

            until(
                lambda: (
                    error_details(cluster.MemberRemove, pb.MemberRemoveRequest(ID=ids[1]))
                    == "etcdserver: unhealthy cluster"
                )
            )
            url = "http://127.0.0.1:9"
            add = pb.MemberAddRequest(peerURLs=[url])
            assert error_details(cluster.MemberAdd, add) == "etcdserver: unhealthy cluster"
            duplicate_url = pb.MemberAddRequest(
                peerURLs=[f"http://{leader.peer_listen}"], isLearner=True
            )
            assert (
                error_details(cluster.MemberAdd, duplicate_url)
                == "etcdserver: Peer URLs already exists"
            )
            bad = pb.MemberAddRequest(peerURLs=["nowhere"])
            assert (
                error_details(cluster.MemberAdd, bad) == "etcdserver: given member URLs are invalid"
            )
            unknown = pb.MemberRemoveRequest(ID=7)
            assert error_details(cluster.MemberRemove, unknown) == "etcdserver: member not found"
            promote = pb.MemberPromoteRequest(ID=ids[1])
            assert (
                error_details(cluster.MemberPromote, promote)
                == "etcdserver: can only promote a learner member"
            )
            # the dead member
            cluster.MemberRemove(pb.MemberRemoveRequest(ID=ids[0]), timeout=TIMEOUT_S)
        assert len(members_by_name(store)) == 2
        others[0].start()
        assert others[0].process is not None
        assert others[0].process.wait(EXIT_TIMEOUT_S) == 1
        others[0].process = None
        others[0].start()
        assert others[0].process is not None
        assert others[0].process.wait(EXIT_TIMEOUT_S) == 1
        others[0].process = None
        assert "was removed from its cluster permanently" in others[0].log()


def test_member_with_lost_data_must_be_added_again(tmp_path: Path) -> None:
    """As a voter with an empty log, the member could elect a leader that lacks acknowledged
    entries.
    """
    with local_store(tmp_path, members=3) as store:
        store.etcdctl("put", "a", "1")
        member = store.members[2]
        id = id_of(store, member)
        member.kill()
        shutil.rmtree(member.directory)
        member.start()
        assert member.process is not None
        assert member.process.wait(EXIT_TIMEOUT_S) == 1
        member.process = None
        assert f"etcdctl member remove {id}, and add it again" in member.log()
        store.leader()
        store.etcdctl("member", "remove", id)
        replacement = store.join("s4")
        until(lambda: has_key(replacement, b"a"))
