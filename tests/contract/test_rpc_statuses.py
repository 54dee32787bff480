"""Metadata, status codes and details, for every client and server pairing."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from grpc._cython import cygrpc

from tests.support.grpc_pairs import SERVICE, Implementation, Pairing

Code = grpc.StatusCode
DETAILS = [
    "",
    "plain",
    "naïve: ключ «ü» 键 🎉",
    "100% %20 %zz",
    "two\nlines\tand \x00 a null \x7f",
    "x" * 3_000,
]
PAIRS = (
    ("plain", "value"),
    ("twice", "one"),
    ("twice", "two"),
    ("dots.and-dashes_9", "~ !"),
    ("empty", ""),
    ("raw-bin", bytes(range(256))),
    ("raw-bin", b""),
    ("raw-bin", b"\x00"),
)


def path(method: str) -> str:
    return f"/{SERVICE}/{method}"


def custom_metadata(metadata: Any) -> list[tuple[str, Any]]:
    """Return the test's own metadata pairs, sorted by key with values in their original order."""
    return sorted(
        ((key, value) for key, value in metadata if key in dict(PAIRS)), key=lambda pair: pair[0]
    )


async def failure(call: Any) -> grpc.aio.AioRpcError:
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await (call if hasattr(call, "__await__") else _read(call))
    return error.value


async def _read(call: Any) -> None:
    async for _ in call:
        pass


def unary(behaviour: Any) -> dict[str, Any]:
    return {"Call": grpc.unary_unary_rpc_method_handler(behaviour)}


def stream(behaviour: Any) -> dict[str, Any]:
    return {"Call": grpc.unary_stream_rpc_method_handler(behaviour)}


async def test_request_metadata_reaches_the_server(pairing: Pairing) -> None:
    received = []

    async def record_metadata(request: bytes, context: Any) -> bytes:
        received.append(custom_metadata(context.invocation_metadata()))
        return b""

    async with pairing.connected(unary(record_metadata)) as channel:
        call = channel.unary_unary(path("Call"))
        await call(b"", metadata=PAIRS, timeout=10)
        await call(b"", metadata=grpc.aio.Metadata(*PAIRS), timeout=10)
        await call(b"", timeout=10)
    assert received == [custom_metadata(PAIRS), custom_metadata(PAIRS), []]


async def test_initial_and_trailing_metadata_reach_the_client(pairing: Pairing) -> None:
    async def send_metadata(request: bytes, context: Any) -> bytes:
        await context.send_initial_metadata(PAIRS)
        context.set_trailing_metadata(PAIRS)
        return b"answer"

    async with pairing.connected(unary(send_metadata)) as channel:
        call = channel.unary_unary(path("Call"))(b"", timeout=10)
        assert custom_metadata(await call.initial_metadata()) == custom_metadata(PAIRS)
        assert custom_metadata(await call.trailing_metadata()) == custom_metadata(PAIRS)
        assert (await call.initial_metadata())["raw-bin"] == bytes(range(256))
        assert list((await call.initial_metadata()).get_all("twice")) == ["one", "two"]
        assert await call == b"answer"


async def test_initial_metadata_arrives_before_the_first_message(pairing: Pairing) -> None:
    release = asyncio.Event()

    async def send_metadata(request: bytes, context: Any) -> AsyncIterator[bytes]:
        await context.send_initial_metadata((("plain", "early"),))
        await release.wait()
        yield b"late"

    async with pairing.connected(stream(send_metadata)) as channel:
        call = channel.unary_stream(path("Call"))(b"", timeout=10)
        assert custom_metadata(await call.initial_metadata()) == [("plain", "early")]
        release.set()
        assert [part async for part in call] == [b"late"]


async def test_sending_initial_metadata_twice_fails(pairing: Pairing) -> None:
    async def send_metadata(request: bytes, context: Any) -> bytes:
        await context.send_initial_metadata(())
        await context.send_initial_metadata(())
        return b""

    async with pairing.connected(unary(send_metadata)) as channel:
        assert (await failure(channel.unary_unary(path("Call"))(b""))).code() is Code.UNKNOWN


@pytest.mark.sampled
@pytest.mark.parametrize("key", ["Upper", "with space", "k\u00fc", ""])
async def test_invalid_metadata_key_is_rejected(pairing: Pairing, key: str) -> None:
    async def echo(request: bytes, context: Any) -> bytes:
        return request

    async with pairing.connected(unary(echo)) as channel:
        call = channel.unary_unary(path("Call"))
        with pytest.raises((ValueError, cygrpc.ExecuteBatchError)):
            await call(b"", metadata=((key, "value"),), timeout=10)
        assert await call(b"next", timeout=10) == b"next"


