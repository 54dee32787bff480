"""Stock etcdctl and raw etcd gRPC calls, against real members."""

import json
import queue
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import LocalStore, Member, local_store

TIMEOUT_S = 30.0


@pytest.fixture(scope="module", params=[1, 3], ids=["one member", "three members"])
def store(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[LocalStore]:
    members: int = request.param
    with local_store(tmp_path_factory.mktemp("store"), members=members) as store:
        yield store


@pytest.fixture
def channel(store: LocalStore) -> Iterator[grpc.Channel]:
    """A channel to the last member, usually a follower in a three-member cluster."""
    with grpc.insecure_channel(store.members[-1].listen) as channel:
        yield channel


@pytest.fixture
def kv(channel: grpc.Channel) -> pb_grpc.KVStub:
    return pb_grpc.KVStub(channel)


def rpc_error(call: object, request: object) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.RpcError) as raised:
        call(request, timeout=TIMEOUT_S)  # type: ignore[operator]
    return raised.value.code(), raised.value.details()


def put(kv: pb_grpc.KVStub, key: bytes, value: bytes = b"v", **options: int) -> int:
    request = pb.PutRequest(key=key, value=value, **options)
    return int(kv.Put(request, timeout=TIMEOUT_S).header.revision)


# etcdctl


@pytest.mark.quick
@pytest.mark.needs("etcdctl")
def test_etcdctl_writes_reads_and_deletes(store: LocalStore) -> None:
    assert store.etcdctl("put", "ctl/a", "1") == "OK\n"
    assert store.etcdctl("put", "ctl/b", "2", "--prev-kv") == "OK\n"
    assert store.etcdctl("get", "ctl/", "--prefix") == "ctl/a\n1\nctl/b\n2\n"
    assert store.etcdctl("get", "ctl/a", "ctl/c", "--keys-only", "--limit=1") == "ctl/a\n\n"
    assert store.etcdctl("get", "ctl/", "--prefix", "--order=DESCEND", "--print-value-only") == (
        "2\n1\n"
    )
    assert store.etcdctl("del", "ctl/", "--prefix", "--prev-kv") == "2\nctl/a\n1\nctl/b\n2\n"
    assert store.etcdctl("get", "ctl/", "--prefix") == ""


@pytest.mark.needs("etcdctl")
def test_etcdctl_runs_transactions(store: LocalStore) -> None:
    create = 'mod("txn") = "0"\n\nput txn first\n\nget txn\n\n'
    assert store.etcdctl("txn", stdin=create).startswith("SUCCESS\n\nOK")
    assert store.etcdctl("txn", stdin=create) == "FAILURE\n\ntxn\nfirst\n"


@pytest.mark.needs("etcdctl")
def test_etcdctl_watches_from_a_revision_and_live(store: LocalStore) -> None:
    store.etcdctl("put", "w", "before")
    revision = json.loads(store.etcdctl("get", "w", "-w", "json"))["kvs"][0]["mod_revision"]
    endpoint = f"--endpoints={store.members[0].listen}"
    command = ("etcdctl", endpoint, "watch", "w", f"--rev={revision}", "--prev-kv")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        assert watch.stdout is not None
        assert [watch.stdout.readline() for _ in range(3)] == ["PUT\n", "w\n", "before\n"]
        store.etcdctl("put", "w", "after")
        lines = [watch.stdout.readline() for _ in range(5)]
        assert lines == ["PUT\n", "w\n", "before\n", "w\n", "after\n"]
        store.etcdctl("del", "w")
        lines = [watch.stdout.readline() for _ in range(4)]
        assert lines == ["DELETE\n", "w\n", "after\n", "w\n"]
        watch.terminate()


