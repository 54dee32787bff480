"""Users and roles, with stock etcdctl and by grpc clients, on one member and on three."""

import queue
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from pybernetes.rpc.batches import v1_pb2 as batches_pb
from pybernetes.rpc.batches import v1_pb2_grpc as batches_grpc
from pybernetes.rpc.etcd import election_pb2, election_pb2_grpc, lock_pb2, lock_pb2_grpc
from pybernetes.rpc.etcd import rpc_auth_pb2 as ap
from pybernetes.rpc.etcd import rpc_auth_pb2_grpc as ap_grpc
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import LocalStore, issuer, local_store

pytestmark = pytest.mark.needs("etcdctl")

TIMEOUT_S = 30.0
Token = tuple[tuple[str, str], ...]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LocalStore]:
    with local_store(tmp_path, members=3) as store:
        for command in (
            "put secret s",
            "put a/1 x",
            "user add root:pw",
            "user grant-role root root",
            "user add ann:ann",
            "role add editor",
            "role grant-permission editor readwrite a/ b",
            "role grant-permission editor read shared",
            "user grant-role ann editor",
            "auth enable",
        ):
            store.etcdctl(*command.split())
        yield store


def as_ann(store: LocalStore, *arguments: str) -> str:
    return store.etcdctl("--user=ann:ann", *arguments)


def as_root(store: LocalStore, *arguments: str) -> str:
    return store.etcdctl("--user=root:pw", *arguments)


@pytest.fixture
def channel(store: LocalStore) -> Iterator[grpc.Channel]:
    with store.members[-1].channel() as channel:
        yield channel


def token(channel: grpc.Channel, name: str, password: str) -> Token:
    request = ap.AuthenticateRequest(name=name, password=password)
    return (("token", ap_grpc.AuthStub(channel).Authenticate(request, timeout=TIMEOUT_S).token),)


def rpc_error(call: object, request: object, metadata: Token = ()) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.RpcError) as raised:
        call(request, timeout=TIMEOUT_S, metadata=metadata)  # type: ignore[operator]
    return raised.value.code(), str(raised.value.details())


def test_etcdctl_is_limited_to_the_users_permissions(store: LocalStore) -> None:
    assert as_ann(store, "put", "a/2", "y") == "OK\n"
    assert as_ann(store, "get", "a/", "b", "--print-value-only") == "x\ny\n"
    for denied in (("get", "secret"), ("put", "shared", "v"), ("get", "", "--prefix"), ("defrag",)):
        with pytest.raises(AssertionError, match="permission denied"):
            as_ann(store, *denied)
    with pytest.raises(AssertionError, match="user name is empty"):
        store.etcdctl("get", "a/1")
    with pytest.raises(AssertionError, match="invalid user ID or password"):
        store.etcdctl("--user=ann:wrong", "get", "a/1")
    with pytest.raises(AssertionError, match="invalid user ID or password"):
        store.etcdctl("--user=bob:bob", "get", "a/1")
    assert as_root(store, "get", "secret", "--print-value-only") == "s\n"
    assert as_root(store, "del", "secret") == "1\n"


def test_etcdctl_manages_users_and_roles(store: LocalStore) -> None:
    assert as_root(store, "user", "list") == "ann\nroot\n"
    assert as_root(store, "role", "list") == "editor\n"
    assert as_ann(store, "user", "get", "ann") == "User: ann\nRoles: editor\n"
    assert "KV Read:\n\t[a/, b)" in as_ann(store, "role", "get", "editor").replace(
        " (prefix a/)", ""
    )
    with pytest.raises(AssertionError, match="permission denied"):
        as_ann(store, "user", "get", "root")
    with pytest.raises(AssertionError, match="permission denied"):
        as_ann(store, "user", "add", "eve:eve")
    as_root(store, "role", "revoke-permission", "editor", "a/", "b")
    with pytest.raises(AssertionError, match="permission denied"):
        as_ann(store, "put", "a/3", "z")
    as_root(store, "user", "delete", "ann")
    with pytest.raises(AssertionError, match="invalid user ID or password"):
        as_ann(store, "get", "shared")
    with pytest.raises(AssertionError, match="invalid auth management"):
        as_root(store, "user", "delete", "root")
    as_root(store, "auth", "disable")
    assert store.etcdctl("get", "secret", "--print-value-only") == "s\n"


