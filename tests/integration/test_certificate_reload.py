"""Certificates that are replaced on disk are used without a restart, on both transports."""

import asyncio
import ssl
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.cluster.pki import issue, make_ca
from pybernetes.component.rpc_channel import dial
from pybernetes.component.rpc_pair import Pair
from pybernetes.component.rpc_server import RpcServer
from pybernetes.component.tls import TlsFiles, client_ssl_context

WAIT_S = 30.0


def certificate(directory: Path, name: str, *hosts: str) -> TlsFiles:
    return issue(make_ca(directory), name, (), ("127.0.0.1", *hosts), directory)


def der(files: TlsFiles) -> bytes:
    return ssl.PEM_cert_to_DER_cert(files.cert.read_text())


async def client_certificate(_: bytes, context) -> bytes:
    (pem,) = context.auth_context()["x509_pem_cert"]
    return ssl.PEM_cert_to_DER_cert(pem.decode())


async def server_certificate(port: int, files: TlsFiles) -> bytes:
    context = client_ssl_context(files)
    context.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    shown = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.transport.abort()
    return shown


@pytest.mark.parametrize("pair", list(Pair))
async def test_both_sides_use_new_certificates_and_a_stream_goes_on(
    pair: Pair, tmp_path: Path
) -> None:
    serving, calling = certificate(tmp_path, "server"), certificate(tmp_path, "client")
    server = RpcServer("127.0.0.1:0", serving, pair=pair)
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(client_certificate)}
    server.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", handlers)])
    port = await server.start()
    try:
        async with dial(f"127.0.0.1:{port}", calling, pair=pair) as channel:
            who = channel.unary_unary("/t/Who")
            watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
            assert (await watch.read()).status == health_pb2.HealthCheckResponse.SERVING
            assert await who(b"") == der(calling)

            first = der(serving)
            serving.key.write_bytes(calling.key.read_bytes())  # half of a replacement
            assert await server_certificate(port, calling) == first

            for name in ("server", "client"):
                certificate(tmp_path, name, "renewed")
            assert await server_certificate(port, calling) == der(serving) != first
            async with asyncio.timeout(WAIT_S):
                while await who(b"") != der(calling):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            server.set_serving(False)
            assert (await watch.read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
    finally:
        await server.drain(0)


async def test_a_stream_ends_when_its_client_certificate_is_replaced_twice(tmp_path: Path) -> None:
    serving, calling = certificate(tmp_path, "server"), certificate(tmp_path, "client")
    server = RpcServer("127.0.0.1:0", serving, pair=Pair.H2)
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(client_certificate)}
    server.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", handlers)])
    port = await server.start()
    try:
        async with dial(f"127.0.0.1:{port}", calling, pair=Pair.H2) as channel:
            watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
            await watch.read()
            async with asyncio.timeout(WAIT_S):
                for host in ("first", "second"):
                    certificate(tmp_path, "client", host)
                    while await channel.unary_unary("/t/Who")(b"") != der(calling):  # noqa: ASYNC110
                        await asyncio.sleep(0.05)
                with pytest.raises(grpc.aio.AioRpcError) as raised:
                    await watch.read()
            assert raised.value.code() == grpc.StatusCode.UNAVAILABLE
    finally:
        await server.drain(0)
