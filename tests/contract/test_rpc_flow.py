"""Flow control: a slow reader applies backpressure and loses no messages."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from tests.support.grpc_pairs import SERVICE, Pairing

CHUNK = bytes(64 << 10)
CHUNKS = 1_500
"""The number of chunks sent: about 100 MB, more than all buffers on the path can hold."""

BUFFERED_MAX = 700
"""Chunks that sockets, flow control windows and queues may hold in total."""

WAIT_S = 30.0


class SentCounter:
    """Counts sent chunks and detects when sending stalls."""

    def __init__(self) -> None:
        self.chunks = 0
        self._grew = asyncio.Event()

    def add(self) -> None:
        self.chunks += 1
        self._grew.set()

    async def settled(self) -> int:
        """Wait until the count stops growing, and return it."""
        while True:
            self._grew.clear()
            try:
                async with asyncio.timeout(0.5):
                    await self._grew.wait()
            except TimeoutError:
                return self.chunks


@pytest.mark.core
async def test_slow_client_applies_backpressure_to_the_server(pairing: Pairing) -> None:
    sent = SentCounter()

    async def produce(request: bytes, context: Any) -> AsyncIterator[bytes]:
        for _ in range(CHUNKS):
            sent.add()
            yield CHUNK

    handlers = {"Pour": grpc.unary_stream_rpc_method_handler(produce)}
    async with pairing.connected(handlers) as channel:
        chunks = aiter(channel.unary_stream(f"/{SERVICE}/Pour")(b"", timeout=WAIT_S))
        assert await anext(chunks) == CHUNK
        assert await sent.settled() < BUFFERED_MAX
        assert len([chunk async for chunk in chunks]) == CHUNKS - 1


@pytest.mark.core
async def test_slow_server_applies_backpressure_to_the_client(pairing: Pairing) -> None:
    sent = SentCounter()
    may_read = asyncio.Event()

    async def consume(requests: Any, context: Any) -> bytes:
        await may_read.wait()
        return b"%d" % len([request async for request in requests])

    async def produce() -> AsyncIterator[bytes]:
        for _ in range(CHUNKS):
            sent.add()
            yield CHUNK

    handlers = {"Swallow": grpc.stream_unary_rpc_method_handler(consume)}
    async with pairing.connected(handlers) as channel:
        call = channel.stream_unary(f"/{SERVICE}/Swallow")(produce(), timeout=WAIT_S)
        assert await sent.settled() < BUFFERED_MAX
        may_read.set()
        assert await call == b"%d" % CHUNKS


@pytest.mark.sampled
async def test_blocked_stream_does_not_block_others_on_its_connection(
    pairing: Pairing,
) -> None:
    sent = SentCounter()

    async def produce(request: bytes, context: Any) -> AsyncIterator[bytes]:
        for _ in range(CHUNKS):
            sent.add()
            yield CHUNK

    async def echo(request: bytes, context: Any) -> bytes:
        return request

    handlers = {
        "Pour": grpc.unary_stream_rpc_method_handler(produce),
        "Echo": grpc.unary_unary_rpc_method_handler(echo),
    }
    async with pairing.connected(handlers) as channel:
        call = channel.unary_stream(f"/{SERVICE}/Pour")(b"", timeout=WAIT_S)
        assert await call.read() == CHUNK
        await sent.settled()
        for size in (1, 100_000):
            request = bytes(size)
            assert await channel.unary_unary(f"/{SERVICE}/Echo")(request, timeout=5) == request
        call.cancel()


@pytest.mark.core
async def test_multiplexed_calls_each_get_their_own_response(
    pairing: Pairing,
) -> None:
    async def echo(request: bytes, context: Any) -> bytes:
        await asyncio.sleep(int(request) % 7 / 1_000)
        return request

    handlers = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    async with pairing.connected(handlers) as channel:
        method = channel.unary_unary(f"/{SERVICE}/Echo")
        expected = [b"%d" % number for number in range(500)]
        assert (
            await asyncio.gather(*(method(text, timeout=WAIT_S) for text in expected)) == expected
        )