@pytest.mark.sampled
@pytest.mark.parametrize("details", DETAILS)
async def test_status_details_arrive_unchanged(pairing: Pairing, details: str) -> None:
    async def fail(request: bytes, context: Any) -> bytes:
        await context.abort(Code.FAILED_PRECONDITION, details, PAIRS)
        raise AssertionError("unreachable")

    async with pairing.connected(unary(fail)) as channel:
        error = await failure(channel.unary_unary(path("Call"))(b"", timeout=10))
        assert error.code() is Code.FAILED_PRECONDITION
        assert error.details() == details
        assert custom_metadata(error.trailing_metadata()) == custom_metadata(PAIRS)
        assert custom_metadata(error.initial_metadata()) == []


async def test_status_details_keep_whitespace_except_from_grpcio_to_h2(
    pairing: Pairing,
) -> None:
    async def fail(request: bytes, context: Any) -> bytes:
        await context.abort(Code.ABORTED, " a b ")
        raise AssertionError("unreachable")

    async with pairing.connected(unary(fail)) as channel:
        error = await failure(channel.unary_unary(path("Call"))(b"", timeout=10))
        if pairing.server is Implementation.GRPCIO and pairing.client is not Implementation.GRPCIO:
            # HTTP/2 forbids such values (RFC 9113, 8.2.1): grpcio sends them, nghttp2 rejects them.
            assert error.code() is Code.INTERNAL
        else:
            assert (error.code(), error.details()) == (Code.ABORTED, " a b ")


@pytest.mark.sampled
@pytest.mark.parametrize("code", [code for code in Code if code is not Code.OK])
async def test_every_status_code_reaches_the_client(
    pairing: Pairing, code: grpc.StatusCode
) -> None:
    async def fail(request: bytes, context: Any) -> bytes:
        context.set_code(code)
        context.set_details("why")
        return b"not sent"

    async def abort(request: bytes, context: Any) -> bytes:
        await context.abort(code, "why")
        raise AssertionError("unreachable")

    for behaviour in (fail, abort):
        async with pairing.connected(unary(behaviour)) as channel:
            call = channel.unary_unary(path("Call"))(b"", timeout=10)
            error = await failure(call)
            assert (error.code(), error.details()) == (code, "why")
            assert (await call.code(), await call.details()) == (code, "why")


