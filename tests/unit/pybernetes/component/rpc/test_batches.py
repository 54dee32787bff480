"""A batched call has the result of a plain one, on every pairing of the transports."""

import asyncio
import itertools
import math
import random
from contextlib import asynccontextmanager

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.batches import CALLS_MAX, servicer
from pybernetes.component.rpc.batches.client import REQUEST_BYTES_MAX, BatchingChannel
from pybernetes.component.rpc.batches.context import CallContext
from pybernetes.component.rpc.batches.outbox import (
    BATCH_BYTES,
    FULL_BYTES,
    ITEM_OVERHEAD_BYTES,
    Outbox,
)
from pybernetes.component.rpc.batches.servicer import serve_batches
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.connections import fail_over
from pybernetes.component.rpc.server import RpcServer, peer_identity
from pybernetes.component.rpc.transports import Pair
from pybernetes.machinery.errors import NotFound
from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.transport import targets
from tests.support.relay import Relay

ECHO = "/Test/Echo"
WAIT_S = 30


class Lab:
    """A server, and a batching client behind a link that can break."""

    def __init__(self, server_pair, tls, *, serves_batches):
        self.rpc = RpcServer("127.0.0.1:0", tls, pair=server_pair)
        self.requests = []
        self.entered = asyncio.Event()
        self.released = asyncio.Event()
        self.cancelled = asyncio.Event()
        handlers = {"Echo": grpc.unary_unary_rpc_method_handler(self.echo)}
        self.rpc.server.add_registered_method_handlers("Test", handlers)
        if serves_batches:
            serve_batches(self.rpc, [ECHO])

    async def echo(self, request, context):
        self.requests.append(request)
        if request.startswith(b"how"):
            return b"batched" if isinstance(context, CallContext) else b"plain"
        if request == b"metadata":
            own = [pair for pair in context.invocation_metadata() if pair[0].startswith("x-")]
            await context.send_initial_metadata(own)
            raise NotFound("no such thing")
        if request == b"cancel itself":
            raise asyncio.CancelledError
        if request == b"own timeout":
            raise TimeoutError
        if request == b"who":
            return peer_identity(context).groups[0].encode()
        if request.startswith(b"refuse"):
            await context.abort(grpc.StatusCode.NOT_FOUND, request.decode())
        if request == b"crash":
            raise RuntimeError("a bug")
        if request == b"block":
            self.entered.set()
            try:
                await self.released.wait()
            except asyncio.CancelledError:
                self.cancelled.set()
                raise
        return request

    async def call(self, request, timeout_s=WAIT_S):
        try:
            return await self.method(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            return error.code().name, error.details()

    async def call_until(self, how):
        while await self.call(b"how") != how:  # noqa: ASYNC110 (only calls open a stream)
            await asyncio.sleep(0.01)

    async def start_blocked_call(self):
        call = asyncio.ensure_future(self.call(b"block"))
        await self.entered.wait()
        return call

    def counts(self):
        (echo,) = [method for method in self.rpc.methods() if method.name == ECHO]
        return echo.started, echo.succeeded, dict(echo.failed)


@pytest.fixture(params=list(itertools.product(Pair, Pair)), ids="-to-".join)
def pairs(request):
    return request.param


@asynccontextmanager
async def running(pairs, *, serves_batches=True, tls=None):
    client_pair, server_pair = pairs
    lab = Lab(server_pair, tls, serves_batches=serves_batches)
    lab.link = Relay(f"127.0.0.1:{await lab.rpc.start()}")
    await lab.link.listen()
    try:
        lab.channel = dial(lab.link.address, tls, pair=client_pair)
        async with BatchingChannel(lab.channel, [ECHO]) as batching:
            lab.method = batching.unary_unary(ECHO)
            if serves_batches:
                await lab.call_until(b"batched")
            yield lab
    finally:
        await lab.link.close()
        await lab.rpc.drain(0)


@pytest.mark.sampled
@pytest.mark.parametrize("serves_batches", [True, False])
async def test_each_call_gets_its_own_result_and_is_counted(pairs, serves_batches):
    rng = random.Random(1)
    accepted = [rng.randbytes(rng.randrange(300)) for _ in range(CALLS_MAX + 20)]
    accepted += [b"", *(rng.randbytes(REQUEST_BYTES_MAX) for _ in range(100))]
    refused = {b"refuse %d" % number: ("NOT_FOUND", f"refuse {number}") for number in range(20)}
    requests = [*accepted, *refused]
    rng.shuffle(requests)
    async with running(pairs, serves_batches=serves_batches) as lab:
        before, _, _ = lab.counts()
        results = await asyncio.gather(*map(lab.call, requests))
    assert results == [refused.get(request, request) for request in requests]
    failures = {grpc.StatusCode.NOT_FOUND: len(refused)}
    assert lab.counts() == (before + len(requests), before + len(accepted), failures)


async def test_large_request_is_a_plain_call(pairs):
    async with running(pairs) as lab:
        assert await lab.call(b"how".ljust(REQUEST_BYTES_MAX)) == b"batched"
        assert await lab.call(b"how".ljust(REQUEST_BYTES_MAX + 1)) == b"plain"


async def test_slow_or_cancelled_call_does_not_hold_up_others(pairs):
    async with running(pairs) as lab:
        blocked = await lab.start_blocked_call()
        assert await lab.call(b"how") == b"batched"
        blocked.cancel()
        await lab.cancelled.wait()
        assert await lab.call(b"how") == b"batched"


@pytest.mark.sampled
async def test_lost_response_is_unavailable_and_the_stream_is_reopened(pairs):
    async with running(pairs) as lab:
        blocked = await lab.start_blocked_call()
        lab.link.break_connections()
        code, _ = await blocked
        assert code == "UNAVAILABLE"
        await lab.call_until(b"batched")


@pytest.mark.core
async def test_stream_moves_to_a_renewed_certificate_and_loses_no_call(pairs, tmp_path):
    ca = make_ca(tmp_path)
    tls = issue(ca, "client", ("old",), ("127.0.0.1",), tmp_path)
    async with running(pairs, tls=tls) as lab:
        blocked = await lab.start_blocked_call()
        issue(ca, "client", ("new",), ("127.0.0.1", "localhost"), tmp_path)
        await lab.call_until(b"plain")
        await lab.call_until(b"batched")
        lab.released.set()
        assert await blocked == b"block"
        assert await lab.call(b"who") == b"new"


async def test_timeout_or_crash_fails_only_its_own_call(pairs):
    async with running(pairs) as lab:
        blocked = await lab.start_blocked_call()
        code, _ = await lab.call(b"block", timeout_s=0.01)
        assert code == "DEADLINE_EXCEEDED"
        assert await lab.call(b"crash") == ("INTERNAL", "internal error")
        assert await lab.call(b"own timeout") == ("INTERNAL", "internal error")
        lab.released.set()
        assert await blocked == b"block"


@pytest.mark.sampled
async def test_cancelled_calls_free_their_room(pairs):
    async with running(pairs) as lab:
        calls = [asyncio.ensure_future(lab.call(b"block")) for _ in range(CALLS_MAX)]
        await lab.entered.wait()
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)
        assert await lab.call(b"how", timeout_s=WAIT_S / 2) == b"batched"


