"""etcd's Lock and Election services over gRPC, and etcdctl's lock and elect commands."""

import subprocess
from collections.abc import Callable, Iterator

import grpc
import pytest

from pybernetes.rpc.etcd import election_pb2 as ep
from pybernetes.rpc.etcd import election_pb2_grpc, lock_pb2_grpc
from pybernetes.rpc.etcd import lock_pb2 as lp
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import LocalStore, local_store
from tests.support.waiting import until

pytestmark = pytest.mark.quick

TIMEOUT_S = 30.0


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalStore]:
    with local_store(tmp_path_factory.mktemp("store"), members=3) as store:
        yield store


@pytest.fixture
def channel(store: LocalStore) -> Iterator[grpc.Channel]:
    with store.members[-1].channel() as channel:
        yield channel


@pytest.fixture
def locks(channel: grpc.Channel) -> lock_pb2_grpc.LockStub:
    return lock_pb2_grpc.LockStub(channel)


@pytest.fixture
def elections(channel: grpc.Channel) -> election_pb2_grpc.ElectionStub:
    return election_pb2_grpc.ElectionStub(channel)


def lease(channel: grpc.Channel, ttl_s: int = 60) -> int:
    stub = pb_grpc.LeaseStub(channel)
    return int(stub.LeaseGrant(pb.LeaseGrantRequest(TTL=ttl_s), timeout=TIMEOUT_S).ID)


def revoke(channel: grpc.Channel, id: int) -> None:
    pb_grpc.LeaseStub(channel).LeaseRevoke(pb.LeaseRevokeRequest(ID=id), timeout=TIMEOUT_S)


def keys(channel: grpc.Channel, prefix: bytes) -> list[bytes]:
    request = pb.RangeRequest(key=prefix, range_end=prefix[:-1] + bytes((prefix[-1] + 1,)))
    return [kv.key for kv in pb_grpc.KVStub(channel).Range(request, timeout=TIMEOUT_S).kvs]


def error_details(call: Callable[[], object]) -> str:
    with pytest.raises(grpc.RpcError) as raised:
        call()
    return str(raised.value.details())


# Locks


