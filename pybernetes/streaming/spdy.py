"""SPDY/3.1 over any byte stream, with streams that are read and written independently.

`Connection` only queues frames, and `SpdySession.flush` writes them to the `Pipe`.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress

from pybernetes.transport.http.opening import Socket
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.pipes import Pipe
from pybernetes.transport.spdy import frames
from pybernetes.transport.spdy.connection import (
    Connection,
    DataReceived,
    GoAwayReceived,
    StreamOpened,
    StreamReset,
)
from pybernetes.transport.spdy.frames import SpdyError

UNREAD_BYTES_MAX = 1 << 20
"""Unread bytes of one stream at which the whole connection stops reading."""
CHUNK_BYTES = 64 << 10
"""Maximum data frame size, so that streams interleave."""


class SocketPipe:
    """A `Pipe` over websocket messages; message boundaries are ignored."""

    def __init__(self, socket: Socket) -> None:
        self._socket = socket

    async def read(self) -> bytes:
        while (message := await self._socket.receive()) is not None:
            if message:
                return message
        return b""

    async def write(self, data: bytes) -> None:
        await self._socket.send(data)


class SpdyStream:
    """A stream that the client opened."""

    def __init__(self, session: SpdySession, number: int, headers: Mapping[str, str]) -> None:
        self.number = number
        self.headers = headers
        self.is_eof = False
        """The client has half-closed or reset the stream."""
        self.broken = asyncio.Event()
        """Set when the client resets the stream or disconnects."""
        self._session = session
        self._unread = bytearray()
        self._data_or_eof = asyncio.Event()

    @property
    def is_full(self) -> bool:
        """Whether the unread data exceeds the limit."""
        return len(self._unread) > UNREAD_BYTES_MAX

    async def read(self) -> bytes:
        """Return the next received bytes, or b"" at EOF."""
        while not self._unread and not self.is_eof:
            self._data_or_eof.clear()
            await self._data_or_eof.wait()
        data = bytes(self._unread)
        self._unread.clear()
        self._session.on_consumed()
        return data

    async def write(self, data: bytes) -> None:
        """Send bytes. Raises Disconnected."""
        if self.broken.is_set():
            raise Disconnected("the client reset the stream")
        for start in range(0, len(data), CHUNK_BYTES):
            self._session.connection.send(self.number, data[start : start + CHUNK_BYTES])
            await self._session.flush()

    async def end(self) -> None:
        """Half-close the stream. Raises Disconnected."""
        self._session.connection.send(self.number, b"", ends=True)
        self._session.remove_if_closed(self.number)
        await self._session.flush()

    async def reset(self, status: int = frames.CANCEL) -> None:
        """Reset the stream. Raises Disconnected."""
        self._session.connection.reset(self.number, status)
        self._session.remove_if_closed(self.number)
        self.abort()
        await self._session.flush()

    def feed(self, data: bytes, *, ends: bool) -> None:
        """Buffer received data."""
        self._unread += data
        self.is_eof = self.is_eof or ends
        self._data_or_eof.set()

    def abort(self) -> None:
        """Mark the stream as aborted and wake its reader."""
        self.broken.set()
        self.feed(b"", ends=True)


class SpdySession:
    """The server side of a SPDY connection."""

    def __init__(self, pipe: Pipe, *, streams_max: int) -> None:
        self.connection = Connection(is_server=True, streams_max=streams_max)
        self._pipe = pipe
        self._streams: dict[int, SpdyStream] = {}
        self._may_resume_reading = asyncio.Event()

    async def opened(self) -> AsyncGenerator[SpdyStream]:
        """Yield each stream that the client opens, until it disconnects.

        Streams receive data only while this generator is being iterated.
        """
        try:
            while data := await self._pipe.read():
                for event in self.connection.receive(data):
                    match event:
                        case StreamOpened():
                            stream = SpdyStream(self, event.stream, event.headers)
                            stream.is_eof = event.ends
                            self._streams[event.stream] = stream
                            self.connection.reply(event.stream)
                            await self._flush_if_connected()
                            yield stream
                        case GoAwayReceived():
                            continue
                        case _:
                            self._dispatch(event)
                await self._flush_if_connected()
                await self._wait_for_readers()
        except SpdyError as error:
            self.connection.go_away(frames.PROTOCOL_ERROR)
            await self.flush()
            raise Disconnected(str(error)) from None
        finally:
            for stream in self._streams.values():
                stream.abort()

    async def flush(self) -> None:
        """Write the pending frames. Raises Disconnected."""
        pending = self.connection.take()
        if pending:
            await self._pipe.write(pending)

    def remove_if_closed(self, number: int) -> None:
        """Remove a stream that is closed in both directions."""
        if not self.connection.is_open(number):
            self._streams.pop(number, None)
            self._may_resume_reading.set()

    def on_consumed(self) -> None:
        """Wake the read loop after a stream's data was consumed."""
        self._may_resume_reading.set()

    async def _flush_if_connected(self) -> None:
        with suppress(Disconnected):  # what the client sent before it left can still be read
            await self.flush()

    def _dispatch(self, event: object) -> None:
        match event:
            case DataReceived():
                stream = self._streams.get(event.stream)
                if stream is not None:
                    stream.feed(event.data, ends=event.ends)
                    self.remove_if_closed(event.stream)
            case StreamReset():
                stream = self._streams.pop(event.stream, None)
                if stream is not None:
                    stream.abort()

    async def _wait_for_readers(self) -> None:
        """Apply backpressure: wait while any stream has too much unread data."""
        while any(stream.is_full for stream in self._streams.values()):
            self._may_resume_reading.clear()
            await self._may_resume_reading.wait()
