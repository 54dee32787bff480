"""Unauthenticated connections time out, and are closed to make room for new ones."""

import asyncio
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import TlsFiles, client_ssl_context, server_ssl_context
from pybernetes.transport import Server
from pybernetes.transport.limits import Limits

WAIT_S = 20.0


@pytest.fixture
def files(tmp_path: Path) -> TlsFiles:
    return issue(make_ca(tmp_path), "own", (), ("127.0.0.1",), tmp_path)


def get(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode()


async def handle(request: Any, reply: Any) -> None:
    if request.path == "/login":
        request.peer.authenticated()
    await reply.respond(200, (), b"ok")


async def connect(served: Any, context: ssl.SSLContext | None, *, is_http2: bool = False) -> Any:
    if context is not None:
        context.set_alpn_protocols(["h2" if is_http2 else "http/1.1"])
    streams = await asyncio.open_connection("127.0.0.1", served.front.port, ssl=context)
    return served.peer(*streams, is_http2=is_http2)


async def until_closed(reader: asyncio.StreamReader) -> None:
    async with asyncio.timeout(WAIT_S):
        with suppress(ConnectionError):
            await reader.read()


@pytest.mark.sampled
@pytest.mark.parametrize("stage", ["tcp", "http1", "http2"])
async def test_oldest_unauthenticated_connection_is_closed_at_the_limit(
    serve: Any, files: TlsFiles, stage: str
) -> None:
    anonymous_context = ssl.create_default_context(cafile=files.ca)
    limits = {"anonymous_max": 3, "handshake_s": 600, "anonymous_idle_s": 600}
    async with serve(handle, context=server_ssl_context(files), **limits) as server:
        by_certificate = await connect(server, client_ssl_context(files))
        by_token = await connect(server, anonymous_context)
        by_token.send(get("/login"))
        await by_token.response()
        by_token_2 = await connect(server, anonymous_context, is_http2=True)
        await by_token_2.response(by_token_2.request("/login"))

        context = None if stage == "tcp" else anonymous_context
        idle = [await connect(server, context, is_http2=stage == "http2") for _ in range(6)]
        for peer in idle[:3]:
            await until_closed(peer.reader)
        for peer in (by_certificate, by_token, await connect(server, anonymous_context)):
            peer.send(get("/"))
            assert await peer.response() == (200, b"ok")
        assert await by_token_2.response(by_token_2.request("/")) == (200, b"ok")


async def test_an_idle_connection_is_closed_unless_it_has_authenticated(serve: Any) -> None:
    async with serve(handle, anonymous_idle_s=0.5) as server:
        authenticated = await server.connect()
        anonymous = await server.connect()
        for peer, path in ((authenticated, "/login"), (anonymous, "/")):
            peer.send(get(path))
            await peer.response()
        await until_closed(anonymous.reader)
        authenticated.send(get("/"))
        assert await authenticated.response() == (200, b"ok")


@pytest.mark.sampled
async def test_http2_connection_with_pings_but_no_requests_is_closed(serve: Any) -> None:
    server = Server(limits=Limits(keepalive_s=0.05, handshake_timeout_s=1, anonymous_idle_s=0.1))
    port = await server.listen("127.0.0.1:0")
    await server.start()
    async with serve(handle) as served:
        peer = served.peer(*await asyncio.open_connection("127.0.0.1", port), is_http2=True)
        peer.flush()
        await peer.receive_until(lambda: peer.is_going_away)
    await server.stop(0)


async def test_a_handshake_that_never_finishes_times_out(serve: Any, files: TlsFiles) -> None:
    async with serve(handle, context=server_ssl_context(files), handshake_s=0.1) as server:
        peer = await connect(server, None)
        await until_closed(peer.reader)
        assert server.front.connections_open == 0