@pytest.mark.needs("etcdctl")
def test_etcdctl_grants_keeps_alive_and_revokes_leases(store: LocalStore) -> None:
    lease = store.etcdctl("lease", "grant", "60").split()[1]
    store.etcdctl("put", "leased", "v", f"--lease={lease}")
    assert "attached keys([leased])" in store.etcdctl("lease", "timetolive", lease, "--keys")
    assert lease in store.etcdctl("lease", "list")
    assert "keepalived with TTL(60)" in store.etcdctl("lease", "keep-alive", "--once", lease)
    assert store.etcdctl("lease", "revoke", lease) == f"lease {lease} revoked\n"
    assert store.etcdctl("get", "leased") == ""
    assert "already expired" in store.etcdctl("lease", "timetolive", lease)


@pytest.mark.needs("etcdctl")
def test_etcdctl_shows_members_health_and_one_leader(store: LocalStore) -> None:
    members = json.loads(store.etcdctl("member", "list", "-w", "json"))["members"]
    assert {member["name"] for member in members} == {member.name for member in store.members}
    statuses = json.loads(store.etcdctl("endpoint", "status", "-w", "json"))
    assert len({status["Status"]["leader"] for status in statuses}) == 1
    assert {status["Status"]["header"]["member_id"] for status in statuses} == {
        member["ID"] for member in members
    }
    health = subprocess.run(
        (
            "etcdctl",
            f"--endpoints={','.join(m.listen for m in store.members)}",
            "endpoint",
            "health",
        ),
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    assert (health.stdout + health.stderr).count("is healthy") == len(store.members)


@pytest.mark.needs("etcdctl")
def test_etcdctl_compacts_history(store: LocalStore) -> None:
    store.etcdctl("put", "old", "1")
    first = json.loads(store.etcdctl("get", "old", "-w", "json"))["kvs"][0]["mod_revision"]
    store.etcdctl("put", "old", "2")
    assert store.etcdctl("get", "old", f"--rev={first}") == "old\n1\n"
    store.etcdctl("compaction", "--physical", str(first + 1))
    assert store.etcdctl("get", "old") == "old\n2\n"
    with pytest.raises(AssertionError, match="required revision has been compacted"):
        store.etcdctl("get", "old", f"--rev={first}")


# Guarantees that etcd clients rely on


def test_response_header_has_cluster_member_revision_and_term(
    store: LocalStore, kv: pb_grpc.KVStub
) -> None:
    header = kv.Put(pb.PutRequest(key=b"h", value=b"v"), timeout=TIMEOUT_S).header
    status = store.members[-1].status()
    assert status is not None
    assert header.cluster_id == status.header.cluster_id != 0
    assert header.member_id == status.header.member_id != 0
    assert header.raft_term == status.raftTerm > 0
    assert put(kv, b"h") == header.revision + 1


def test_write_on_one_member_is_visible_on_all(store: LocalStore) -> None:
    channels = [grpc.insecure_channel(member.listen) for member in store.members]
    stubs = [pb_grpc.KVStub(channel) for channel in channels]
    for number in range(30):
        value = b"%d" % number
        put(stubs[number % len(stubs)], b"shared", value)
        for stub in stubs:
            response = stub.Range(pb.RangeRequest(key=b"shared"), timeout=TIMEOUT_S)
            assert response.kvs[0].value == value
    for channel in channels:
        channel.close()


def test_errors_have_etcds_codes_and_messages(channel: grpc.Channel, kv: pb_grpc.KVStub) -> None:
    for call, request, status, text in invalid_requests(
        kv, pb_grpc.LeaseStub(channel), put(kv, b"r")
    ):
        assert rpc_error(call, request) == (status, f"etcdserver: {text}"), request


def invalid_requests(
    kv: pb_grpc.KVStub, lease: pb_grpc.LeaseStub, revision: int
) -> list[tuple[object, object, grpc.StatusCode, str]]:
    """Return invalid requests with their expected status codes and messages."""
    code = grpc.StatusCode
    put_once = pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=b"v"))
    read_once = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
    twice = [put_once] * 2
    many = [read_once] * 129
    future_read = pb.RangeRequest(key=b"r", revision=revision + 1_000)
    future = "mvcc: required revision is a future revision"
    return [
        (kv.Put, pb.PutRequest(value=b"v"), code.INVALID_ARGUMENT, "key is not provided"),
        (kv.Range, pb.RangeRequest(), code.INVALID_ARGUMENT, "key is not provided"),
        (
            kv.Put,
            pb.PutRequest(key=b"none", ignore_value=True),
            code.INVALID_ARGUMENT,
            "key not found",
        ),
        (
            kv.Put,
            pb.PutRequest(key=b"r", value=b"v", ignore_value=True),
            code.INVALID_ARGUMENT,
            "value is provided",
        ),
        (
            kv.Put,
            pb.PutRequest(key=b"r", value=b"v", lease=99),
            code.NOT_FOUND,
            "requested lease not found",
        ),
        (
            kv.Put,
            pb.PutRequest(key=b"r", value=b"v" * (2 << 20)),
            code.INVALID_ARGUMENT,
            "request is too large",
        ),
        (
            kv.Txn,
            pb.TxnRequest(success=twice),
            code.INVALID_ARGUMENT,
            "duplicate key given in txn request",
        ),
        (
            kv.Txn,
            pb.TxnRequest(success=many),
            code.INVALID_ARGUMENT,
            "too many operations in txn request",
        ),
        (kv.Range, future_read, code.OUT_OF_RANGE, future),
        (kv.Compact, pb.CompactionRequest(revision=revision + 1_000), code.OUT_OF_RANGE, future),
        (
            lease.LeaseRevoke,
            pb.LeaseRevokeRequest(ID=99),
            code.NOT_FOUND,
            "requested lease not found",
        ),
        (
            lease.LeaseGrant,
            pb.LeaseGrantRequest(TTL=9_000_000_001),
            code.OUT_OF_RANGE,
            "too large lease TTL",
        ),
    ]