def test_users_and_roles_survive_restarts_and_tokens_do_not(store: LocalStore) -> None:
    with store.members[-1].channel() as channel:
        old = token(channel, "ann", "ann")
    as_root(store, "defrag")
    for member in store.members:
        member.kill()
    store.start()
    with pytest.raises(AssertionError, match="user name is empty"):
        store.etcdctl("get", "a/1")
    assert as_ann(store, "get", "a/1", "--print-value-only") == "x\n"
    with store.members[-1].channel() as channel:
        call = pb_grpc.KVStub(channel).Range
        code, text = rpc_error(call, pb.RangeRequest(key=b"a/1"), old)
    assert (code, text) == (grpc.StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")


def test_token_is_valid_on_every_member_immediately(store: LocalStore) -> None:
    for issuing_member in store.members:
        with issuing_member.channel() as channel:
            ann_token = token(channel, "ann", "ann")
        for member in store.members:
            with member.channel() as channel:
                request = pb.PutRequest(key=b"a/x", value=b"v")
                pb_grpc.KVStub(channel).Put(request, timeout=TIMEOUT_S, metadata=ann_token)


def test_password_change_invalidates_old_tokens(store: LocalStore, channel: grpc.Channel) -> None:
    old = token(channel, "ann", "ann")
    root = token(channel, "root", "pw")
    request = ap.AuthUserChangePasswordRequest(name="ann", password="new")
    ap_grpc.AuthStub(channel).UserChangePassword(request, timeout=TIMEOUT_S, metadata=root)
    code, _ = rpc_error(pb_grpc.KVStub(channel).Range, pb.RangeRequest(key=b"a/1"), old)
    assert code is grpc.StatusCode.UNAUTHENTICATED
    new = token(channel, "ann", "new")
    pb_grpc.KVStub(channel).Range(pb.RangeRequest(key=b"a/1"), timeout=TIMEOUT_S, metadata=new)


def test_watch_requires_read_permission(channel: grpc.Channel) -> None:
    for metadata, key, reason in (
        (token(channel, "ann", "ann"), b"secret", "PermissionDenied desc = etcdserver: permission"),
        ((), b"a/1", "InvalidArgument desc = etcdserver: user name is empty"),
        ((("token", "made.up"),), b"a/1", "Unauthenticated desc = etcdserver: invalid auth token"),
        (token(channel, "ann", "ann"), b"a/1", ""),
    ):
        requests: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
        requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)))
        stub = pb_grpc.WatchStub(channel)
        call = stub.Watch(iter(requests.get, None), timeout=TIMEOUT_S, metadata=metadata)
        response = next(call)
        assert response.created
        assert response.canceled == bool(reason)
        assert reason in response.cancel_reason
        requests.put(None)
        call.cancel()


