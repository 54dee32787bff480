import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, cast

import ngh2
import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.transport.http.front import Front, GrpcAccept
from pybernetes.transport.http.limits import HttpLimits
from pybernetes.transport.http.reply import Handler
from tests.support.suite.event_loop import new_uvloop

WAIT_S = 5.0


class Peer:
    """A raw HTTP/1.1 client that sends the test's bytes verbatim."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    async def head(self) -> bytes:
        async with asyncio.timeout(WAIT_S):
            return await self.reader.readuntil(b"\r\n\r\n")

    async def response(self) -> tuple[int, bytes]:
        """Read a response with a Content-Length; return its status and body."""
        head = await self.head()
        length = 0
        for line in head.lower().split(b"\r\n"):
            if line.startswith(b"content-length:"):
                length = int(line[15:])
        async with asyncio.timeout(WAIT_S):
            return int(head.split()[1]), await self.reader.readexactly(length)

    async def read_to_eof(self) -> bytes:
        """Read until the server closes the connection."""
        async with asyncio.timeout(WAIT_S):
            return await self.reader.read()

    async def close(self) -> None:
        self.writer.close()
        with suppress(ConnectionError):
            await self.writer.wait_closed()


class Http2Peer:
    """An HTTP/2 client whose flow control the test controls."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.engine = ngh2.Connection(
            ngh2.Role.CLIENT, ngh2.Configuration(auto_window_update=False)
        )
        self.engine.initiate_connection({})
        self.bodies: dict[int, bytearray] = {}
        self.heads: dict[int, dict[bytes, bytes]] = {}
        self.ended: dict[int, int] = {}
        self.is_going_away = False
        self.auto_acknowledges = True

    def request(
        self,
        path: str,
        method: str = "GET",
        body: bytes | None = None,
        *extra_headers: tuple[bytes, bytes],
    ) -> int:
        """Send a request; return its stream."""
        head = [
            (b":method", method.encode()),
            (b":scheme", b"http"),
            (b":path", path.encode()),
            (b":authority", b"here"),
            *extra_headers,
        ]
        stream: int = self.engine.send_request(head, end_stream=body is None)
        self.bodies[stream] = bytearray()
        if body is not None:
            self.engine.send_data(stream, body, end_stream=True)
        self.flush()
        return stream

    def flush(self) -> None:
        while data := self.engine.data_to_send():
            self.writer.write(data)

    async def receive_until(self, done: Callable[[], bool]) -> None:
        """Process received frames until `done` returns true."""
        async with asyncio.timeout(WAIT_S):
            while not done():
                data = await self.reader.read(1 << 16)
                assert data, "the server closed"
                self.engine.receive_data(data)
                for event in self.engine.events():
                    self._handle_event(event)
                self.flush()

    def _handle_event(self, event: Any) -> None:
        match event:
            case ngh2.ResponseReceived():
                self.heads[event.stream_id] = dict(event.headers)
            case ngh2.DataReceived():
                self.bodies[event.stream_id] += event.data
                if self.auto_acknowledges:
                    self.engine.acknowledge_received_data(len(event.data), event.stream_id)
            case ngh2.StreamClosed():
                self.ended[event.stream_id] = event.error_code
            case ngh2.GoAwayReceived():
                self.is_going_away = True

    async def response(self, stream: int) -> tuple[int, bytes]:
        """Return the status and the body of one stream."""
        await self.receive_until(lambda: stream in self.ended)
        assert self.ended[stream] == 0
        return int(self.heads[stream][b":status"]), bytes(self.bodies[stream])

    async def close(self) -> None:
        self.writer.close()
        with suppress(ConnectionError):
            await self.writer.wait_closed()


@dataclass
class Served:
    front: Front
    peers: list[Peer | Http2Peer]

    async def connect(self) -> Peer:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.front.port)
        return cast("Peer", self.peer(reader, writer, is_http2=False))

    async def connect_http2(self) -> Http2Peer:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.front.port)
        return cast("Http2Peer", self.peer(reader, writer, is_http2=True))

    def peer(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_http2: bool
    ) -> Peer | Http2Peer:
        """Return a client for a connection; it is closed at teardown."""
        peer = (Http2Peer if is_http2 else Peer)(reader, writer)
        self.peers.append(peer)
        return peer

    async def request(self, data: bytes) -> bytes:
        """Send bytes on a new connection and read until the server closes it."""
        peer = await self.connect()
        peer.send(data)
        return await peer.read_to_eof()


Serve = Callable[..., Any]


@asynccontextmanager
async def serving(
    handler: Handler,
    *,
    grpc: GrpcAccept | None = None,
    context: ssl.SSLContext | None = None,
    **limits: Any,
) -> AsyncIterator[Served]:
    async with asyncio.TaskGroup() as tasks:
        http_limits = HttpLimits(**limits)
        front = Front(handler, tasks, FakeClock(), grpc=grpc, context=context, limits=http_limits)
        await front.start("127.0.0.1:0")
        server = Served(front, [])
        try:
            yield server
        finally:
            for peer in server.peers:
                await peer.close()
            await front.drain(1.0)


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run every test on both event loops, whose transports behave differently."""
    return {"asyncio": asyncio.new_event_loop, "uvloop": new_uvloop}


@pytest.fixture
def serve() -> Callable[..., Any]:
    """Serve a handler on a free port, until the end of the `async with`."""
    return serving


@pytest.fixture
def echo() -> Callable[..., Awaitable[None]]:
    """A handler that echoes the request's method, path and body."""

    async def handle(request: Any, reply: Any) -> None:
        body = await request.read()
        text = f"{request.method} {request.path} {body.decode('latin-1')}"
        await reply.respond(200, (("Content-Type", "text/plain"),), text.encode("latin-1"))

    return handle
