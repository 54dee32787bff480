"""Members are killed under load: acknowledged writes survive, exactly once and in order.

Each writer increments its own key with guarded transactions and records the acknowledgements. A
counter that decreases has lost a write; one that jumps ahead without a lost response was written
twice.
"""

import shutil
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import LocalStore, Member, local_store
from tests.support.waiting import until

pytestmark = pytest.mark.core

WRITERS = 6
WRITES = 60
TIMEOUT_S = 8.0
UNKNOWN_OUTCOME_CODES = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
)


@dataclass(slots=True)
class Writer:
    """Writes 1, 2, 3 … to a key in sequence, moving to the next member on failure."""

    key: bytes
    members: list[Member]
    acknowledged: int = 0
    """The highest acknowledged number."""
    revision: int = 0
    sent: int = 0
    """The highest number sent; the outcome of writes above `acknowledged` is unknown."""
    acknowledgements: int = 0
    faults: list[str] = field(default_factory=list)

    def run(self, stop: threading.Event) -> None:
        """Write until `stop` is set."""
        index = self.key[-1]
        while not stop.is_set():
            with grpc.insecure_channel(self.members[index % len(self.members)].listen) as channel:
                kv = pb_grpc.KVStub(channel)
                try:
                    while not stop.is_set():
                        self.write_one(kv)
                except grpc.RpcError as error:
                    if error.code() not in UNKNOWN_OUTCOME_CODES:
                        self.faults.append(f"{error.code()}: {error.details()}")
                        return
            index += 1
            stop.wait(0.05)

    def write_one(self, kv: pb_grpc.KVStub) -> None:
        kvs = kv.Range(pb.RangeRequest(key=self.key), timeout=TIMEOUT_S).kvs
        number = int(kvs[0].value) if kvs else 0
        self.expect(self.acknowledged <= number <= self.sent, f"read {number}")
        self.sent = number + 1
        guard = pb.Compare(
            target=pb.Compare.MOD, key=self.key, mod_revision=kvs[0].mod_revision if kvs else 0
        )
        write = pb.PutRequest(key=self.key, value=b"%d" % (number + 1))
        response = kv.Txn(
            pb.TxnRequest(compare=[guard], success=[pb.RequestOp(request_put=write)]),
            timeout=TIMEOUT_S,
        )
        if response.succeeded:
            self.expect(response.header.revision > self.revision, "the revision went back")
            self.acknowledged = number + 1
            self.revision = response.header.revision
            self.acknowledgements += 1

    def expect(self, condition: bool, message: str) -> None:
        if not condition:
            self.faults.append(
                f"{self.key!r}: {message}; acknowledged {self.acknowledged}, sent {self.sent}"
            )


@contextmanager
def load(store: LocalStore) -> Iterator[list[Writer]]:
    stop = threading.Event()
    writers = [Writer(b"counter-%d" % number, store.members) for number in range(WRITERS)]
    threads = [threading.Thread(target=writer.run, args=(stop,)) for writer in writers]
    for thread in threads:
        thread.start()
    try:
        yield writers
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def wait_for_writes(writers: list[Writer]) -> None:
    """Wait until the writers have had WRITES more acknowledgements, or have seen a fault."""
    target = sum(each.acknowledgements for each in writers) + WRITES
    until(
        lambda: (
            sum(each.acknowledgements for each in writers) >= target
            or any(each.faults for each in writers)
        )
    )


def check(store: LocalStore, writers: list[Writer]) -> None:
    """Every member has every acknowledged write, and all have the same history."""
    assert [fault for writer in writers for fault in writer.faults] == []
    for member in store.running():
        with grpc.insecure_channel(member.listen) as channel:
            kv = pb_grpc.KVStub(channel)
            for writer in writers:
                kvs = kv.Range(pb.RangeRequest(key=writer.key), timeout=TIMEOUT_S).kvs
                number, version = (int(kvs[0].value), kvs[0].version) if kvs else (0, 0)
                assert writer.acknowledged <= number <= writer.sent
                assert version == number, "a write happened twice"
    assert len({hash_of(member) for member in store.running()}) == 1


def hash_of(member: Member) -> tuple[int, int, int]:
    """Return a member's revision, compact revision and KV hash, once it has caught up."""
    with grpc.insecure_channel(member.listen) as channel:
        pb_grpc.KVStub(channel).Range(pb.RangeRequest(key=b"x"), timeout=TIMEOUT_S)
        response = pb_grpc.MaintenanceStub(channel).HashKV(pb.HashKVRequest(), timeout=TIMEOUT_S)
        return response.header.revision, response.compact_revision, response.hash