def test_leases_locks_and_elections_use_the_callers_permissions(channel: grpc.Channel) -> None:
    ann = token(channel, "ann", "ann")
    root = token(channel, "root", "pw")
    locks = lock_pb2_grpc.LockStub(channel)
    lock = locks.Lock(lock_pb2.LockRequest(name=b"a/lock"), timeout=TIMEOUT_S, metadata=ann)
    assert lock.key.startswith(b"a/lock/")
    denied = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
    assert rpc_error(locks.Lock, lock_pb2.LockRequest(name=b"other"), ann) == denied
    elections = election_pb2_grpc.ElectionStub(channel)
    request = election_pb2.CampaignRequest(name=b"a/office", value=b"ann")
    elections.Campaign(request, timeout=TIMEOUT_S, metadata=ann)
    assert rpc_error(elections.Leader, election_pb2.LeaderRequest(name=b"x"), ann) == denied
    leases = pb_grpc.LeaseStub(channel)
    lease = leases.LeaseGrant(pb.LeaseGrantRequest(TTL=60), timeout=TIMEOUT_S, metadata=root).ID
    put = pb.PutRequest(key=b"secret", value=b"v", lease=lease)
    pb_grpc.KVStub(channel).Put(put, timeout=TIMEOUT_S, metadata=root)
    assert rpc_error(leases.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease), ann) == denied
    assert rpc_error(leases.LeaseLeases, pb.LeaseLeasesRequest(), ann) == denied
    response = leases.LeaseLeases(pb.LeaseLeasesRequest(), timeout=TIMEOUT_S, metadata=root)
    assert lease in {one.ID for one in response.leases}


def test_maintenance_and_auth_rpcs_require_root(channel: grpc.Channel) -> None:
    ann = token(channel, "ann", "ann")
    root = token(channel, "root", "pw")
    maintenance = pb_grpc.MaintenanceStub(channel)
    auth = ap_grpc.AuthStub(channel)
    for call, request in (
        (maintenance.HashKV, pb.HashKVRequest()),
        (maintenance.Defragment, pb.DefragmentRequest()),
        (auth.UserList, ap.AuthUserListRequest()),
        (auth.AuthStatus, ap.AuthStatusRequest()),
        (auth.AuthDisable, ap.AuthDisableRequest()),
    ):
        assert rpc_error(call, request, ann)[1] == "etcdserver: permission denied"
        assert rpc_error(call, request)[1] == "etcdserver: user name is empty"
    with pytest.raises(grpc.RpcError):
        next(maintenance.Snapshot(pb.SnapshotRequest(), timeout=TIMEOUT_S, metadata=ann))
    assert next(maintenance.Snapshot(pb.SnapshotRequest(), timeout=TIMEOUT_S, metadata=root)).blob
    status = auth.AuthStatus(ap.AuthStatusRequest(), timeout=TIMEOUT_S, metadata=root)
    assert (status.enabled, status.authRevision) == (True, 8)
    assert maintenance.Status(pb.StatusRequest(), timeout=TIMEOUT_S).version


def test_client_certificate_authenticates_unless_a_token_is_sent(tmp_path: Path) -> None:
    with local_store(tmp_path, certificates=issuer(tmp_path / "pki")) as store:
        store.etcdctl("put", "b", "v")
        for command in (
            "user add root:pw",
            "user grant-role root root",
            "user add s1 --no-password",
            "role add editor",
            "role grant-permission editor readwrite a",
            "user grant-role s1 editor",
            "auth enable",
        ):
            store.etcdctl(*command.split())
        assert store.etcdctl("put", "a", "v") == "OK\n"
        with pytest.raises(AssertionError, match="permission denied"):
            store.etcdctl("get", "b")
        with pytest.raises(AssertionError, match="password was given for no password user"):
            store.etcdctl("--user=s1:pw", "get", "a")
        assert as_root(store, "get", "b", "--print-value-only") == "v\n"


def test_each_batched_call_is_authorized(channel: grpc.Channel) -> None:
    def errors_of(metadata: Token) -> dict[int, str]:
        batch = batches_pb.Calls()
        for number, key in enumerate((b"a/1", b"secret")):
            request = pb.RangeRequest(key=key).SerializeToString()
            batch.calls.add(id=number, method="/etcdserverpb.KV/Range", request=request)
        exchange = batches_grpc.BatchesStub(channel).Exchange
        messages = exchange(iter([batch]), timeout=TIMEOUT_S, metadata=metadata)
        return {result.id: result.details for message in messages for result in message.results}

    assert errors_of(token(channel, "ann", "ann")) == {0: "", 1: "etcdserver: permission denied"}
    assert errors_of(()) == dict.fromkeys((0, 1), "etcdserver: user name is empty")