async def test_call_that_arrives_after_its_deadline_does_not_run(pairs):
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange()
        greeting = await exchange.read()
        late = pb.Call(id=1, method=ECHO, request=b"block", deadline_s=greeting.now_s)
        await exchange.write(pb.Calls(calls=[late]))
        (result,) = (await exchange.read()).results
    assert (result.details, lab.entered.is_set()) == ("Deadline Exceeded", False)


async def test_draining_server_finishes_its_calls_and_starts_no_more(pairs):
    async with running(pairs) as lab:
        blocked = await lab.start_blocked_call()
        lab.rpc.health.end()
        assert await lab.call(b"how") == b"plain"
        lab.released.set()
        assert await blocked == b"block"


async def test_draining_server_ends_an_idle_stream_and_says_that_no_call_is_lost(pairs):
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange()
        await exchange.read()
        lab.rpc.health.end()
        assert (await exchange.read()).is_last
        await exchange.done_writing()
        assert await exchange.read() is grpc.aio.EOF


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(5))
async def test_each_call_runs_exactly_once_when_the_server_starts_to_drain(
    pairs, seed, monkeypatch
):
    monkeypatch.setattr(servicer, "LINGER_S", WAIT_S)
    rng = random.Random(seed)
    results = []

    async def call_repeatedly(lab, client):
        for number in range(30):
            if (client, number) == last_before_drain:
                lab.rpc.health.end()
            request = b"%d-%d" % (client, number)
            results.append((request, await lab.call(request)))

    last_before_drain = rng.randrange(8), rng.randrange(30)
    async with running(pairs) as lab:
        lab.requests.clear()
        await asyncio.gather(*(call_repeatedly(lab, client) for client in range(8)))
    assert [(request, result) for request, result in results if result != request] == []
    assert sorted(lab.requests) == sorted(request for request, _ in results)


