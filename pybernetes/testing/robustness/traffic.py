"""The robustness test's clients, which send random etcd requests and record the responses.

Every value is written only once, so a value identifies its write. A client stays with one member of
the store as long as that member responds.

KEYS get all kinds of requests; the range from `key/` to `key0` covers them all. REGISTER_KEYS are
only read, written and swapped one at a time, so that a search can check their linearizability.
"""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from operator import attrgetter
from typing import Any

import grpc

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc

from .check import REGISTERS
from .history import Call, History, Outcome

KEYS = tuple(b"key/%d" % number for number in range(8))
REGISTER_KEYS = tuple(REGISTERS + b"%d" % number for number in range(3))
LEASED_PREFIX = b"leased/"

UNKNOWN_OUTCOME_CODES = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
    grpc.StatusCode.INTERNAL,
)
"""Status codes after which the outcome of a call is unknown."""

CHANNEL_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 300),
    ("grpc.enable_retries", 0),
    ("grpc.use_local_subchannel_pool", 1),
)
"""Channel options: reconnect quickly, but never retry a request, which may have taken effect."""

DEADLINES_S = (0.4, 1.5, 6.0)
"""Some deadlines expire while the store is still working; others outlast an election."""

AFTER_ERROR_S = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """The intensity of the client load."""

    clients: int = 10
    pause_max_s: float = 0.04
    value_bytes: int = 0
    """Padding added to each value."""


