"""Calls that wait for a connection, on both transports."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import RpcServer, peer_identity
from pybernetes.component.rpc.transports import Pair
from pybernetes.testing import ports

WAIT_S = 30


async def respond_once(request, context):
    if not isinstance(request, bytes):
        async for _ in request:
            pass
    return peer_identity(context).groups[0].encode()


async def respond_in_stream(request, context):
    yield await respond_once(request, context)


HANDLERS = {
    "unary_unary": grpc.unary_unary_rpc_method_handler(respond_once),
    "unary_stream": grpc.unary_stream_rpc_method_handler(respond_in_stream),
    "stream_unary": grpc.stream_unary_rpc_method_handler(respond_once),
    "stream_stream": grpc.stream_stream_rpc_method_handler(respond_in_stream),
}


@asynccontextmanager
async def serving(address, tls):
    server = RpcServer(address, tls, pair=Pair.H2)
    server.server.add_registered_method_handlers("Test", HANDLERS)
    await server.start()
    try:
        yield
    finally:
        await server.drain(0)


def start_call(channel, kind, timeout_s=WAIT_S):
    request = iter([b""]) if kind.startswith("stream") else b""
    return getattr(channel, kind)(f"/Test/{kind}")(request, timeout=timeout_s, wait_for_ready=True)


async def response_of(call, kind):
    return await call.read() if kind.endswith("stream") else await call


@pytest.mark.parametrize("pair", Pair)
async def test_waiting_calls_of_every_kind_use_a_renewed_certificate(tmp_path, pair):
    ca = make_ca(tmp_path)
    address = f"127.0.0.1:{ports.free_port()}"
    tls = issue(ca, "client", ("old",), (), tmp_path)
    async with dial(address, tls, pair=pair) as channel:
        calls = {kind: start_call(channel, kind) for kind in HANDLERS}
        ready = asyncio.ensure_future(channel.channel_ready())
        with pytest.raises(grpc.aio.AioRpcError) as timeout:
            await start_call(channel, "unary_unary", timeout_s=0.05)
        issue(ca, "client", ("renewed",), ("localhost",), tmp_path)  # a new name forces it
        async with serving(address, issue(ca, "server", (), ("127.0.0.1",), tmp_path)):
            responses = [await response_of(call, kind) for kind, call in calls.items()]
            await ready
    assert timeout.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    assert responses == [b"renewed"] * len(HANDLERS)


async def test_closing_a_grpcio_channel_cancels_its_waiting_calls(tmp_path):
    tls = issue(make_ca(tmp_path), "client", (), (), tmp_path)
    async with dial(f"127.0.0.1:{ports.free_port()}", tls, pair=Pair.GRPCIO) as channel:
        call = start_call(channel, "unary_unary")
    with pytest.raises(asyncio.CancelledError):
        await call