def test_lock_is_exclusive_and_granted_in_fifo_order(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    leases = [lease(channel) for _ in range(4)]
    first = locks.Lock(lp.LockRequest(name=b"order", lease=leases[0]), timeout=TIMEOUT_S)
    assert first.key == b"order/%x" % leases[0]
    pending = []
    for number, id in enumerate(leases[1:], 2):
        request = lp.LockRequest(name=b"order", lease=id)
        pending.append(locks.Lock.future(request, timeout=TIMEOUT_S))
        until(lambda: len(keys(channel, b"order/")) == number)  # noqa: B023 - called at once
    held_key = first.key
    for call, id in zip(pending, leases[1:], strict=True):
        assert not call.done()
        locks.Unlock(lp.UnlockRequest(key=held_key), timeout=TIMEOUT_S)
        response = call.result()
        assert response.header.revision > first.header.revision
        held_key = response.key
        assert held_key == b"order/%x" % id
    assert keys(channel, b"order/") == [held_key]


def test_lock_is_reentrant_for_the_same_lease(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    request = lp.LockRequest(name=b"again", lease=lease(channel))
    assert locks.Lock(request, timeout=TIMEOUT_S).key == locks.Lock(request, timeout=TIMEOUT_S).key


def test_lock_without_a_lease_gets_a_60_second_lease(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    key = locks.Lock(lp.LockRequest(name=b"own"), timeout=TIMEOUT_S).key
    id = int(key.rpartition(b"/")[2], 16)
    stub = pb_grpc.LeaseStub(channel)
    lease_info = stub.LeaseTimeToLive(
        pb.LeaseTimeToLiveRequest(ID=id, keys=True), timeout=TIMEOUT_S
    )
    assert (lease_info.grantedTTL, list(lease_info.keys)) == (60, [key])


def test_lock_is_released_when_its_lease_is_revoked(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    holder = lease(channel)
    locks.Lock(lp.LockRequest(name=b"gone", lease=holder), timeout=TIMEOUT_S)
    pending = locks.Lock.future(
        lp.LockRequest(name=b"gone", lease=lease(channel)), timeout=TIMEOUT_S
    )
    until(lambda: len(keys(channel, b"gone/")) == 2)
    revoke(channel, holder)
    assert pending.result().key


def test_waiter_fails_when_its_lease_is_revoked(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    first = locks.Lock(lp.LockRequest(name=b"lost", lease=lease(channel)), timeout=TIMEOUT_S)
    waiter_lease = lease(channel)
    pending = locks.Lock.future(lp.LockRequest(name=b"lost", lease=waiter_lease), timeout=TIMEOUT_S)
    until(lambda: len(keys(channel, b"lost/")) == 2)
    revoke(channel, waiter_lease)
    locks.Unlock(lp.UnlockRequest(key=first.key), timeout=TIMEOUT_S)
    assert error_details(pending.result) == "mutex: session is expired"


def test_cancelled_waiter_leaves_the_queue(
    channel: grpc.Channel, locks: lock_pb2_grpc.LockStub
) -> None:
    first = locks.Lock(lp.LockRequest(name=b"queue", lease=lease(channel)), timeout=TIMEOUT_S)
    late = lp.LockRequest(name=b"queue", lease=lease(channel))
    with pytest.raises(grpc.RpcError) as raised:
        locks.Lock(late, timeout=0.5)
    assert raised.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    until(lambda: keys(channel, b"queue/") == [first.key])
    cancelled = locks.Lock.future(late, timeout=TIMEOUT_S)
    until(lambda: len(keys(channel, b"queue/")) == 2)
    cancelled.cancel()
    until(lambda: keys(channel, b"queue/") == [first.key])


def test_lock_with_an_unknown_lease_is_rejected(locks: lock_pb2_grpc.LockStub) -> None:
    request = lp.LockRequest(name=b"none", lease=123456)
    text = error_details(lambda: locks.Lock(request, timeout=TIMEOUT_S))
    assert text == "etcdserver: requested lease not found"


# Elections


def campaign(
    elections: election_pb2_grpc.ElectionStub, channel: grpc.Channel, name: bytes, value: bytes
) -> ep.LeaderKey:
    request = ep.CampaignRequest(name=name, lease=lease(channel), value=value)
    response = elections.Campaign(request, timeout=TIMEOUT_S)
    return response.leader


def test_leader_keeps_leadership_until_it_resigns(
    channel: grpc.Channel, elections: election_pb2_grpc.ElectionStub
) -> None:
    leader_request = ep.LeaderRequest(name=b"e1")
    assert (
        error_details(lambda: elections.Leader(leader_request, timeout=TIMEOUT_S))
        == "election: no leader"
    )
    first = campaign(elections, channel, b"e1", b"one")
    assert first.key == b"e1/%x" % first.lease
    second = ep.CampaignRequest(name=b"e1", lease=lease(channel), value=b"two")
    pending = elections.Campaign.future(second, timeout=TIMEOUT_S)
    until(lambda: len(keys(channel, b"e1/")) == 2)
    response = elections.Leader(leader_request, timeout=TIMEOUT_S)
    assert (response.kv.key, response.kv.value) == (first.key, b"one")
    assert response.kv.create_revision == first.rev
    elections.Proclaim(ep.ProclaimRequest(leader=first, value=b"uno"), timeout=TIMEOUT_S)
    assert elections.Leader(leader_request, timeout=TIMEOUT_S).kv.value == b"uno"
    assert not pending.done()
    elections.Resign(ep.ResignRequest(leader=first), timeout=TIMEOUT_S)
    assert pending.result().leader.lease == second.lease
    assert elections.Leader(leader_request, timeout=TIMEOUT_S).kv.value == b"two"
    late = ep.ProclaimRequest(leader=first, value=b"?")
    assert (
        error_details(lambda: elections.Proclaim(late, timeout=TIMEOUT_S)) == "election: not leader"
    )
    elections.Resign(ep.ResignRequest(leader=first), timeout=TIMEOUT_S)
    assert elections.Leader(leader_request, timeout=TIMEOUT_S).kv.value == b"two"


def test_campaigning_again_with_another_value_proclaims_it(
    channel: grpc.Channel, elections: election_pb2_grpc.ElectionStub
) -> None:
    first = campaign(elections, channel, b"e2", b"one")
    again = ep.CampaignRequest(name=b"e2", lease=first.lease, value=b"more")
    assert elections.Campaign(again, timeout=TIMEOUT_S).leader == first
    response = elections.Leader(ep.LeaderRequest(name=b"e2"), timeout=TIMEOUT_S)
    assert (response.kv.value, response.kv.version) == (b"more", 2)


def test_observe_streams_every_leader_and_proclaimed_value(
    channel: grpc.Channel, elections: election_pb2_grpc.ElectionStub
) -> None:
    observed = elections.Observe(ep.LeaderRequest(name=b"e3"), timeout=TIMEOUT_S)

    def next_value() -> bytes:
        response = next(observed)
        assert response.header.revision >= response.kv.mod_revision
        return bytes(response.kv.value)

    first = campaign(elections, channel, b"e3", b"one")
    assert next_value() == b"one"
    elections.Proclaim(ep.ProclaimRequest(leader=first, value=b"uno"), timeout=TIMEOUT_S)
    assert next_value() == b"uno"
    second = ep.CampaignRequest(name=b"e3", lease=lease(channel), value=b"two")
    pending = elections.Campaign.future(second, timeout=TIMEOUT_S)
    until(lambda: len(keys(channel, b"e3/")) == 2)
    revoke(channel, first.lease)
    assert next_value() == b"two"
    leader = pending.result().leader
    elections.Proclaim(ep.ProclaimRequest(leader=leader, value=b"dos"), timeout=TIMEOUT_S)
    assert next_value() == b"dos"
    observed.cancel()


def test_cancelled_campaign_is_withdrawn(
    channel: grpc.Channel, elections: election_pb2_grpc.ElectionStub
) -> None:
    first = campaign(elections, channel, b"e4", b"one")
    request = ep.CampaignRequest(name=b"e4", lease=lease(channel), value=b"two")
    with pytest.raises(grpc.RpcError):
        elections.Campaign(request, timeout=0.5)
    until(lambda: keys(channel, b"e4/") == [first.key])


def test_resign_and_proclaim_require_the_leader_field(
    elections: election_pb2_grpc.ElectionStub,
) -> None:
    expected = '"leader" field must be provided'
    assert (
        error_details(lambda: elections.Resign(ep.ResignRequest(), timeout=TIMEOUT_S)) == expected
    )
    assert (
        error_details(lambda: elections.Proclaim(ep.ProclaimRequest(), timeout=TIMEOUT_S))
        == expected
    )


# etcdctl


def etcdctl(store: LocalStore, *arguments: str) -> subprocess.Popen[str]:
    endpoints = ",".join(member.listen for member in store.members)
    return subprocess.Popen(
        ("etcdctl", f"--endpoints={endpoints}", *arguments), stdout=subprocess.PIPE, text=True
    )


@pytest.mark.needs("etcdctl")
def test_etcdctl_lock_acquires_a_lock(store: LocalStore) -> None:
    with etcdctl(store, "lock", "ctl") as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline().startswith("ctl/")
        with etcdctl(store, "lock", "ctl", "echo", "mine") as pending:
            assert pending.stdout is not None
            holder.terminate()
            assert pending.stdout.readline() == "mine\n"


@pytest.mark.needs("etcdctl")
def test_etcdctl_elect_elects_a_leader(store: LocalStore) -> None:
    with etcdctl(store, "elect", "office", "me") as leader:
        assert leader.stdout is not None
        key = leader.stdout.readline()
        assert key.startswith("office/")
        assert leader.stdout.readline() == "me\n"
        with etcdctl(store, "elect", "--listen", "office") as listener:
            assert listener.stdout is not None
            assert [listener.stdout.readline() for _ in range(2)] == [key, "me\n"]
            listener.kill()
        leader.terminate()