async def test_stream_can_be_aborted_after_messages(pairing: Pairing) -> None:
    async def some(request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield b"one"
        yield b"two"
        await context.abort(Code.DATA_LOSS, "gone", (("plain", "value"),))

    async with pairing.connected(stream(some)) as channel:
        call = channel.unary_stream(path("Call"))(b"", timeout=10)
        assert await call.read() == b"one"
        assert await call.read() == b"two"
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await call.read()
        assert (error.value.code(), error.value.details()) == (Code.DATA_LOSS, "gone")
        assert custom_metadata(error.value.trailing_metadata()) == [("plain", "value")]
        assert await call.code() is Code.DATA_LOSS


async def test_abort_takes_effect_even_if_the_handler_catches_it(pairing: Pairing) -> None:
    async def catch_abort(request: bytes, context: Any) -> bytes:
        try:
            await context.abort(Code.ABORTED, "first")
        except BaseException:
            return b"still here"
        return b""

    async with pairing.connected(unary(catch_abort)) as channel:
        error = await failure(channel.unary_unary(path("Call"))(b"", timeout=10))
        assert (error.code(), error.details()) == (Code.ABORTED, "first")


async def test_unknown_method_is_unimplemented(pairing: Pairing) -> None:
    async def echo(request: bytes, context: Any) -> bytes:
        return request

    async with pairing.connected(unary(echo)) as channel:
        # grpcio's client may fail when writing to a finished call, so no request is streamed.
        calls: list[Any] = [
            channel.unary_unary(path("Other"))(b"", timeout=10),
            channel.unary_stream(path("Other"))(b"", timeout=10),
            channel.stream_unary(path("Other"))(timeout=10),
            channel.unary_unary("/other.Service/Call")(b"", timeout=10),
        ]
        for call in calls:
            error = await failure(call)
            assert error.code() is Code.UNIMPLEMENTED
            assert error.details() == "Method not found!"


async def test_handler_exception_becomes_status_unknown(pairing: Pairing) -> None:
    async def fail(request: bytes, context: Any) -> bytes:
        raise KeyError("a \N{SNOWMAN}")

    async with pairing.connected(unary(fail)) as channel:
        error = await failure(channel.unary_unary(path("Call"))(b"", timeout=10))
        assert error.code() is Code.UNKNOWN
        assert error.details() == "Unexpected <class 'KeyError'>: 'a \N{SNOWMAN}'"


async def test_exception_after_messages_becomes_status_unknown(pairing: Pairing) -> None:
    async def fail(request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield b"one"
        raise ValueError("two")

    async with pairing.connected(stream(fail)) as channel:
        call = channel.unary_stream(path("Call"))(b"", timeout=10)
        assert await call.read() == b"one"
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await call.read()
        assert error.value.code() is Code.UNKNOWN


@pytest.mark.sampled
@pytest.mark.parametrize("size", [0, 1, 100_000])
async def test_serializers_handle_messages_of_any_size(pairing: Pairing, size: int) -> None:
    def parse(raw: bytes) -> list[str]:
        return [raw.decode()]

    def serialize(message: list[str]) -> bytes:
        return message[0].encode()

    async def repeat(request: list[str], context: Any) -> list[str]:
        return request

    async def repeat_twice(request: list[str], context: Any) -> AsyncIterator[list[str]]:
        yield request
        yield request

    codecs: Any = {"request_deserializer": parse, "response_serializer": serialize}
    handlers = {
        "Call": grpc.unary_unary_rpc_method_handler(repeat, **codecs),
        "Stream": grpc.unary_stream_rpc_method_handler(repeat_twice, **codecs),
    }
    text = ["ü" * size]
    async with pairing.connected(handlers) as channel:
        codecs = {"request_serializer": serialize, "response_deserializer": parse}
        assert await channel.unary_unary(path("Call"), **codecs)(text, timeout=10) == text
        stream = channel.unary_stream(path("Stream"), **codecs)(text, timeout=10)
        assert [response async for response in stream] == [text, text]


async def test_unparsable_request_fails_the_call(pairing: Pairing) -> None:
    def parse(raw: bytes) -> str:
        return raw.decode()

    async def echo(request: str, context: Any) -> bytes:
        return request.encode()

    handlers = {"Call": grpc.unary_unary_rpc_method_handler(echo, request_deserializer=parse)}
    async with pairing.connected(handlers) as channel:
        call = channel.unary_unary(path("Call"))
        assert (await failure(call(b"\xff", timeout=10))).code() in (Code.UNKNOWN, Code.INTERNAL)
        assert await call(b"next", timeout=10) == b"next"


async def test_unparsable_response_is_internal_with_h2_and_none_with_grpcio(
    pairing: Pairing,
) -> None:
    async def echo(request: bytes, context: Any) -> bytes:
        return request

    async with pairing.connected(unary(echo)) as channel:
        call = channel.unary_unary(path("Call"), response_deserializer=bytes.decode)
        assert await call(b"a", timeout=10) == "a"
        if pairing.client is Implementation.GRPCIO:
            assert await call(b"\xff", timeout=10) is None
        else:
            assert (await failure(call(b"\xff", timeout=10))).code() is Code.INTERNAL


@pytest.mark.parametrize("response", [5, b"5"], ids=["a number", "bytes"])
async def test_unserializable_response_fails_the_call(pairing: Pairing, response: Any) -> None:
    async def give(request: bytes, context: Any) -> Any:
        return response

    handlers = {"Call": grpc.unary_unary_rpc_method_handler(give, response_serializer=str.encode)}
    async with pairing.connected(handlers) as channel:
        code = (await failure(channel.unary_unary(path("Call"))(b"", timeout=10))).code()
        assert code in (Code.UNKNOWN, Code.INTERNAL)


async def test_unserializable_request_raises_with_h2_and_is_empty_with_grpcio(
    pairing: Pairing,
) -> None:
    async def echo(request: bytes, context: Any) -> bytes:
        return request

    async with pairing.connected(unary(echo)) as channel:
        call = channel.unary_unary(path("Call"), request_serializer=str.encode)
        assert await call("text", timeout=10) == b"text"
        if pairing.client is Implementation.GRPCIO:
            assert await call(b"bytes", timeout=10) == b""
        else:
            with pytest.raises(TypeError):
                await call(b"bytes", timeout=10)
        assert await call("next", timeout=10) == b"next"


async def test_server_sees_the_peer_address(pairing: Pairing) -> None:
    async def peer_address(request: bytes, context: Any) -> bytes:
        return str(context.peer()).encode()

    async with pairing.connected(unary(peer_address)) as channel:
        assert (await channel.unary_unary(path("Call"))(b"")).startswith(b"ipv4:127.0.0.1:")


async def test_done_callbacks_run_on_both_sides(pairing: Pairing) -> None:
    server_done = asyncio.Event()
    called = asyncio.Event()

    async def echo(request: bytes, context: Any) -> bytes:
        context.add_done_callback(lambda _: server_done.set())
        return request

    async with pairing.connected(unary(echo)) as channel, asyncio.timeout(10):
        call = channel.unary_unary(path("Call"))(b"")
        call.add_done_callback(lambda _: called.set())
        await call
        await server_done.wait()
        await called.wait()
