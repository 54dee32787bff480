"""The gRPC server and channel that every service shares, over a real socket."""

import json
import socket

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import STATUS_METADATA_KEY, RpcServer, peer_identity
from pybernetes.component.rpc.transports import VARIABLE, Pair, chosen_pair
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.errors import NotFound
from pybernetes.rpc.objects import v1_pb2, v1_pb2_grpc


class Objects(v1_pb2_grpc.ObjectsServicer):
    """A fake servicer that returns the client's identity, or raises."""

    async def Get(self, request, context):
        if request.ref.name == "me":
            identity = peer_identity(context)
            return v1_pb2.ObjectReply(object=json.dumps([identity.user, *identity.groups]).encode())
        if request.ref.name == "bug":
            raise KeyError("bug")
        raise NotFound('pods "x" not found')


PAIRS = [(server, client) for server in Pair for client in Pair]


@pytest.fixture(params=PAIRS, ids=lambda pairs: f"{pairs[1]} to {pairs[0]}")
def pairs(request: pytest.FixtureRequest) -> tuple[Pair, Pair]:
    """The gRPC implementations of the server and of the client."""
    return request.param


async def serve(tls: TlsFiles | None, pair: Pair) -> tuple[RpcServer, int]:
    server = RpcServer("127.0.0.1:0", tls, pair=pair)
    v1_pb2_grpc.add_ObjectsServicer_to_server(Objects(), server.server)
    server.add("pybernetes.objects.v1.Objects")
    return server, await server.start()


def get_request(name: str) -> v1_pb2.GetRequest:
    return v1_pb2.GetRequest(ref=v1_pb2.ResourceRef(name=name))


async def test_api_error_keeps_its_status_and_other_errors_become_internal(
    pairs: tuple[Pair, Pair],
) -> None:
    server, port = await serve(None, pairs[0])
    async with dial(f"127.0.0.1:{port}", None, pair=pairs[1]) as channel:
        stub = v1_pb2_grpc.ObjectsStub(channel)
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await stub.Get(get_request("x"), timeout=5)
        assert error.value.code() == grpc.StatusCode.NOT_FOUND
        trailing = dict(error.value.trailing_metadata())
        status = json.loads(trailing[STATUS_METADATA_KEY])
        assert (status["kind"], status["reason"], status["code"]) == ("Status", "NotFound", 404)
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await stub.Get(get_request("bug"), timeout=5)
        assert error.value.code() == grpc.StatusCode.INTERNAL
    await server.drain(0)


@pytest.mark.sampled
async def test_a_client_certificate_is_the_callers_identity(
    tmp_path, pairs: tuple[Pair, Pair]
) -> None:
    ca = make_ca(tmp_path)
    server_tls = issue(ca, "server", (), ("127.0.0.1",), tmp_path)
    client_tls = issue(ca, "system:node:n1", ("system:nodes",), (), tmp_path)
    server, port = await serve(server_tls, pairs[0])
    async with dial(f"127.0.0.1:{port}", client_tls, pair=pairs[1]) as channel:
        reply = await v1_pb2_grpc.ObjectsStub(channel).Get(get_request("me"), timeout=5)
    assert json.loads(reply.object) == ["system:node:n1", "system:nodes"]
    async with dial(f"127.0.0.1:{port}", None, pair=pairs[1]) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await v1_pb2_grpc.ObjectsStub(channel).Get(get_request("me"), timeout=5)
        assert error.value.code() == grpc.StatusCode.UNAVAILABLE
    await server.drain(0)


@pytest.mark.sampled
async def test_server_certificate_is_verified_against_server_name(
    tmp_path, pairs: tuple[Pair, Pair]
) -> None:
    ca = make_ca(tmp_path)
    server_tls = issue(ca, "server", (), ("store.example",), tmp_path)
    client_tls = issue(ca, "client", (), (), tmp_path)
    server, port = await serve(server_tls, pairs[0])
    target = f"127.0.0.1:{port}"
    async with dial(target, client_tls, server_name="store.example", pair=pairs[1]) as channel:
        reply = await v1_pb2_grpc.ObjectsStub(channel).Get(get_request("me"), timeout=5)
    assert json.loads(reply.object) == ["client"]
    async with dial(target, client_tls, server_name="other.example", pair=pairs[1]) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await v1_pb2_grpc.ObjectsStub(channel).Get(get_request("me"), timeout=5)
        assert error.value.code() == grpc.StatusCode.UNAVAILABLE
    await server.drain(0)


async def test_reflection_lists_the_services(pairs: tuple[Pair, Pair]) -> None:
    server, port = await serve(None, pairs[0])
    async with dial(f"127.0.0.1:{port}", None, pair=pairs[1]) as channel:
        stub = reflection_pb2_grpc.ServerReflectionStub(channel)
        request = reflection_pb2.ServerReflectionRequest(list_services="")
        responses = [each async for each in stub.ServerReflectionInfo(iter([request]))]
    assert {service.name for service in responses[0].list_services_response.service} == {
        "pybernetes.objects.v1.Objects",
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
    }
    await server.drain(0)


async def test_health_watch_reports_status_changes(pairs: tuple[Pair, Pair]) -> None:
    server, port = await serve(None, pairs[0])
    async with dial(f"127.0.0.1:{port},127.0.0.1:1", None, pair=pairs[1]) as channel:
        stub = health_pb2_grpc.HealthStub(channel)
        watch = stub.Watch(health_pb2.HealthCheckRequest(), timeout=5)
        first = await watch.read()
        assert first.status == health_pb2.HealthCheckResponse.SERVING
        server.health.set(serving=False)
        second = await watch.read()
        assert second.status == health_pb2.HealthCheckResponse.NOT_SERVING
        watch.cancel()
    await server.drain(0)


async def test_port_in_use_is_named_in_the_error() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(OSError, match=f"cannot listen on {address}: Address already in use"):
            await RpcServer(address, None).start()


def test_environment_selects_the_grpc_implementation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(VARIABLE, raising=False)
    assert chosen_pair() is Pair.H2
    monkeypatch.setenv(VARIABLE, "grpcio")
    assert chosen_pair() is Pair.GRPCIO
    monkeypatch.setenv(VARIABLE, "smoke")
    with pytest.raises(ValueError, match="supported values: h2, grpcio"):
        chosen_pair()
