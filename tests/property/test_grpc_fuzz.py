"""Fuzz both ends of a gRPC connection: a response or an error, never a hang or a traceback.

Each case is valid traffic whose bytes are then deleted, inserted or replaced. Raise CASES for an
overnight run.
"""

import asyncio
import random
import struct
from collections.abc import Callable
from functools import partial
from typing import Any

import grpc
import ngh2
import pytest

from pybernetes.transport import Channel, Server
from pybernetes.transport.http2_client import ClientConnection
from pybernetes.transport.limits import CLIENT_LIMITS

CASES = 1_000
FRAME_TYPES = range(11)
STREAMS = (0, 1, 2, 3, 5, 7, 101)


class RecordingTransport(asyncio.Transport):
    """A transport that records writes."""

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.closing = False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default

    def write(self, data: Any) -> None:
        self.written += data

    def close(self) -> None:
        self.closing = True

    abort = close

    def is_closing(self) -> bool:
        return self.closing

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


def frame(rng: random.Random) -> bytes:
    """Return a random HTTP/2 frame."""
    body = rng.randbytes(rng.choice((0, 4, 5, 6, 8, 40)))
    head = (len(body) << 8) | rng.choice(FRAME_TYPES)
    flags = rng.choice((0, 1, 4, 5, 8, 0x24, 255))
    return struct.pack(">IBI", head, flags, rng.choice(STREAMS)) + body


def message(rng: random.Random) -> bytes:
    """Return a length-prefixed gRPC message with a random flag and body."""
    body = rng.randbytes(rng.choice((0, 3, 100, 20_000)))
    return rng.choice((b"\0", b"\1", b"\7")) + struct.pack(">I", len(body)) + body


def mutate(rng: random.Random, wire: bytearray) -> bytes:
    """Return the bytes with a few random mutations."""
    for _ in range(rng.choice((0, 0, 1, 3))):
        at = rng.randrange(len(wire) + 1)
        match rng.randrange(3):
            case 0:
                wire[at : at + 1] = rng.randbytes(1)
            case 1:
                del wire[at : at + rng.randrange(1, 20)]
            case _:
                wire[at:at] = rng.randbytes(rng.randrange(1, 20))
    return bytes(wire)


def send_some(rng: random.Random, *operations: Callable[[], object]) -> None:
    """Run a random subset of the send operations, stopping at the first that ngh2 rejects."""
    for operation in operations:
        try:
            if rng.random() < 0.7:
                operation()
        except ngh2.NGH2Error:
            return


def flush_to(peer: ngh2.Connection, wire: bytearray) -> None:
    """Append the peer's pending output to `wire`."""
    wire += peer.data_to_send()


async def feed(rng: random.Random, connection: Any, wire: RecordingTransport, data: bytes) -> None:
    """Deliver bytes in chunks of random size."""
    at = 0
    while at < len(data) and not wire.closing:
        size = rng.choice((1, 9, 50, 1_000, 70_000))
        connection.data_received(data[at : at + size])
        at += size
        if rng.random() < 0.05:
            connection.pause_writing()
            connection.resume_writing()
        if rng.random() < 0.1:
            await asyncio.sleep(0)


async def echo(request: bytes, context: Any) -> bytes:
    await asyncio.sleep(0)
    return request


async def echo_stream(requests: Any, context: Any) -> Any:
    async for request in requests:
        yield request


def client_traffic(rng: random.Random) -> bytes:
    """Return mutated client traffic: a few complete and partial calls."""
    client = ngh2.Connection(ngh2.Role.CLIENT)
    client.initiate_connection({})
    wire = bytearray(client.data_to_send())
    for _ in range(rng.randrange(1, 8)):
        stream_id = client.send_request(
            [
                (b":method", rng.choice((b"POST", b"GET"))),
                (b":scheme", b"http"),
                (b":path", rng.choice((b"/t.T/Unary", b"/t.T/Stream", b"/x"))),
                (b":authority", b"here"),
                (b"content-type", rng.choice((b"application/grpc", b"x"))),
                (b"grpc-timeout", rng.choice((b"1S", b"1n", b"x", b"99999999H"))),
                (b"grpc-encoding", rng.choice((b"gzip", b"identity", b"br"))),
                (b"x-bin", rng.choice((b"!!", b"AA=="))),
            ]
        )
        end = rng.choice((client.end_stream, client.reset_stream))
        send_some(
            rng,
            partial(client.send_data, stream_id, message(rng)),
            partial(client.send_data, stream_id, message(rng)),
            partial(end, stream_id),
        )
        if rng.random() < 0.5:
            wire += client.data_to_send()
        if rng.random() < 0.2:
            wire += frame(rng)
    wire += client.data_to_send()
    return mutate(rng, wire)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
