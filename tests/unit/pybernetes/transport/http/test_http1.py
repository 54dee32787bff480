import asyncio
import gc
import weakref
from typing import Any

import pytest

from tests.support.waiting import eventually

GET = b"GET /%b HTTP/1.1\r\nHost: a\r\n\r\n"
CLOSE = b"GET /%b HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


async def test_response_has_the_expected_wire_format(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        assert await server.request(CLOSE % b"a%20b?c=d") == (
            b"HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\n"
            b"Content-Type: text/plain\r\nContent-Length: 9\r\nConnection: close\r\n\r\nGET /a b "
        )


async def test_connection_is_kept_alive_between_requests(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        peer = await server.connect()
        for number in range(3):
            peer.send(GET % b"%d" % number)
            assert await peer.response() == (200, b"GET /%d " % number)


async def test_pipelined_responses_are_in_request_order(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/slow":
            await asyncio.sleep(0.02)
        await reply.respond(200, (), request.path.encode())

    async with serve(handle) as server:
        peer = await server.connect()
        paths = [b"slow", b"1", b"slow", b"2"]
        peer.send(b"".join(GET % path for path in paths))
        assert [(await peer.response())[1] for _ in paths] == [b"/" + path for path in paths]


@pytest.mark.core
async def test_long_pipeline_is_served_with_backpressure(serve: Any, echo: Any) -> None:
    async with serve(echo, pipelined=2, pipelined_max=50) as server:
        peer = await server.connect()
        for number in range(500):
            peer.send(GET % b"%d" % number)
            if number >= 40:  # stay below pipelined_max, however slow the server is
                assert await peer.response() == (200, b"GET /%d " % (number - 40))
        for number in range(460, 500):
            assert await peer.response() == (200, b"GET /%d " % number)


async def test_pipeline_over_the_limit_gets_429_and_is_closed(serve: Any, echo: Any) -> None:
    async with serve(echo, pipelined_max=8, linger_s=0.05) as server:
        peer = await server.connect()
        peer.send(b"".join(GET % b"%d" % number for number in range(20)))
        for number in range(8):
            assert await peer.response() == (200, b"GET /%d " % number)
        assert (await peer.read_to_eof()).startswith(b"HTTP/1.1 429 ")


async def test_a_body_of_known_length_is_read(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        peer = await server.connect()
        peer.send(b"POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\n01234")
        await asyncio.sleep(0.01)
        peer.send(b"56789" + GET % b"next")
        assert await peer.response() == (200, b"POST /x 0123456789")
        assert await peer.response() == (200, b"GET /next ")


async def test_a_chunked_body_is_read_and_its_trailers_are_dropped(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        peer = await server.connect()
        peer.send(b"POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: Chunked\r\n\r\n")
        for chunk in (b"3;x=y\r\nabc\r\n", b"2\r\nd", b"e\r\n", b"0\r\nSum: 1\r\n", b"\r\n"):
            peer.send(chunk)
            await asyncio.sleep(0.005)
        assert await peer.response() == (200, b"POST /x abcde")
        peer.send(GET % b"next")
        assert await peer.response() == (200, b"GET /next ")


async def test_expect_100_continue_is_sent_when_the_handler_reads_the_body(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/refused":
            await reply.respond(401, (), b"no")
        else:
            await reply.respond(200, (), await request.read())

    head = b"PUT /%b HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n"
    async with serve(handle) as server:
        peer = await server.connect()
        peer.send(head % b"wanted")
        assert await peer.head() == b"HTTP/1.1 100 Continue\r\n\r\n"
        peer.send(b"ok")
        assert await peer.response() == (200, b"ok")
        peer.send(head % b"refused")
        rejection = await peer.head()
        assert rejection.startswith(b"HTTP/1.1 401 ")
        assert b"Connection: close\r\n" in rejection


async def test_unsupported_expectation_gets_417(serve: Any, echo: Any) -> None:
    head = b"PUT / HTTP/1.1\r\nHost: a\r\nExpect: magic\r\nContent-Length: 2\r\n\r\n"
    async with serve(echo, linger_s=0.05) as server:
        assert (await server.request(head)).startswith(b"HTTP/1.1 417 ")


async def test_head_gets_the_length_but_no_body(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        peer = await server.connect()
        peer.send(b"HEAD /x HTTP/1.1\r\nHost: a\r\n\r\n" + GET % b"y")
        assert b"Content-Length: 8\r\n" in await peer.head()
        assert await peer.response() == (200, b"GET /y ")


async def test_http_1_0_closes_after_the_response_unless_keep_alive(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        assert (await server.request(b"GET /x HTTP/1.0\r\n\r\n")).endswith(b"\r\n\r\nGET /x ")
        peer = await server.connect()
        for _ in range(2):
            peer.send(b"GET /x HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
            assert b"Connection: keep-alive\r\n" in await peer.head()
            await peer.reader.readexactly(7)


async def _stream(request: Any, reply: Any) -> None:
    reply.start(200, ())
    for chunk in (b"one", b"", b"x" * 100_000, b"two"):
        await reply.write(chunk)
    reply.end()


async def test_streamed_response_is_chunked(serve: Any) -> None:
    async with serve(_stream) as server:
        peer = await server.connect()
        peer.send(GET % b"" + b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n" + CLOSE % b"")
        framed = b"3\r\none\r\n186a0\r\n" + b"x" * 100_000 + b"\r\n3\r\ntwo\r\n0\r\n\r\n"
        assert b"Transfer-Encoding: chunked\r\n" in await peer.head()
        assert await peer.reader.readexactly(len(framed)) == framed
        assert b"Transfer-Encoding: chunked\r\n" in await peer.head()
        assert (await peer.read_to_eof()).endswith(b"Connection: close\r\n\r\n" + framed)


async def test_streamed_http_1_0_response_is_close_delimited(serve: Any) -> None:
    async with serve(_stream) as server:
        response = await server.request(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        head, _, body = response.partition(b"\r\n\r\n")
        assert b"chunked" not in head
        assert b"Connection: close" in head
        assert body == b"one" + b"x" * 100_000 + b"two"


@pytest.mark.parametrize("status", [204, 304])
async def test_bodiless_statuses_have_no_content_length(serve: Any, status: int) -> None:
    async def handle(request: Any, reply: Any) -> None:
        await reply.respond(status, ())

    async with serve(handle) as server:
        assert b"content-length" not in (await server.request(CLOSE % b"")).lower()


async def test_handler_error_or_missing_response_is_a_500(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        if request.path == "/silent":
            return
        raise LookupError("secret")

    async with serve(handle) as server:
        peer = await server.connect()
        for path in (b"silent", b"loud"):
            peer.send(GET % path)
            assert await peer.response() == (500, b"internal error\n")


async def test_interrupted_response_has_no_final_chunk(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        reply.start(200, ())
        await reply.write(b"half")
        if request.path == "/loud":
            raise LookupError("secret")

    async with serve(handle) as server:
        for path in (b"loud", b"silent"):
            peer = await server.connect()
            peer.send(GET % path)
            await peer.head()
            try:
                rest = await peer.read_to_eof()
            except ConnectionError:
                rest = b""
            assert not rest.endswith(b"0\r\n\r\n")


async def test_header_injection_is_rejected(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        await reply.respond(200, (("X", "a\r\nSet-Cookie: b"),))

    async with serve(handle) as server:
        assert b"Set-Cookie" not in await server.request(CLOSE % b"")


async def test_handler_is_cancelled_when_the_client_disconnects(serve: Any) -> None:
    started = asyncio.Event()
    cancelled = asyncio.Event()

    async def handle(request: Any, reply: Any) -> None:
        try:
            started.set()
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise

    async with serve(handle) as server, asyncio.timeout(5):
        peer = await server.connect()
        peer.send(GET % b"")
        await started.wait()
        await peer.close()
        await cancelled.wait()


async def test_closed_connection_is_freed_without_a_garbage_collection(serve: Any) -> None:
    connections = weakref.WeakSet()

    async def handle(request: Any, reply: Any) -> None:
        connections.add(reply._connection)
        await reply.respond(200, (), await request.read())

    gc.disable()
    try:
        async with serve(handle) as server:
            peer = await server.connect()
            peer.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi")
            assert (await peer.response(), len(connections)) == ((200, b"hi"), 1)
            await peer.close()
            await eventually(lambda: len(connections), 0)
    finally:
        gc.enable()
