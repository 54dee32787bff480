"""Streaming a request body chunk by chunk."""

import asyncio
from typing import Any

import pytest

from pybernetes.transport.http.request import Body, HttpError


class Flow:
    """Counts the flow-control callbacks of a body."""

    def __init__(self) -> None:
        self.wanted_times = self.taken_bytes = 0

    def wanted(self, body: Any) -> None:
        self.wanted_times += 1

    def on_read_stopped(self) -> None:
        pass

    def taken(self, size: int) -> None:
        self.taken_bytes += size


async def test_each_piece_is_had_as_soon_as_it_comes() -> None:
    flow = Flow()
    body = Body(flow, None)
    reading = asyncio.ensure_future(body.piece())
    await asyncio.sleep(0)
    assert (flow.wanted_times, reading.done()) == (1, False)
    body.feed(b"one")
    assert await reading == b"one"
    body.feed(b"two")
    body.feed(b"three")
    body.end()
    assert await body.piece() == b"twothree"
    assert await body.piece() == b""
    assert flow.taken_bytes == 11


async def test_a_body_that_is_cut_short_is_an_error_after_what_came() -> None:
    body = Body(Flow(), 10)
    body.feed(b"half")
    body.fail(HttpError(400, "cut short"))
    assert await body.piece() == b"half"
    with pytest.raises(HttpError, match="cut short"):
        await body.piece()


async def test_large_bodies_pass_through_without_being_held(serve: Any) -> None:
    async def handle(request: Any, reply: Any) -> None:
        size = largest = 0
        while piece := await request.body.piece():
            size += len(piece)
            largest = max(largest, len(piece))
            await asyncio.sleep(0)
        assert largest < 4 << 20
        await reply.respond(200, (), b"%d" % size)

    async with serve(handle) as served:
        peer = await served.connect()
        size = 20 << 20
        peer.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % size)
        for _ in range(20):
            peer.send(b"x" * (1 << 20))
            await peer.writer.drain()
        assert await peer.answer() == (200, b"%d" % size)