@contextmanager
def watch_stream(channel: grpc.Channel, *requests: pb.WatchRequest) -> Iterator[Any]:
    """Open a watch stream whose client side stays open."""
    pending: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
    for request in requests:
        pending.put(request)
    watch = pb_grpc.WatchStub(channel).Watch(iter(pending.get, None), timeout=TIMEOUT_S)
    try:
        yield watch
    finally:
        watch.cancel()
        pending.put(None)


def test_expired_lease_deletes_its_keys(channel: grpc.Channel, kv: pb_grpc.KVStub) -> None:
    started = time.monotonic()
    lease = pb_grpc.LeaseStub(channel).LeaseGrant(pb.LeaseGrantRequest(TTL=2), timeout=TIMEOUT_S)
    revision = put(kv, b"mortal", lease=lease.ID)
    with watch_stream(channel, watch_from(b"mortal", revision + 1)) as watch:
        assert next(watch).created
        (event,) = next(watch).events
    assert (event.type, event.kv.key) == (1, b"mortal")
    assert time.monotonic() - started > 1.9


def watch_from(key: bytes, revision: int, end: bytes = b"", **options: object) -> pb.WatchRequest:
    return pb.WatchRequest(
        create_request=pb.WatchCreateRequest(
            key=key, range_end=end, start_revision=revision, **options
        )
    )


def test_a_watcher_gets_every_revision_once_and_in_order(
    store: LocalStore, channel: grpc.Channel, kv: pb_grpc.KVStub
) -> None:
    first = put(kv, b"seq/0")
    for number in range(1, 300):
        put(kv, b"seq/%d" % number)
    received: list[int] = []
    with (
        watch_stream(channel, watch_from(b"seq/", first, b"seq0")) as watch,
        grpc.insecure_channel(store.members[0].listen) as other,
    ):
        writer = pb_grpc.KVStub(other)
        for number in range(100):
            put(writer, b"seq/x%d" % number)
        last = put(writer, b"seq/last")
        while not received or received[-1] < last:
            received += [event.kv.mod_revision for event in next(watch).events]
    assert received == list(range(first, last + 1))


