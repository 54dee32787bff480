"""A store on a full disk rejects writes, serves reads, loses no data and recovers automatically."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub, MaintenanceStub
from tests.support.local_store import Member, local_store
from tests.support.waiting import until

pytestmark = pytest.mark.needs("root")

VALUE = b"v" * 100_000
WAIT_S = 60


@contextmanager
def small_disk(path: Path) -> Iterator[Path]:
    """Mount a tmpfs; yield the name of a file with which to fill it."""
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", path], check=True)
    try:
        yield path / "junk"
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill(junk: Path) -> None:
    with junk.open("ab", buffering=0) as file:

        def write_forever() -> None:
            while True:
                file.write(bytes(1 << 20))

        with pytest.raises(OSError, match="No space left"):
            write_forever()


def put(member: Member, key: str) -> str:
    """Return the error of a failed write, or "" if it was acknowledged."""
    with member.channel() as channel:
        try:
            KVStub(channel).Put(pb.PutRequest(key=key.encode(), value=VALUE), timeout=WAIT_S)
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"
    return ""


def put_eventually(member: Member, key: str) -> None:
    until(lambda: put(member, key) or None, None)


def keys(member: Member) -> set[str]:
    request = pb.RangeRequest(key=b"k", range_end=b"l", keys_only=True)
    with member.channel() as channel:
        read = partial(KVStub(channel).Range, request, timeout=10)
        # an election, or the member is catching up
        response = until(read, ignoring=(grpc.RpcError,))
    return {kv.key.decode() for kv in response.kvs}


@pytest.mark.parametrize("members", [1, 3])
def test_full_disk_rejects_writes_until_space_is_freed(tmp_path: Path, members: int) -> None:
    with small_disk(tmp_path / "disk") as junk, local_store(junk.parent, members=members) as store:
        member = store.members[0]
        acknowledged = {"kept", "k-deleted"}
        for key in acknowledged:
            put_eventually(member, key)
        fill(junk)
        for number in count():
            failure = put(member, f"k{number}")
            if "no space left on device" in failure:
                break
            acknowledged |= set() if failure else {f"k{number}"}
        assert failure.startswith("RESOURCE_EXHAUSTED")
        assert keys(member) >= acknowledged
        with member.channel() as channel:
            with pytest.raises(grpc.RpcError, match="no space left on device"):
                list(MaintenanceStub(channel).Snapshot(pb.SnapshotRequest(), timeout=WAIT_S))
            if members == 1:
                KVStub(channel).DeleteRange(pb.DeleteRangeRequest(key=b"k-deleted"), timeout=WAIT_S)
                acknowledged.remove("k-deleted")

        for each in store.members:
            assert each.process.poll() is None
            each.kill()
        fill(junk)
        store.start()
        assert keys(member) >= acknowledged

        junk.unlink()
        for each in store.members:
            put_eventually(each, f"k-{each.name}")
            assert keys(each) >= acknowledged


def test_cluster_stays_writable_while_one_members_disk_is_full(tmp_path: Path) -> None:
    with small_disk(tmp_path / "s1") as junk, local_store(tmp_path, members=3) as store:
        full, other, _ = store.members
        fill(junk)
        written = {f"k{number}" for number in range(120)}  # more than the reserve
        for key in written:
            put_eventually(other, key)
        assert "no space left on device" in put(full, "refused")
        junk.unlink()
        assert keys(full) == written
        assert full.process.poll() is None
