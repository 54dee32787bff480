"""The Raft log is truncated, and snapshots replace the truncated entries."""

from pathlib import Path

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.services.store.raft.journal import FIRST_INDEX
from tests.support.local_store import LocalStore, Member, local_store
from tests.support.waiting import until, until_logged

pytestmark = pytest.mark.core

TIMEOUT_S = 30.0
VALUE = b"v" * (256 << 10)
WRITES = 375
"""Enough bytes to trigger log truncation."""

LOG_BYTES_MAX = 110 << 20


def fill(member: Member, first: int, count: int) -> int:
    """Write keys sequentially; return the last revision."""
    revision = 0
    with grpc.insecure_channel(member.listen) as channel:
        kv = pb_grpc.KVStub(channel)
        for number in range(first, first + count):
            request = pb.PutRequest(key=b"k%d" % (number % 100), value=b"%d " % number + VALUE)
            revision = kv.Put(request, timeout=TIMEOUT_S).header.revision
    return int(revision)


def state_of(member: Member) -> tuple[int, int]:
    """Return a member's revision and KV hash, once it has caught up."""
    with grpc.insecure_channel(member.listen) as channel:
        # a member gives up a linearizable read after 5 s, and may need longer to catch up
        kv = pb_grpc.KVStub(channel)
        read = pb.RangeRequest(key=b"x")
        until(lambda: kv.Range(read, timeout=TIMEOUT_S).header.revision, ignoring=(grpc.RpcError,))
        response = pb_grpc.MaintenanceStub(channel).HashKV(pb.HashKVRequest(), timeout=TIMEOUT_S)
        return response.header.revision, response.hash


def value_at(member: Member, key: bytes, revision: int) -> bytes:
    with grpc.insecure_channel(member.listen) as channel:
        response = pb_grpc.KVStub(channel).Range(
            pb.RangeRequest(key=key, revision=revision), timeout=TIMEOUT_S
        )
        return bytes(response.kvs[0].value.split(b" ")[0])


def log_bytes(member: Member) -> int:
    return sum(path.stat().st_size for path in member.directory.rglob("*.wal"))


def snapshots(member: Member) -> list[Path]:
    """Return a member's snapshots, excluding a new cluster's initial one."""
    return [
        path
        for path in member.directory.rglob("*.snap")
        if int(path.stem.partition("-")[0]) > FIRST_INDEX
    ]


def wait_snapshot(member: Member) -> Path:
    """Wait until a member has a snapshot and has truncated its log; return the snapshot."""
    until(lambda: snapshots(member) and log_bytes(member) < LOG_BYTES_MAX)
    (path,) = snapshots(member)
    return path


def states(store: LocalStore) -> set[tuple[int, int]]:
    return {state_of(member) for member in store.running()}


def test_lagging_member_gets_a_snapshot_and_all_restart_from_snapshots(
    tmp_path: Path,
) -> None:
    with local_store(tmp_path, members=3) as store:
        leader = store.leader()
        lagging = next(member for member in store.members if member is not leader)
        lagging.kill()
        last = fill(leader, 0, WRITES)
        for member in store.running():  # either may be the leader when the lagging member returns
            wait_snapshot(member)
        lagging.start()
        store.leader()
        assert states(store) == {state_of(leader)}
        until_logged(lagging.log, "snapshot installed")
        # the snapshot includes history
        assert value_at(lagging, b"k0", last - WRITES + 1 + 100) == b"100"
        fill(lagging, WRITES, 12)
        before = state_of(leader)
        for member in store.members:
            member.kill()
        store.start()
        assert states(store) == {before}


def test_snapshots_survive_kills_and_a_corrupt_one_is_rejected(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        (member,) = store.members
        last = 0
        for round in range(4):
            last = fill(member, round * 175, 175)
            member.kill()
            store.start()
            assert state_of(member)[0] == last
        wait_snapshot(member)
        assert value_at(member, b"k99", 0) == b"699"

        member.kill()
        path = max(snapshots(member))
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(data)
        member.start()
        assert member.process is not None
        assert member.process.wait(20) == 1
        member.process = None
        assert str(path) in member.log()
        assert "checksum" in member.log()
