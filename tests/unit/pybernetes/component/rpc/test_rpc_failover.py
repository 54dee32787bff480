"""Channels to several servers, on both transports."""

import socket

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.connections import fail_over
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.transports import Pair
from pybernetes.rpc.objects import v1_pb2, v1_pb2_grpc
from pybernetes.transport import targets
from pybernetes.transport.limits import CLIENT_LIMITS, FAILOVER_LIMITS


class Named(v1_pb2_grpc.ObjectsServicer):
    def __init__(self, name):
        self.name = name.encode()

    async def Get(self, request, context):
        return v1_pb2.ObjectReply(object=self.name)


async def serve(host, tls=None):
    server = RpcServer(f"{host}:0", tls, pair=Pair.H2)
    v1_pb2_grpc.add_ObjectsServicer_to_server(Named(host), server.server)
    return server, f"{host}:{await server.start()}"


async def responder(channel):
    stub = v1_pb2_grpc.ObjectsStub(channel)
    try:
        reply = await stub.Get(v1_pb2.GetRequest(), timeout=30, wait_for_ready=True)
    # the request was sent before the client noticed the closed connection
    except grpc.aio.AioRpcError:
        reply = await stub.Get(v1_pb2.GetRequest(), timeout=30, wait_for_ready=True)
    return reply.object.decode()


@pytest.mark.core
@pytest.mark.parametrize("pair", Pair)
async def test_target_file_is_reread_on_reconnect_with_per_server_tls_names(tmp_path, pair):
    ca = make_ca(tmp_path)
    hosts = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
    servers = [await serve(each, issue(ca, f"s{each}", (), (each,), tmp_path)) for each in hosts]
    (first, one), (second, two), (third, three) = servers
    file = tmp_path / "api-servers"
    file.write_text(f"{one}\n")
    async with dial(f"file:{file}", issue(ca, "client", (), (), tmp_path), pair=pair) as channel:
        assert await responder(channel) == hosts[0]
        file.write_text(f"{one}\n{two}\n{three}\n")
        await first.drain(0)
        first_responder = await responder(channel)
        assert first_responder in hosts[1:]
        file.write_text("127.0.0.1\n")
        await (second if first_responder == hosts[1] else third).drain(0)
        assert {first_responder, await responder(channel)} == set(hosts[1:])
    await second.drain(0)
    await third.drain(0)


@pytest.mark.parametrize("pair", Pair)
async def test_unresponsive_server_is_skipped_and_only_live_server_is_kept(pair):
    server, address = await serve("127.0.0.2")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        target = f"127.0.0.1:{silent.getsockname()[1]},{address}"
        async with dial(target, None, pair=pair) as channel:
            assert await responder(channel) == "127.0.0.2"
            fail_over(channel)
            assert await responder(channel) == "127.0.0.2"
    await server.drain(0)


async def test_missing_target_file_is_reported_and_used_once_created(tmp_path):
    file = tmp_path / "api-servers"
    server, address = await serve("127.0.0.1")
    async with dial(f"file:{file}", None, pair=Pair.H2) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match="api-servers: No such file"):
            await v1_pb2_grpc.ObjectsStub(channel).Get(v1_pb2.GetRequest(), timeout=30)
        file.write_text(address)
        assert await responder(channel) == "127.0.0.1"
    await server.drain(0)


def test_failed_servers_are_tried_last_in_order_of_failure():
    servers = targets.Targets("a:1,b:1,c:1")
    servers.record_failure("b:1")
    servers.record_failure("a:1")
    assert servers.in_order() == ["c:1", "b:1", "a:1"]


@pytest.mark.parametrize("target", ["", "file:", "a", "a:1,", "a:0", "a:65536", ":1", "a:1, b:1"])
def test_malformed_target_is_rejected(target):
    with pytest.raises(ValueError, match=r"host:port|path is missing"):
        targets.check(target)


async def test_an_invalid_host_name_is_skipped(tmp_path):
    ca = make_ca(tmp_path)
    server, address = await serve("127.0.0.1", issue(ca, "s", (), ("127.0.0.1",), tmp_path))
    bundle = tmp_path / "commented.crt"
    bundle.write_bytes("# Z\xfcrich\n".encode("latin-1") + (tmp_path / "ca.crt").read_bytes())
    async with dial("a..b:6444", bundle, pair=Pair.H2) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match=r"a\.\.b:6444: "):
            await v1_pb2_grpc.ObjectsStub(channel).Get(v1_pb2.GetRequest(), timeout=30)
    client = issue(ca, "client", (), (), tmp_path)
    async with dial(f"a..b:6444,{address}", client, pair=Pair.H2) as channel:
        assert await responder(channel) == "127.0.0.1"
    await server.drain(0)


async def test_failover_limits_apply_when_a_second_target_is_added(tmp_path):
    file = tmp_path / "api-servers"
    server, address = await serve("127.0.0.1")
    file.write_text(address)
    async with dial(f"file:{file}", None, pair=Pair.H2) as channel:
        await responder(channel)
        connection = channel.connector.connection
        assert connection.limits == CLIENT_LIMITS
        file.write_text(f"{address}\n127.0.0.1:1")
        connection.restart_keepalive()
        assert connection.limits == FAILOVER_LIMITS
    await server.drain(0)