def test_single_member_killed_repeatedly_loses_no_writes(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        (member,) = store.members
        with load(store) as writers:
            for _ in range(4):
                wait_for_writes(writers)
                member.kill()
                store.start()
            wait_for_writes(writers)
        check(store, writers)


def test_leader_killed_under_load_is_replaced_without_data_loss(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        with load(store) as writers:
            for _ in range(3):
                wait_for_writes(writers)
                leader = store.leader()
                leader.kill()
                store.wait_for_leader(store.running())
                wait_for_writes(writers)
                leader.start()
                store.leader()
            wait_for_writes(writers)
        check(store, writers)


def test_all_members_killed_at_once_lose_nothing(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        with load(store) as writers:
            for _ in range(3):
                wait_for_writes(writers)
                for member in store.members:
                    assert member.process is not None
                    member.process.send_signal(signal.SIGKILL)
                for member in store.members:
                    member.kill()
                store.start()
            wait_for_writes(writers)
        check(store, writers)


def test_frozen_leader_is_replaced_and_serves_no_stale_reads(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        with load(store) as writers:
            for _ in range(2):
                wait_for_writes(writers)
                frozen = store.leader()
                frozen.pause()
                others = [member for member in store.members if member is not frozen]
                store.wait_for_leader(others)
                wait_for_writes(writers)
                frozen.resume()
                wait_for_writes(writers)
        check(store, writers)


@pytest.mark.needs("etcdctl")
def test_member_with_lost_data_catches_up_when_added_again(
    tmp_path: Path,
) -> None:
    with local_store(tmp_path, members=3) as store:
        with load(store) as writers:
            wait_for_writes(writers)
            follower = next(member for member in store.members if member is not store.leader())
            follower.kill()
            wait_for_writes(writers)
            shutil.rmtree(follower.directory)
            (id,) = (
                line.split(", ")[0]
                for line in store.etcdctl("member", "list").splitlines()
                if f" {follower.name}," in line
            )
            store.etcdctl("member", "remove", id)
            store.join("again")
            store.leader()
            wait_for_writes(writers)
        check(store, writers)


def test_leases_expire_after_a_leader_change_but_not_early(tmp_path: Path) -> None:
    ttl_s = 3
    with local_store(tmp_path, members=3) as store:
        leader = store.leader()
        with grpc.insecure_channel(leader.listen) as channel:
            grant = pb.LeaseGrantRequest(TTL=ttl_s)
            granted_s = time.monotonic()
            lease = pb_grpc.LeaseStub(channel).LeaseGrant(grant, timeout=TIMEOUT_S)
            request = pb.PutRequest(key=b"mortal", value=b"v", lease=lease.ID)
            pb_grpc.KVStub(channel).Put(request, timeout=TIMEOUT_S)
        time.sleep(ttl_s - 1.5)
        leader.kill()
        follower = store.leader()
        with grpc.insecure_channel(follower.listen) as channel:
            kv = pb_grpc.KVStub(channel)
            until(lambda: kv.Range(pb.RangeRequest(key=b"mortal"), timeout=TIMEOUT_S).count, 0)
        assert time.monotonic() - granted_s > ttl_s


@pytest.mark.needs("etcdctl")
def test_writes_and_linearizable_reads_fail_without_quorum(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3) as store:
        store.etcdctl("put", "kept", "v")
        first, second, third = store.members
        second.kill()
        third.kill()
        with grpc.insecure_channel(first.listen) as channel:
            kv = pb_grpc.KVStub(channel)
            for call, request in (
                (kv.Put, pb.PutRequest(key=b"kept", value=b"lost")),
                (kv.Range, pb.RangeRequest(key=b"kept")),
            ):
                with pytest.raises(grpc.RpcError) as raised:
                    call(request, timeout=20)
                assert raised.value.code() in (
                    grpc.StatusCode.UNAVAILABLE,
                    grpc.StatusCode.DEADLINE_EXCEEDED,
                )
                assert raised.value.details() in (
                    "etcdserver: no leader",
                    "etcdserver: request timed out",
                )
            stale = kv.Range(pb.RangeRequest(key=b"kept", serializable=True), timeout=TIMEOUT_S)
            assert stale.kvs[0].value == b"v"
        store.start()
        assert store.etcdctl("get", "kept") in ("kept\nv\n", "kept\nlost\n")