async def test_connection_has_a_limit_of_streams(pairs):
    async with running(pairs) as lab:
        stub = pb_grpc.BatchesStub(lab.channel)
        others = [stub.Exchange() for _ in range(servicer.STREAMS_MAX - 1)]
        for exchange in others:
            await exchange.read()
        with pytest.raises(grpc.aio.AioRpcError, match="at most 8 streams of batches"):
            await stub.Exchange().read()
        await others[0].done_writing()
        assert await others[0].read() is grpc.aio.EOF
        assert (await stub.Exchange().read()).now_s > 0


async def test_failure_to_describe_an_error_fails_only_its_own_call(pairs):
    async with running(pairs) as lab:
        blocked = await lab.start_blocked_call()
        lab.rpc.on_error = lambda error, _method: error.no_such_attribute
        assert await lab.call(b"crash") == ("INTERNAL", "internal error")
        assert await lab.call(b"cancel itself") == ("CANCELLED", "CANCELLED")
        lab.released.set()
        assert await blocked == b"block"


@pytest.mark.sampled
async def test_calls_beyond_the_limit_of_a_stream_do_not_wait_for_the_others(pairs):
    async with running(pairs) as lab:
        calls = [asyncio.ensure_future(lab.call(b"block")) for _ in range(CALLS_MAX)]
        await lab.entered.wait()
        assert await lab.call(b"how") == b"plain"
        lab.released.set()
        assert set(await asyncio.gather(*calls)) == {b"block"}


async def test_metadata_and_errors_are_those_of_a_plain_call(pairs):
    metadata = (("x-a", "1"), ("x-a", "2"), ("x-b-bin", b"\x00\xff"))

    async def error_of(method):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await method(b"metadata", timeout=WAIT_S, metadata=metadata)
        error = raised.value
        initial = tuple(error.initial_metadata())
        return error.code(), error.details(), initial, tuple(error.trailing_metadata())

    async with running(pairs) as lab:
        batched = await error_of(lab.method)
        assert batched == await error_of(lab.channel.unary_unary(ECHO))
    assert batched[:3] == (grpc.StatusCode.NOT_FOUND, "no such thing", metadata)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("metadata", "code"),
    [
        ([("X-Upper", "a")], "INVALID_ARGUMENT"),
        ([(":path", "/other")], "INVALID_ARGUMENT"),
        ([("x-a", "two\nlines")], "INVALID_ARGUMENT"),
        ([("x-a", "a" * (64 << 10))], "RESOURCE_EXHAUSTED"),
        ([("x", "")] * 2049, "RESOURCE_EXHAUSTED"),
    ],
)
async def test_metadata_that_a_plain_call_cannot_carry_is_refused(pairs, metadata, code):
    async with running(pairs) as lab:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await lab.method(b"refused", timeout=WAIT_S, metadata=metadata)
        assert (raised.value.code().name, b"refused" in lab.requests) == (code, False)
        assert await lab.call(b"how") == b"batched"


async def test_timeout_applies_on_the_server_even_if_the_deadline_is_later(pairs):
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange()
        later_s = (await exchange.read()).now_s + 3600
        call = pb.Call(id=1, method=ECHO, request=b"block", deadline_s=later_s, timeout_s=0.01)
        await exchange.write(pb.Calls(calls=[call]))
        (result,) = (await exchange.read()).results
    assert result.details == "Deadline Exceeded"


async def test_id_of_a_running_call_is_refused(pairs):
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange()
        await exchange.read()
        await exchange.write(pb.Calls(calls=[pb.Call(id=1, method=ECHO, request=b"block")] * 2))
        (result,) = (await exchange.read()).results
    assert result.details == "a running call has this ID"