def test_watch_continues_after_the_client_half_closes(
    channel: grpc.Channel, kv: pb_grpc.KVStub
) -> None:
    watch = pb_grpc.WatchStub(channel).Watch(iter([watch_from(b"half", 0)]), timeout=TIMEOUT_S)
    assert next(watch).created
    put(kv, b"half")
    assert next(watch).events[0].kv.key == b"half"
    watch.cancel()


def test_one_stream_carries_many_watchers_with_filters_and_progress(
    channel: grpc.Channel, kv: pb_grpc.KVStub
) -> None:
    no_puts = [pb.WatchCreateRequest.NOPUT]
    requests = [
        watch_from(b"many/a", 0, watch_id=5),
        watch_from(b"many/", 0, b"many0", watch_id=6, filters=no_puts, prev_kv=True),
    ]
    received: dict[int, list[tuple[int, bytes]]] = {5: [], 6: []}
    with watch_stream(channel, *requests) as watch:
        assert {next(watch).watch_id, next(watch).watch_id} == {5, 6}
        put(kv, b"many/a", b"old")
        kv.DeleteRange(pb.DeleteRangeRequest(key=b"many/a"), timeout=TIMEOUT_S)
        while sum(map(len, received.values())) < 3:
            response = next(watch)
            received[response.watch_id] += [
                (event.type, event.prev_kv.value) for event in response.events
            ]
    assert received == {5: [(0, b""), (1, b"")], 6: [(1, b"old")]}


def test_watch_of_a_compacted_revision_is_cancelled_with_compact_revision(
    channel: grpc.Channel, kv: pb_grpc.KVStub
) -> None:
    put(kv, b"forgotten")
    revision = put(kv, b"forgotten")
    kv.Compact(pb.CompactionRequest(revision=revision), timeout=TIMEOUT_S)
    with watch_stream(channel, watch_from(b"forgotten", revision - 1)) as watch:
        responses = [next(watch)]
        while not responses[-1].canceled:
            responses.append(next(watch))
    assert responses[-1].compact_revision == revision


# Starting and stopping


@pytest.mark.needs("etcdctl")
def test_member_stops_gracefully_and_restarts_with_its_data(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        store.etcdctl("put", "kept", "v")
        (member,) = store.members
        assert member.stop() == 0
        store.start()
        assert store.etcdctl("get", "kept") == "kept\nv\n"


def start_and_expect_exit(member: Member) -> tuple[int, str]:
    before = len(member.log())
    member.start()
    assert member.process is not None
    code = member.process.wait(20)
    member.process = None
    return code, member.log()[before:]


@pytest.mark.needs("etcdctl")
def test_data_directory_of_another_member_is_rejected(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        store.etcdctl("put", "kept", "v")
        (member,) = store.members
        member.stop()
        flags = member.flags
        member.flags = ("--name=s2", f"--initial-cluster=s2={member.peer_listen}")
        code, log = start_and_expect_exit(member)
        assert code != 0
        assert f"{member.directory}/member.json: the data belongs to member s1, not s2" in log
        member.flags = flags
        store.start()
        assert store.etcdctl("get", "kept") == "kept\nv\n"


@pytest.mark.needs("etcdctl")
def test_corrupt_wal_is_rejected_and_not_overwritten(tmp_path: Path) -> None:
    with local_store(tmp_path) as store:
        for number in range(5):
            store.etcdctl("put", "kept", "v" * 2_000 + str(number))
        (member,) = store.members
        member.kill()
        segment = max(member.directory.rglob("*.wal"))
        data = bytearray(segment.read_bytes())
        offset = data.find(b"v" * 2_000)
        data[offset + 100] ^= 1
        segment.write_bytes(data)
        code, log = start_and_expect_exit(member)
        assert code != 0
        assert "checksum" in log
        assert segment.read_bytes() == data
