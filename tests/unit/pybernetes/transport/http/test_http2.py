import asyncio
from typing import Any

import pytest

from pybernetes.formats.http1 import HttpError

INTERNAL_ERROR = 2
CANCEL = 8


async def test_http2_request_has_the_same_fields_as_http1(serve: Any) -> None:
    received: list[Any] = []

    async def handle(request: Any, reply: Any) -> None:
        received.append((request.method, request.path, request.query, request.version))
        received.append((request.header("Host"), request.header("X"), request.header("cookie")))
        await reply.respond(201, (("Content-Type", "text/plain"),), await request.read())

    async with serve(handle) as server:
        peer = await server.connect_http2()
        extra_headers = ((b"x", b"y"), (b"cookie", b"a"), (b"cookie", b"b"))
        stream = peer.request("/a%20b?c=d", "POST", b"body", *extra_headers)
        assert await peer.response(stream) == (201, b"body")
        assert peer.heads[stream] == {
            b":status": b"201",
            b"date": b"Thu, 01 Jan 2026 00:00:00 GMT",
            b"content-type": b"text/plain",
            b"content-length": b"4",
        }
    assert received == [("POST", "/a b", [("c", "d")], "2"), ("here", "y", "a; b")]


async def test_slow_request_does_not_block_other_streams(serve: Any, echo: Any) -> None:
    release = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/slow":
            await release.wait()
        await echo(request, reply)

    async with serve(handle) as server:
        peer = await server.connect_http2()
        slow = peer.request("/slow")
        for _ in range(50):
            assert (await peer.response(peer.request("/fast")))[1] == b"GET /fast "
        release.set()
        assert (await peer.response(slow))[1] == b"GET /slow "


async def test_head_and_bodiless_responses_have_no_body(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/none":
            await reply.respond(304, ())
        elif request.path == "/pieces":
            reply.start(200, ())
            await reply.write(b"dropped")
            reply.end()
        else:
            await reply.respond(200, (), b"dropped")

    async with serve(handle) as server:
        peer = await server.connect_http2()
        stream = peer.request("/", "HEAD")
        assert await peer.response(stream) == (200, b"")
        assert peer.heads[stream][b"content-length"] == b"7"
        assert await peer.response(peer.request("/pieces", "HEAD")) == (200, b"")
        assert await peer.response(peer.request("/none")) == (304, b"")


async def test_handler_error_is_a_response_or_resets_a_started_one(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/teapot":
            raise HttpError(418, "I am one")
        if request.path == "/half":
            reply.start(200, ())
            await reply.write(b"half")
        if request.path != "/silent":
            raise LookupError("secret")

    async with serve(handle) as server:
        peer = await server.connect_http2()
        assert await peer.response(peer.request("/teapot")) == (418, b"I am one\n")
        assert await peer.response(peer.request("/loud")) == (500, b"internal error\n")
        assert await peer.response(peer.request("/silent")) == (500, b"internal error\n")
        half = peer.request("/half")
        await peer.receive_until(lambda: half in peer.ended)
        assert peer.ended[half] == INTERNAL_ERROR


async def test_body_over_the_limit_gets_413(serve: Any, echo: Any) -> None:
    async with serve(echo, body_bytes_max=100_000) as server:
        peer = await server.connect_http2()
        length = (b"content-length", b"100001")
        assert (await peer.response(peer.request("/", "POST", bytes(100_001), length)))[0] == 413
        assert (await peer.response(peer.request("/", "POST", bytes(100_001))))[0] == 413
        status, body = await peer.response(peer.request("/", "POST", bytes(100_000)))
        assert (status, len(body)) == (200, 100_000 + len("POST / "))


async def test_unread_body_is_limited_to_its_stream_window(serve: Any) -> None:
    release = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/other":
            await reply.respond(204, ())
            return
        await release.wait()
        await reply.respond(200, (), b"%d" % len(await request.read()))

    size = 1 << 20
    async with serve(handle) as server:
        peer = await server.connect_http2()
        stream = peer.request("/", "POST", bytes(size))
        for _ in range(5):
            assert (await peer.response(peer.request("/other")))[0] == 204
        assert peer.engine.queued_body_size(stream) >= size // 2
        release.set()
        assert await peer.response(stream) == (200, b"%d" % size)


@pytest.mark.sampled
async def test_slow_reader_blocks_only_its_own_stream(serve: Any) -> None:
    written = 0

    async def handle(request: Any, reply: Any) -> None:
        nonlocal written
        if request.path == "/other":
            await reply.respond(204, ())
            return
        reply.start(200, ())
        for _ in range(100):
            await reply.write(bytes(100_000))
            written += 100_000
        reply.end()

    async with serve(handle) as server:
        peer = await server.connect_http2()
        peer.auto_acknowledges = False
        stream = peer.request("/")
        for _ in range(20):
            assert (await peer.response(peer.request("/other")))[0] == 204
        assert 0 < written < 2_000_000
        peer.auto_acknowledges = True
        peer.engine.acknowledge_received_data(len(peer.bodies[stream]), stream)
        peer.flush()
        assert await peer.response(stream) == (200, bytes(10_000_000))


@pytest.mark.core
async def test_large_response_arrives_intact(serve: Any) -> None:
    body = bytes(range(256)) * (20 << 12)

    async def handle(request: Any, reply: Any) -> None:
        await reply.respond(200, (), body)

    async with serve(handle) as server:
        peer = await server.connect_http2()
        assert await peer.response(peer.request("/")) == (200, body)


async def test_handler_is_cancelled_when_its_stream_is_reset(serve: Any) -> None:
    started = asyncio.Event()
    cancelled = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise

    async with serve(handle) as server, asyncio.timeout(5):
        peer = await server.connect_http2()
        stream = peer.request("/")
        await started.wait()
        peer.engine.reset_stream(stream, CANCEL)
        peer.flush()
        await cancelled.wait()


async def test_stalled_reader_is_reset_after_the_stall_timeout(serve: Any) -> None:
    ended = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        try:
            await reply.respond(200, (), bytes(10_000_000))
        finally:
            ended.set()

    async with serve(handle, stall_s=0.2) as server, asyncio.timeout(5):
        peer = await server.connect_http2()
        peer.auto_acknowledges = False
        stream = peer.request("/")
        await peer.receive_until(lambda: stream in peer.ended)
        assert peer.ended[stream] == CANCEL
        await ended.wait()
