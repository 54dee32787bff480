"""Streaming a request body chunk by chunk."""

import asyncio
from typing import Any

import pytest

from pybernetes.formats.http1 import HttpError
from pybernetes.transport.http.request import Body


class Flow:
    """Counts the flow-control callbacks of a body."""

    def __init__(self) -> None:
        self.read_starts = self.consumed_bytes = 0

    def on_read_started(self, body: Any) -> None:
        self.read_starts += 1

    def on_read_stopped(self) -> None:
        pass

    def on_consumed(self, size: int) -> None:
        self.consumed_bytes += size


async def test_each_chunk_is_returned_as_it_arrives() -> None:
    flow = Flow()
    body = Body(flow, None)
    reading = asyncio.ensure_future(body.piece())
    await asyncio.sleep(0)
    assert (flow.read_starts, reading.done()) == (1, False)
    body.feed(b"one")
    assert await reading == b"one"
    body.feed(b"two")
    body.feed(b"three")
    body.end()
    assert await body.piece() == b"twothree"
    assert await body.piece() == b""
    assert flow.consumed_bytes == 11


async def test_truncated_body_raises_after_its_received_chunks() -> None:
    body = Body(Flow(), 10)
    body.feed(b"half")
    body.fail(HttpError(400, "cut short"))
    assert await body.piece() == b"half"
    with pytest.raises(HttpError, match="cut short"):
        await body.piece()


async def test_large_body_is_streamed_without_buffering(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        size = largest = 0
        while chunk := await request.body.piece():
            size += len(chunk)
            largest = max(largest, len(chunk))
            await asyncio.sleep(0)
        assert largest < 4 << 20
        await reply.respond(200, (), b"%d" % size)

    async with serve(handle) as server:
        peer = await server.connect()
        size = 20 << 20
        peer.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % size)
        for _ in range(20):
            peer.send(b"x" * (1 << 20))
            await peer.writer.drain()
        assert await peer.response() == (200, b"%d" % size)
