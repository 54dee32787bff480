"""On a port with an `own_client_name`, grpcio serves that client, and h2 serves everybody else."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.transports import VARIABLE, Pair
from pybernetes.transport.context import Context

WAIT_S = 30


@asynccontextmanager
async def serving(tls, entered=None, released=None):
    async def who(request, context):
        if request == b"block":
            entered.set()
            await released.wait()
        return b"h2" if isinstance(context, Context) else b"grpcio"

    rpc = RpcServer("127.0.0.1:0", tls, own_client_name="ours")
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(who)}
    rpc.server.add_registered_method_handlers("Test", handlers)
    address = f"127.0.0.1:{await rpc.start()}"
    try:
        yield rpc, address
    finally:
        await rpc.drain(0)


async def server_of(address, tls, pair, request=b""):
    async with dial(address, tls, pair=pair) as channel:
        return (await channel.unary_unary("/Test/Who")(request, timeout=WAIT_S)).decode()


@pytest.mark.parametrize("client_pair", Pair)
@pytest.mark.parametrize("transport", Pair)
async def test_certificate_selects_the_server(tmp_path, monkeypatch, transport, client_pair):
    monkeypatch.setenv(VARIABLE, transport)
    ca = make_ca(tmp_path)
    ours = issue(ca, "ours", (), ("127.0.0.1",), tmp_path)
    other = issue(ca, "other", (), (), tmp_path)
    async with serving(ours) as (_, address):
        assert await server_of(address, ours, client_pair) == transport
        assert await server_of(address, other, client_pair) == "h2"
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await server_of(address, ours.ca, client_pair)
    assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_every_client_is_a_third_party_without_tls(monkeypatch):
    monkeypatch.setenv(VARIABLE, Pair.GRPCIO)
    async with serving(None) as (_, address):
        assert await server_of(address, None, Pair.GRPCIO) == "h2"


async def test_drain_finishes_the_call_of_a_third_party(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, Pair.GRPCIO)
    tls = issue(make_ca(tmp_path), "other", (), ("127.0.0.1",), tmp_path)
    entered = asyncio.Event()
    released = asyncio.Event()
    async with serving(tls, entered, released) as (rpc, address), asyncio.TaskGroup() as tasks:
        call = tasks.create_task(server_of(address, tls, Pair.H2, b"block"))
        await entered.wait()
        tasks.create_task(rpc.drain(WAIT_S))
        await rpc.health.draining.wait()
        released.set()
    assert call.result() == "h2"