class Endpoint:
    """The client stubs of one member."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
        self.kv = pb_grpc.KVStub(self.channel)
        self.lease = pb_grpc.LeaseStub(self.channel)
        self.watch = pb_grpc.WatchStub(self.channel)
        self.maintenance = pb_grpc.MaintenanceStub(self.channel)


_PlannedCall = tuple[Callable[[Endpoint], Any], Any]
"""A function that picks the gRPC method of a member, and the request for that method."""


class Client:
    """Makes calls and records them in the history."""

    def __init__(
        self, name: str, endpoints: Sequence[Endpoint], history: History, rng: random.Random
    ) -> None:
        self.name = name
        self.rng = rng
        self._endpoints = endpoints
        self._history = history
        self._endpoint_index = rng.randrange(len(endpoints))
        self._value_count = 0
        self.mod_revisions: dict[bytes, int] = {}
        """The mod revision that each key had when this client last read it."""
        self.values: dict[bytes, bytes] = {}
        """The value that each key had when this client last read it."""

    @property
    def endpoint(self) -> Endpoint:
        """The member currently in use."""
        return self._endpoints[self._endpoint_index]

    def switch_member(self) -> None:
        """Switch to the next member."""
        self._endpoint_index = (self._endpoint_index + 1) % len(self._endpoints)

    def next_value(self, padding: int = 0) -> bytes:
        """Return a unique value."""
        self._value_count += 1
        return b"%s.%d " % (self.name.encode(), self._value_count) + b"x" * padding

    async def call(
        self, pick_method: Callable[[Endpoint], Any], request: Any, deadline_s: float | None = None
    ) -> Call:
        """Call the method that `pick_method` selects, and record the request and its outcome."""
        endpoint = self.endpoint
        timeout_s = deadline_s or self.rng.choice(DEADLINES_S)
        # The outcome of a new Call is UNKNOWN, until a response or a definite error settles it.
        call = Call(
            client=self.name, member=endpoint.name, request=request, invoked_s=time.monotonic()
        )
        self._history.calls.append(call)
        try:
            call.answer = await pick_method(endpoint)(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            call.error = f"{error.code().name}: {error.details()}"
            if error.code() not in UNKNOWN_OUTCOME_CODES:
                call.outcome = Outcome.FAILED
        except ConnectionError as error:
            call.error = str(error)
        else:
            call.outcome = Outcome.OK
        call.returned_s = time.monotonic()
        if call.outcome is Outcome.UNKNOWN:
            await asyncio.sleep(AFTER_ERROR_S)
            if self.rng.random() < 0.5:
                self.switch_member()
        return call


async def run_kv_load(client: Client, load: Load) -> None:
    """Send random key-value requests until cancelled."""
    rng = client.rng
    planners: list[Callable[[Client, Load], _PlannedCall]] = []
    for planner, weight in (
        (_put, 5),
        (_delete, 2),
        (_compare_and_put, 4),
        (_write_many, 4),
        (_read_many, 2),
        (_range, 5),
        (_historical_range, 1),
        (_register_read, 4),
        (_register_write, 2),
        (_register_swap, 4),
    ):
        planners += [planner] * weight
    while True:
        pick_method, request = rng.choice(planners)(client, load)
        call = await client.call(pick_method, request)
        _remember_reads(client, call)
        await asyncio.sleep(rng.uniform(0, load.pause_max_s))


def _remember_reads(client: Client, call: Call) -> None:
    """Remember the values and revisions read, for later comparisons."""
    if isinstance(call.answer, pb.RangeResponse) and not call.request.count_only:
        for record in call.answer.kvs:
            client.mod_revisions[record.key] = record.mod_revision
            if record.value:
                client.values[record.key] = record.value
        if not call.answer.kvs and not call.request.range_end:
            client.values.pop(call.request.key, None)  # a read of one key found it missing


def _put(client: Client, load: Load) -> _PlannedCall:
    rng = client.rng
    request = pb.PutRequest(
        key=rng.choice(KEYS),
        value=client.next_value(load.value_bytes),
        prev_kv=rng.random() < 0.3,
    )
    return attrgetter("kv.Put"), request


def _delete(client: Client, load: Load) -> _PlannedCall:
    rng = client.rng
    first, second = sorted(rng.sample(KEYS, 2))
    request = pb.DeleteRangeRequest(
        key=first,
        range_end=second if rng.random() < 0.3 else b"",
        prev_kv=rng.random() < 0.3,
    )
    return attrgetter("kv.DeleteRange"), request


def _compare_and_put(client: Client, load: Load) -> _PlannedCall:
    """Put a key if its mod revision is the last one read; otherwise read it."""
    key = client.rng.choice(KEYS)
    request = pb.TxnRequest(
        compare=[
            pb.Compare(
                target=pb.Compare.MOD, key=key, mod_revision=client.mod_revisions.get(key, 0)
            )
        ],
        success=[pb.RequestOp(request_put=_put_request(client, load, key))],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
    )
    return attrgetter("kv.Txn"), request


def _write_many(client: Client, load: Load) -> _PlannedCall:
    """Write several keys and read them back in one transaction."""
    first, second, third = client.rng.sample(KEYS, 3)
    everything = pb.RequestOp(request_range=pb.RangeRequest(key=b"key/", range_end=b"key0"))
    request = pb.TxnRequest(
        # The two comparisons test, in different ways, that `first` and `second` exist.
        compare=[
            pb.Compare(target=pb.Compare.VERSION, result=pb.Compare.GREATER, key=first, version=0),
            pb.Compare(target=pb.Compare.CREATE, result=pb.Compare.NOT_EQUAL, key=second),
        ],
        success=[
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=first, prev_kv=True)),
            pb.RequestOp(request_put=_put_request(client, load, third)),
            everything,
        ],
        failure=[
            pb.RequestOp(request_put=_put_request(client, load, first)),
            pb.RequestOp(request_put=_put_request(client, load, second)),
            pb.RequestOp(request_range=pb.RangeRequest(key=first)),
        ],
    )
    return attrgetter("kv.Txn"), request


def _put_request(client: Client, load: Load, key: bytes) -> pb.PutRequest:
    return pb.PutRequest(key=key, value=client.next_value(load.value_bytes), prev_kv=True)


def _read_many(client: Client, load: Load) -> _PlannedCall:
    first, second = client.rng.sample(KEYS, 2)
    request = pb.TxnRequest(
        compare=[pb.Compare(target=pb.Compare.VERSION, key=first, version=0)],
        success=[pb.RequestOp(request_range=pb.RangeRequest(key=second))],
        failure=[
            pb.RequestOp(request_range=pb.RangeRequest(key=first)),
            pb.RequestOp(request_range=pb.RangeRequest(key=second)),
        ],
    )
    return attrgetter("kv.Txn"), request


def _range(client: Client, load: Load) -> _PlannedCall:
    rng = client.rng
    request = pb.RangeRequest(serializable=rng.random() < 0.4)
    if rng.random() < 0.5:
        request.key = rng.choice(KEYS)
    else:
        request.key = b"key/"
        request.range_end = b"key0"
        request.limit = rng.choice((0, 0, 2))
        request.keys_only = rng.random() < 0.2
        request.count_only = rng.random() < 0.1
    return attrgetter("kv.Range"), request


def _historical_range(client: Client, load: Load) -> _PlannedCall:
    latest = max(client.mod_revisions.values(), default=1)
    revision = max(1, latest - client.rng.randrange(40))
    request = pb.RangeRequest(key=b"key/", range_end=b"key0", revision=revision)
    return attrgetter("kv.Range"), request


def _register_read(client: Client, load: Load) -> _PlannedCall:
    return attrgetter("kv.Range"), pb.RangeRequest(key=client.rng.choice(REGISTER_KEYS))


def _register_write(client: Client, load: Load) -> _PlannedCall:
    key = client.rng.choice(REGISTER_KEYS)
    if client.rng.random() < 0.3:
        return attrgetter("kv.DeleteRange"), pb.DeleteRangeRequest(key=key)
    return attrgetter("kv.Put"), pb.PutRequest(key=key, value=client.next_value())


def _register_swap(client: Client, load: Load) -> _PlannedCall:
    """Write a key if it still has the value last read, or is still missing."""
    key = client.rng.choice(REGISTER_KEYS)
    expected = client.values.get(key)
    compare = pb.Compare(target=pb.Compare.VERSION, key=key, version=0)
    if expected is not None:
        compare = pb.Compare(target=pb.Compare.VALUE, key=key, value=expected)
    write = pb.PutRequest(key=key, value=client.next_value())
    request = pb.TxnRequest(compare=[compare], success=[pb.RequestOp(request_put=write)])
    return attrgetter("kv.Txn"), request


async def run_lease_load(client: Client) -> None:
    """Until cancelled, attach keys to leases, renew them a while, and revoke or abandon them."""
    rng = client.rng
    key_number = 0
    while True:
        await asyncio.sleep(rng.uniform(0, 0.5))
        ttl_s = rng.choice((2, 3, 4))
        granted = await client.call(
            lambda member: member.lease.LeaseGrant, pb.LeaseGrantRequest(TTL=ttl_s)
        )
        if granted.outcome is not Outcome.OK:
            continue
        lease_id = granted.answer.ID
        for _ in range(rng.randrange(3)):
            key_number += 1
            key = LEASED_PREFIX + b"%s/%d" % (client.name.encode(), key_number)
            put = pb.PutRequest(key=key, value=client.next_value(), lease=lease_id)
            await client.call(lambda member: member.kv.Put, put)
        for _ in range(rng.randrange(6)):
            await asyncio.sleep(ttl_s / 3)
            renewal = pb.LeaseKeepAliveRequest(ID=lease_id)
            renewed = await client.call(_keep_alive, renewal, deadline_s=1.5)
            if renewed.outcome is Outcome.OK and renewed.answer.TTL <= 0:
                break
        if rng.random() < 0.4:
            await client.call(
                lambda member: member.lease.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease_id)
            )


def _keep_alive(endpoint: Endpoint) -> Callable[..., Any]:
    """Adapt the LeaseKeepAlive stream to a unary call."""

    async def once(request: pb.LeaseKeepAliveRequest, timeout: float) -> Any:
        async def requests() -> AsyncIterator[pb.LeaseKeepAliveRequest]:
            yield request

        async for response in endpoint.lease.LeaseKeepAlive(requests(), timeout=timeout):
            return response
        raise ConnectionError("the stream of renewals ended without an answer")

    return once


async def run_compactions(client: Client, complete_to: Callable[[], int]) -> None:
    """Compact periodically until cancelled.

    `complete_to` returns the revision up to which the watches have recorded every event. Compaction
    never goes beyond it.
    """
    rng = client.rng
    while True:
        await asyncio.sleep(rng.uniform(0.5, 3))
        revision = complete_to() - rng.randrange(100)
        if revision > 1:
            await client.call(
                lambda member: member.kv.Compact,
                pb.CompactionRequest(revision=revision, physical=rng.random() < 0.3),
            )
