"""Log lines that are waiting share a chunk, and no line waits for a later one."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

import pytest

from pybernetes.machinery.errors import Internal
from pybernetes.services.nodeagent.servicers.coalescing import CHUNK_BYTES, coalesce

LINE_BYTES = 64
LINES_PER_CHUNK = CHUNK_BYTES // LINE_BYTES


class Log:
    """A log of numbered lines, which stays open until `end` has a result."""

    def __init__(self, count: int) -> None:
        self.lines = [b"%0*d\n" % (LINE_BYTES - 1, number) for number in range(count)]
        self.end: asyncio.Future[None] = asyncio.Future()
        self.read_count = 0
        self.is_closed = False

    async def follow(self) -> AsyncGenerator[bytes]:
        try:
            for line in self.lines:
                self.read_count += 1
                yield line
            await self.end
        finally:
            self.is_closed = True


@pytest.mark.parametrize(
    ("count", "sizes"), [(0, []), (2 * LINES_PER_CHUNK + 1, [CHUNK_BYTES, CHUNK_BYTES, LINE_BYTES])]
)
async def test_waiting_lines_arrive_in_order_in_full_chunks(count: int, sizes: list[int]) -> None:
    log = Log(count)
    log.end.set_result(None)
    chunks = [chunk async for chunk in coalesce(log.follow())]
    assert [len(chunk) for chunk in chunks] == sizes
    assert b"".join(chunks) == b"".join(log.lines)


async def test_a_lone_line_arrives_while_the_log_is_open() -> None:
    log = Log(1)
    async with aclosing(coalesce(log.follow())) as chunks:
        assert await anext(chunks) == log.lines[0]
    assert log.is_closed


async def test_a_slow_client_pauses_the_reading() -> None:
    log = Log(10 * LINES_PER_CHUNK)
    async with aclosing(coalesce(log.follow())) as chunks:
        await anext(chunks)
        for _ in range(10):
            await asyncio.sleep(0)
        assert log.read_count == 2 * LINES_PER_CHUNK
    assert log.is_closed


async def test_an_error_follows_the_lines_before_it() -> None:
    log = Log(2)
    log.end.set_exception(Internal("the disk failed"))
    chunks = coalesce(log.follow())
    assert await anext(chunks) == b"".join(log.lines)
    with pytest.raises(Internal, match="the disk failed"):
        await anext(chunks)
