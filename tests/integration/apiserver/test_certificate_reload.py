"""Certificates that are replaced on disk are used without a restart, on both transports."""

import asyncio
import socket
import ssl
import time
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.transports import Pair
from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.linux.files import replace_file
from tests.support.waiting import eventually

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
    peer_certificate = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.transport.abort()
    return peer_certificate


@pytest.mark.parametrize("pair", list(Pair))
async def test_both_sides_reload_certificates_and_streams_survive(
    pair: Pair, tmp_path: Path
) -> None:
    server_files = certificate(tmp_path, "server")
    client_files = certificate(tmp_path, "client")
    server = RpcServer("127.0.0.1:0", server_files, pair=pair)
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(client_certificate)}
    server.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", handlers)])
    port = await server.start()
    try:
        async with dial(f"127.0.0.1:{port}", client_files, pair=pair) as channel:
            get_peer_certificate = channel.unary_unary("/t/Who")
            watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
            assert (await watch.read()).status == health_pb2.HealthCheckResponse.SERVING
            assert await get_peer_certificate(b"") == der(client_files)

            first = der(server_files)
            server_files.key.write_bytes(client_files.key.read_bytes())  # a half-finished rotation
            assert await server_certificate(port, client_files) == first

            for name in ("server", "client"):
                certificate(tmp_path, name, "renewed")
            assert await server_certificate(port, client_files) == der(server_files) != first
            await eventually(lambda: get_peer_certificate(b""), der(client_files))
            server.set_serving(False)
            assert (await watch.read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
    finally:
        await server.drain(0)


async def test_a_stream_ends_when_its_client_certificate_is_replaced_twice(tmp_path: Path) -> None:
    server_files = certificate(tmp_path, "server")
    client_files = certificate(tmp_path, "client")
    server = RpcServer("127.0.0.1:0", server_files, pair=Pair.H2)
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(client_certificate)}
    server.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", handlers)])
    port = await server.start()
    try:
        async with dial(f"127.0.0.1:{port}", client_files, pair=Pair.H2) as channel:
            watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
            await watch.read()
            async with asyncio.timeout(WAIT_S):
                for host in ("first", "second"):
                    certificate(tmp_path, "client", host)
                    await eventually(lambda: channel.unary_unary("/t/Who")(b""), der(client_files))
                with pytest.raises(grpc.aio.AioRpcError) as raised:
                    await watch.read()
            assert raised.value.code() == grpc.StatusCode.UNAVAILABLE
    finally:
        await server.drain(0)


async def is_rejected(channel: grpc.aio.Channel) -> bool:
    try:
        await channel.unary_unary("/t/Who")(b"")
    except grpc.aio.AioRpcError as error:
        return error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNAUTHENTICATED)
    return False


def resume_session(port: int, context: ssl.SSLContext, session: ssl.SSLSession | None):
    """Return whether a session was resumed, and the new one. Raises OSError if refused."""
    with (
        socket.create_connection(("127.0.0.1", port), WAIT_S) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname="127.0.0.1", session=session) as secure,
    ):
        secure.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        if not secure.recv(1):
            raise ConnectionResetError
        return secure.session_reused, secure.session


@pytest.mark.parametrize("pair", list(Pair))
async def test_removed_ca_is_rejected_on_open_connections_and_resumption(
    pair: Pair, tmp_path: Path
) -> None:
    old_ca = make_ca(tmp_path / "old")
    new_ca = make_ca(tmp_path / "new", name="new")
    old_pem = old_ca.file.read_bytes()
    new_pem = new_ca.file.read_bytes()
    bundle = tmp_path / "bundle.crt"
    client_bundle = tmp_path / "known.crt"
    for file in (bundle, client_bundle):
        replace_file(file, old_pem)
    server_files = replace(certificate(tmp_path / "new", "server"), ca=bundle)
    old = replace(certificate(tmp_path / "old", "client"), ca=client_bundle)
    new = certificate(tmp_path / "new", "client")
    server = RpcServer("127.0.0.1:0", server_files, pair=pair)
    handlers = {"Who": grpc.unary_unary_rpc_method_handler(client_certificate)}
    server.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", handlers)])
    port = await server.start()
    target = f"127.0.0.1:{port}"
    request = health_pb2.HealthCheckRequest()
    try:
        async with (
            asyncio.timeout(WAIT_S),
            dial(target, old, pair=pair) as old_channel,
            dial(target, new, pair=pair) as new_channel,
        ):
            assert await is_rejected(old_channel), "the client does not trust the server yet"
            assert await is_rejected(new_channel), "the server does not trust the client yet"
            for file in (bundle, client_bundle):
                replace_file(file, old_pem + new_pem)
            watches = [
                health_pb2_grpc.HealthStub(each).Watch(request, wait_for_ready=True)
                for each in (old_channel, new_channel)
            ]
            for watch in watches:
                await watch.read()
            context = client_ssl_context(old)
            context.set_alpn_protocols(["h2"])
            _, session = await asyncio.to_thread(resume_session, port, context, None)
            was_resumed, session = await asyncio.to_thread(resume_session, port, context, session)
            assert was_resumed

            replace_file(bundle, b"damaged")
            assert (await asyncio.to_thread(resume_session, port, context, session))[0]
            replace_file(bundle, new_pem)
            with pytest.raises(OSError):  # noqa: PT011
                await asyncio.to_thread(resume_session, port, context, session)
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await watches[0].read()
            assert raised.value.code() == grpc.StatusCode.UNAVAILABLE
            assert await is_rejected(old_channel)
            assert await new_channel.unary_unary("/t/Who")(b"") == der(new)
            server.set_serving(False)
            assert (await watches[1].read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
    finally:
        await server.drain(0)


@pytest.mark.parametrize("pair", list(Pair))
async def test_a_call_waits_for_a_slow_handshake(pair: Pair, tmp_path: Path) -> None:
    """Each new certificate needs a handshake, which is slow with a busy or distant server."""
    server_files = certificate(tmp_path, "server")
    client_files = certificate(tmp_path, "client")
    server = RpcServer("127.0.0.1:0", server_files, pair=Pair.H2)
    port = await server.start()
    try:
        async with dial(f"127.0.0.1:{port}", client_files, pair=pair) as channel:
            call = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest())
            await asyncio.sleep(0)
            time.sleep(0.3)
            assert (await call).status == health_pb2.HealthCheckResponse.SERVING
    finally:
        await server.drain(0)
