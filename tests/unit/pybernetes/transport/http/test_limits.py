import asyncio
import socket
from contextlib import suppress
from typing import Any

import pytest

from pybernetes.formats.http1 import HttpError

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\n"


async def test_content_length_over_the_limit_gets_413_without_reading(
    serve: Any, echo: Any
) -> None:
    async with serve(echo, body_bytes_max=10, linger_s=0.1) as server:
        response = await server.request(POST + b"Content-Length: 11\r\n\r\n")
        assert response.startswith(b"HTTP/1.1 413 ")
        assert b"Connection: close\r\n" in response
        assert response.endswith(b"request body too large: limit is 10\n")


async def test_chunked_body_gets_413_as_soon_as_it_exceeds_the_limit(serve: Any, echo: Any) -> None:
    async with serve(echo, body_bytes_max=10, linger_s=0.1) as server:
        chunks = b"6\r\n123456\r\n" * 2
        response = await server.request(POST + b"Transfer-Encoding: chunked\r\n\r\n" + chunks)
        assert response.startswith(b"HTTP/1.1 413 ")


async def test_client_that_is_still_sending_receives_the_413(serve: Any, echo: Any) -> None:
    async with serve(echo, body_bytes_max=10) as server:
        peer = await server.connect()
        peer.send(POST + b"Content-Length: 20000000\r\n\r\n")
        async with asyncio.timeout(5):
            for _ in range(20):
                peer.send(b"x" * 1_000_000)
                await peer.writer.drain()
        assert (await peer.response())[0] == 413


async def test_handler_can_set_its_own_body_limit(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        try:
            await request.read(3)
        except HttpError as error:
            await reply.respond(error.status, (), b"mine")

    async with serve(handle) as server:
        peer = await server.connect()
        peer.send(POST + b"Content-Length: 4\r\n\r\nbody")
        assert await peer.response() == (413, b"mine")


@pytest.mark.core
async def test_unread_body_applies_backpressure(serve: Any) -> None:
    release = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        await release.wait()
        body = await request.read(64 << 20)
        await reply.respond(200, (), b"%d" % len(body))

    size = 32 << 20
    async with serve(handle) as server:
        peer = await server.connect()
        peer.send(POST + b"Content-Length: %d\r\n\r\n" % size)
        peer.send(bytes(size))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.3):
                await peer.writer.drain()
        release.set()
        assert await peer.response() == (200, b"%d" % size)


async def test_slow_headers_get_408(serve: Any, echo: Any) -> None:
    async with serve(echo, head_s=0.15) as server:
        peer = await server.connect()
        peer.send(GET)
        await peer.response()
        async with asyncio.timeout(5):
            for byte in b"GET / HTTP/1.1\r\nX: " + b"x" * 1_000:
                peer.send(bytes([byte]))
                await asyncio.sleep(0.01)
                if peer.reader.at_eof() or peer.reader._buffer:  # type: ignore[attr-defined]
                    break
        assert (await peer.response())[0] == 408


async def test_connection_without_a_request_is_closed(serve: Any, echo: Any) -> None:
    async with serve(echo, head_s=0.1) as server:
        peer = await server.connect()
        assert await peer.read_to_eof() == b""


async def test_idle_keep_alive_connection_is_closed(serve: Any, echo: Any) -> None:
    async with serve(echo, idle_s=0.1) as server:
        peer = await server.connect()
        peer.send(GET)
        await peer.response()
        assert await peer.read_to_eof() == b""


async def test_slow_body_gets_408(serve: Any, echo: Any) -> None:
    async with serve(echo, body_s=0.1, linger_s=0.1) as server:
        response = await server.request(POST + b"Content-Length: 5\r\n\r\n1")
        assert response.startswith(b"HTTP/1.1 408 ")


async def test_client_timeouts_do_not_apply_to_a_slow_handler(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        await asyncio.sleep(0.5)
        await reply.respond(200, (), b"late")

    async with serve(handle, head_s=0.1, body_s=0.1, idle_s=0.1, stall_s=0.1) as server:
        peer = await server.connect()
        peer.send(GET)
        assert await peer.response() == (200, b"late")


def _stalled_client(port: int) -> socket.socket:
    """Return a connection that has sent a request and never reads the response."""
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.connect(("127.0.0.1", port))
    client.sendall(GET)
    return client


async def test_stalled_client_is_disconnected_and_its_handler_ends(serve: Any) -> None:
    ended = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        try:
            reply.start(200, ())
            while True:
                await reply.write(bytes(1 << 20))
        finally:
            ended.set()

    async with serve(handle, stall_s=0.2) as server, asyncio.timeout(10):
        with _stalled_client(server.front.port):
            await ended.wait()


async def test_slow_client_blocks_only_its_own_handler(serve: Any) -> None:
    written = 0

    async def handle(request: Any, reply: Any) -> None:
        nonlocal written
        if request.method == "HEAD":
            await reply.respond(204, ())
            return
        reply.start(200, ())
        while True:
            await reply.write(bytes(100_000))
            written += 100_000

    async with serve(handle) as server, asyncio.timeout(10):
        with _stalled_client(server.front.port):
            before = -1
            while before != written:
                before = written
                response = await server.request(b"HEAD / HTTP/1.0\r\n\r\n")
                assert response.startswith(b"HTTP/1.1 204 ")
                await asyncio.sleep(0.05)
            assert written < 16 << 20


@pytest.mark.core
async def test_large_response_arrives_intact(serve: Any) -> None:
    body = bytes(range(256)) * (40 << 12)

    async def handle(request: Any, reply: Any) -> None:
        await reply.respond(200, (), body)

    async with serve(handle) as server:
        peer = await server.connect()
        for _ in range(2):
            peer.send(GET)
            assert await peer.response() == (200, body)


async def test_connections_over_the_limit_are_closed(serve: Any, echo: Any) -> None:
    async with serve(echo, connections_max=1) as server:
        peer = await server.connect()
        peer.send(GET)
        await peer.response()
        # the server may close the connection before the client reads
        with suppress(ConnectionError):
            assert await server.request(GET) == b""
        peer.send(GET)
        assert (await peer.response())[0] == 200
