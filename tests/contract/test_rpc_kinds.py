"""Unary and streaming calls of all four kinds, for every client and server pairing."""

import asyncio
import random
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from tests.support.grpc_pairs import MESSAGE_BYTES_MAX, SERVICE, Pairing

Code = grpc.StatusCode


async def echo(request: bytes, context: Any) -> bytes:
    return request


async def split(request: bytes, context: Any) -> AsyncIterator[bytes]:
    for start in range(0, len(request), 2):
        yield request[start : start + 2]


async def join(requests: Any, context: Any) -> bytes:
    return b"".join([request async for request in requests])


async def mirror(requests: Any, context: Any) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request


async def split_by_write(request: bytes, context: Any) -> None:
    for start in range(0, len(request), 2):
        await context.write(request[start : start + 2])


async def join_by_read(requests: Any, context: Any) -> bytes:
    parts = []
    while (part := await context.read()) is not grpc.aio.EOF:
        parts.append(part)
    return b"".join(parts)


async def mirror_by_read(requests: Any, context: Any) -> None:
    while (part := await context.read()) is not grpc.aio.EOF:
        await context.write(part)


HANDLERS: dict[str, Any] = {
    "Echo": grpc.unary_unary_rpc_method_handler(echo),
    "Split": grpc.unary_stream_rpc_method_handler(split),
    "Join": grpc.stream_unary_rpc_method_handler(join),
    "Mirror": grpc.stream_stream_rpc_method_handler(mirror),
    "SplitByWrite": grpc.unary_stream_rpc_method_handler(split_by_write),
    "JoinByRead": grpc.stream_unary_rpc_method_handler(join_by_read),
    "MirrorByRead": grpc.stream_stream_rpc_method_handler(mirror_by_read),
}


def path(method: str) -> str:
    return f"/{SERVICE}/{method}"


async def stream_of(*requests: bytes) -> AsyncIterator[bytes]:
    for request in requests:
        await asyncio.sleep(0)
        yield request


async def read_all(call: Any) -> list[bytes]:
    responses = []
    while (response := await call.read()) is not grpc.aio.EOF:
        responses.append(response)
    return responses


@pytest.mark.sampled
async def test_unary_call(pairing: Pairing) -> None:
    async with pairing.connected(HANDLERS) as channel:
        call = channel.unary_unary(path("Echo"))(b"abc", timeout=10)
        assert await call == b"abc"
        assert await call == b"abc"
        assert await call.code() is Code.OK
        assert await call.details() == ""
        assert call.done()
        assert not call.cancelled()
        assert not call.cancel()


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["Split", "SplitByWrite"])
async def test_server_streaming_call(pairing: Pairing, method: str) -> None:
    async with pairing.connected(HANDLERS) as channel:
        split = channel.unary_stream(path(method))
        assert [part async for part in split(b"abcde", timeout=10)] == [b"ab", b"cd", b"e"]
        call = split(b"abcde", timeout=10)
        assert await read_all(call) == [b"ab", b"cd", b"e"]
        assert await call.code() is Code.OK
        assert await call.read() is grpc.aio.EOF
        assert [part async for part in split(b"", timeout=10)] == []


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["Join", "JoinByRead"])
async def test_client_streaming_call(pairing: Pairing, method: str) -> None:
    async with pairing.connected(HANDLERS) as channel:
        join = channel.stream_unary(path(method))
        assert await join(stream_of(b"ab", b"", b"c"), timeout=10) == b"abc"
        assert await join(iter([b"ab", b"c"]), timeout=10) == b"abc"
        assert await join(stream_of(), timeout=10) == b""
        call = join(timeout=10)
        await call.write(b"x")
        await call.write(b"y")
        await call.done_writing()
        assert await call == b"xy"


@pytest.mark.parametrize("method", ["Mirror", "MirrorByRead"])
async def test_bidirectional_streaming_call(pairing: Pairing, method: str) -> None:
    async with pairing.connected(HANDLERS) as channel:
        mirror = channel.stream_stream(path(method))
        assert [part async for part in mirror(stream_of(b"a", b"b"), timeout=10)] == [b"a", b"b"]
        assert [part async for part in mirror(stream_of(), timeout=10)] == []
        call = mirror(timeout=10)
        for part in (b"1", b"", b"3"):
            await call.write(part)
            assert await call.read() == part
        await call.done_writing()
        assert await call.read() is grpc.aio.EOF
        assert await call.code() is Code.OK