async def test_server_survives_malformed_client_traffic(seed: int) -> None:
    rng = random.Random(seed)
    failures: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
    unary = grpc.unary_unary_rpc_method_handler
    handlers: Any = {
        "Unary": unary(echo),
        "Stream": grpc.stream_stream_rpc_method_handler(echo_stream),
    }

    def failure(error: Exception, method: str) -> Any:
        failures.append(error)
        return grpc.StatusCode.UNKNOWN, "", ()

    server = Server(receive_max=1 << 16, failure=failure)
    server.add_registered_method_handlers("t.T", handlers)
    for _ in range(CASES):
        connection = server.connection()
        wire = RecordingTransport()
        connection.connection_made(wire)
        await feed(rng, connection, wire, client_traffic(rng))
        if rng.random() < 0.3:
            connection.drain()
        for _ in range(rng.randrange(5)):
            await asyncio.sleep(0)
        connection.connection_lost(None)
        assert connection.unfinished_bytes == 0
        assert connection.streams == ()
    await server.stop(0)
    assert failures == []


def reply(rng: random.Random, server: ngh2.Connection) -> bytes:
    """Return mutated server responses to all received requests."""
    wire = bytearray()
    for event in server.events():
        if not isinstance(event, ngh2.RequestReceived):
            continue
        at = event.stream_id
        headers = [(b":status", rng.choice((b"200", b"500"))), (b"grpc-encoding", b"gzip")]
        status = rng.choice((b"0", b"5", b"x", b"-1"))
        trailers = [(b"grpc-status", status), (b"grpc-message", b"%zz\xff"), (b"a-bin", b"!")]
        end: Callable[[], object] = rng.choice(
            (
                partial(server.end_stream, at),
                partial(server.reset_stream, at, rng.randrange(14)),
                partial(server.send_trailers, at, trailers),
                partial(server.send_goaway, rng.randrange(3)),
            )
        )
        send_some(
            rng,
            partial(server.send_response, at, headers),
            partial(server.send_data, at, message(rng)),
            end,
        )
        if rng.random() < 0.1:
            wire += frame(rng)
        send_some(rng, partial(flush_to, server, wire))
    send_some(rng, partial(flush_to, server, wire))
    return mutate(rng, wire)


async def wait_for_call(call: Any) -> None:
    """Wait until a call succeeds, fails or is cancelled."""
    try:
        if hasattr(call, "__await__"):
            await call
        else:
            async for _ in call:
                pass
    except grpc.aio.AioRpcError, asyncio.CancelledError:
        return


@pytest.mark.core
@pytest.mark.parametrize("seed", range(4))
async def test_calls_terminate_on_malformed_server_traffic(seed: int) -> None:
    rng = random.Random(seed)
    failures: list[Any] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: failures.append(context))
    for _ in range(CASES):
        channel = Channel("here:1", receive_max=1 << 16)
        wire = RecordingTransport()
        connector = channel.connector
        connection = ClientConnection(
            CLIENT_LIMITS,
            on_ready=lambda _: None,
            on_lost=connector._on_lost,
            on_goaway=connector._on_draining,
        )
        connection.connection_made(wire)
        connector._current = connection
        server = ngh2.Connection(ngh2.Role.SERVER)
        server.initiate_connection({})
        connection.data_received(server.data_to_send())
        calls: list[Any] = [
            channel.unary_unary("/a/b")(b"x", timeout=5),
            channel.unary_stream("/a/b")(b"x"),
            channel.stream_stream("/a/b")(iter([b"x", b"y"])),
        ]
        await asyncio.sleep(0)
        connection.flush()
        server.receive_data(bytes(wire.written))
        waiters = [asyncio.ensure_future(wait_for_call(call)) for call in calls]
        await feed(rng, connection, wire, reply(rng, server))
        if rng.random() < 0.1:
            rng.choice(calls).cancel()
        connection.connection_lost(None)
        async with asyncio.timeout(10):
            await asyncio.wait(waiters)
        assert all(call.done() for call in calls)
        await channel.close()
    assert failures == []