@pytest.mark.sampled
async def test_stream_follows_a_failover_and_finishes_its_calls(pairs, monkeypatch):
    monkeypatch.setattr(targets, "MIN_CONNECTION_AGE_S", 0)
    client_pair, server_pair = pairs
    first = Lab(server_pair, None, serves_batches=True)
    second = Lab(server_pair, None, serves_batches=True)
    addresses = [f"127.0.0.1:{await lab.rpc.start()}" for lab in (first, second)]
    channel = dial(",".join(addresses), None, pair=client_pair)
    async with BatchingChannel(channel, [ECHO]) as batching:
        first.method = batching.unary_unary(ECHO)
        await first.call_until(b"batched")
        used, other = (first, second) if first.requests else (second, first)
        used.method = first.method
        blocked = await used.start_blocked_call()
        fail_over(batching)
        await used.call(b"moved")
        await used.call_until(b"batched")
        used.released.set()
        assert await blocked == b"block"
    assert (used.requests[-1], other.requests[0]) == (b"block", b"moved")
    for lab in (first, second):
        await lab.rpc.drain(0)


@pytest.mark.sampled
async def test_other_methods_are_refused_and_a_half_closed_stream_gets_all_results(pairs):
    calls = [
        pb.Call(id=7, method="/grpc.health.v1.Health/Check"),
        pb.Call(id=8, method=ECHO, request=b"hello"),
    ]
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange(iter([pb.Calls(calls=calls)]))
        messages = [list(message.results) async for message in exchange]
    refusal = pb.Result(id=7, code=12, details=f"only {ECHO} can be batched")
    assert messages == [[], [refusal, pb.Result(id=8, response=b"hello")]]


async def test_batch_has_all_that_waits_up_to_its_size_limit():
    outbox = Outbox()
    for name, size_bytes in (("a", 1), ("b", BATCH_BYTES), ("c", 1), ("d", 1)):
        outbox.put(name, size_bytes)
    assert [await outbox.take(), await outbox.take()] == [["a", "b"], ["c", "d"]]


async def test_outbox_is_full_until_a_batch_is_taken():
    outbox = Outbox()
    for _ in range(FULL_BYTES // ITEM_OVERHEAD_BYTES):
        assert not outbox.is_full
        outbox.put("empty", size_bytes=0)
    assert outbox.is_full
    await asyncio.gather(outbox.wait_for_room(), outbox.take())
    assert outbox.size_bytes == 0


@pytest.mark.sampled
async def test_calls_beyond_a_full_outbox_are_plain(pairs):
    request = b"how".ljust(REQUEST_BYTES_MAX)
    fitting = math.ceil(FULL_BYTES / (REQUEST_BYTES_MAX + ITEM_OVERHEAD_BYTES))
    async with running(pairs) as lab:
        results = await asyncio.gather(*(lab.call(request) for _ in range(fitting + 3)))
        assert results == [b"batched"] * fitting + [b"plain"] * 3
        assert await lab.call(request) == b"batched"


@pytest.mark.sampled
async def test_large_responses_beyond_the_limit_become_errors(pairs, monkeypatch):
    monkeypatch.setattr(servicer, "UNSENT_BYTES_MAX", 1 << 20)
    large = bytes(REQUEST_BYTES_MAX)
    fitting = math.ceil((1 << 20) / (len(large) + ITEM_OVERHEAD_BYTES))
    requests = [*[large] * (fitting + 1), b"small"]
    calls = [pb.Call(id=i, method=ECHO, request=request) for i, request in enumerate(requests)]
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange(iter([pb.Calls(calls=calls)]))
        results = [result async for message in exchange for result in message.results]
    dropped = "the response was dropped: 1 MiB of earlier ones are unread"
    assert [result.response or result.details for result in results] == [
        *[large] * fitting,
        dropped,
        b"small",
    ]


@pytest.mark.core
async def test_server_starts_no_calls_while_its_client_reads_no_results(pairs):
    """Each result is larger than an outbox, and than what the connection buffers."""
    request = bytes(2 * FULL_BYTES)
    async with running(pairs) as lab:
        exchange = pb_grpc.BatchesStub(lab.channel).Exchange()
        await exchange.read()
        before, _, _ = lab.counts()

        async def send():
            for call_id in range(8):
                call = pb.Call(id=call_id, method=ECHO, request=request)
                await exchange.write(pb.Calls(calls=[call]))
            await exchange.done_writing()

        sending = asyncio.ensure_future(send())
        await asyncio.wait([sending], timeout=1)
        started, _, _ = lab.counts()
        assert started - before < 8
        answered = []
        while (message := await exchange.read()) is not grpc.aio.EOF:
            answered += [result.id for result in message.results if result.response == request]
        await sending
    assert answered == list(range(8))