async def test_write_after_done_writing_fails(pairing: Pairing) -> None:
    async with pairing.connected(HANDLERS) as channel:
        call = channel.stream_stream(path("Mirror"))(timeout=10)
        await call.write(b"a")
        await call.done_writing()
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(b"b")
        assert await read_all(call) == [b"a"]
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(b"c")


async def test_server_keeps_responding_after_client_half_close(pairing: Pairing) -> None:
    async def late(requests: Any, context: Any) -> AsyncIterator[bytes]:
        count = len([request async for request in requests])
        for number in range(count):
            await asyncio.sleep(0.01)
            yield b"%d" % number

    handlers = {"Late": grpc.stream_stream_rpc_method_handler(late)}
    async with pairing.connected(handlers) as channel:
        call = channel.stream_stream(path("Late"))(iter([b"", b"", b""]), timeout=10)
        assert await read_all(call) == [b"0", b"1", b"2"]


async def test_server_may_finish_before_client_half_close(pairing: Pairing) -> None:
    async def enough(requests: Any, context: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request
            return

    handlers = {"Enough": grpc.stream_stream_rpc_method_handler(enough)}
    async with pairing.connected(handlers) as channel:
        call = channel.stream_stream(path("Enough"))(timeout=10)
        await call.write(b"a")
        assert await read_all(call) == [b"a"]
        assert await call.code() is Code.OK
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(b"b")


@pytest.mark.sampled
@pytest.mark.parametrize("size", [0, 1, 16_379, 65_535, 70_000, MESSAGE_BYTES_MAX])
async def test_messages_of_any_size_round_trip(pairing: Pairing, size: int) -> None:
    message = random.Random(size).randbytes(size)
    async with pairing.connected(HANDLERS) as channel:
        assert await channel.unary_unary(path("Echo"))(message, timeout=20) == message
        mirrored = channel.stream_stream(path("Mirror"))(iter([message, b"", message]), timeout=20)
        assert await read_all(mirrored) == [message, b"", message]


@pytest.mark.sampled
async def test_request_over_the_server_limit_is_resource_exhausted(pairing: Pairing) -> None:
    async with pairing.connected(HANDLERS) as channel:
        for kind in ("Echo", "Join"):
            call: Any = (
                channel.unary_unary(path(kind))(bytes(MESSAGE_BYTES_MAX + 1), timeout=20)
                if kind == "Echo"
                else channel.stream_unary(path(kind))(
                    iter([b"a", bytes(MESSAGE_BYTES_MAX + 1)]), timeout=20
                )
            )
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await call
            assert error.value.code() is Code.RESOURCE_EXHAUSTED
            assert error.value.details() == (
                f"SERVER: Received message larger than max ({MESSAGE_BYTES_MAX + 1} vs. "
                f"{MESSAGE_BYTES_MAX})"
            )
        assert await channel.unary_unary(path("Echo"))(b"next", timeout=10) == b"next"


async def test_response_over_the_client_limit_is_resource_exhausted(pairing: Pairing) -> None:
    async def large(request: bytes, context: Any) -> bytes:
        return bytes(MESSAGE_BYTES_MAX + 1)

    handlers = {"Large": grpc.unary_unary_rpc_method_handler(large)}
    async with pairing.connected(handlers) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await channel.unary_unary(path("Large"))(b"", timeout=20)
        assert error.value.code() is Code.RESOURCE_EXHAUSTED
        assert "Received message larger than max" in (error.value.details() or "")


async def test_message_over_the_send_limit_is_resource_exhausted(pairing: Pairing) -> None:
    async with (
        pairing.serving(HANDLERS, send_max=1_000) as serving,
        pairing.channel(serving.address, send_max=2_000) as channel,
    ):
        echo = channel.unary_unary(path("Echo"))
        assert await echo(bytes(1_000), timeout=10) == bytes(1_000)
        for size in (1_001, 2_001):
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await echo(bytes(size), timeout=10)
            assert error.value.code() is Code.RESOURCE_EXHAUSTED
            assert "Sent message larger than max" in (error.value.details() or "")
