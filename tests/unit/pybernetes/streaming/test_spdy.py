"""`SpdySession` over an in-memory pipe, with a client that the test drives."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from pybernetes.streaming.spdy import UNREAD_BYTES_MAX, SpdySession, SpdyStream
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.spdy import frames
from pybernetes.transport.spdy.connection import Connection, DataReceived, GoAwayReceived

WAIT_S = 5.0


class FakeClient:
    """A fake client whose output is queued for the session to read."""

    def __init__(self) -> None:
        self.connection = Connection(is_server=False)
        self.events: list[object] = []
        self.reads = 0
        self._outgoing: asyncio.Queue[bytes] = asyncio.Queue()

    async def read(self) -> bytes:
        self.reads += 1
        return await self._outgoing.get()

    async def write(self, data: bytes) -> None:
        self.events += self.connection.receive(data)

    def flush(self) -> None:
        self._outgoing.put_nowait(self.connection.take())

    def send_raw(self, data: bytes) -> None:
        self._outgoing.put_nowait(data)


class RunningSession:
    """A running session and the streams that it has accepted."""

    def __init__(self, client: FakeClient) -> None:
        self.session = SpdySession(client, streams_max=10)
        self.streams: asyncio.Queue[SpdyStream] = asyncio.Queue()
        self.failures: list[Exception] = []

    async def run(self) -> None:
        try:
            async for stream in self.session.opened():
                self.streams.put_nowait(stream)
        except Disconnected as error:
            self.failures.append(error)


@pytest.fixture
async def client_and_session() -> AsyncIterator[tuple[FakeClient, RunningSession]]:
    client = FakeClient()
    server = RunningSession(client)
    async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(server.run())
        yield client, server
        running.cancel()


async def run_pending_tasks() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


async def test_a_stream_carries_bytes_both_ways(
    client_and_session: tuple[FakeClient, RunningSession],
) -> None:
    client, running = client_and_session
    number = client.connection.open({"streamtype": "data"})
    client.connection.send(number, b"ping", ends=True)
    client.flush()
    stream = await running.streams.get()
    assert await stream.read() == b"ping"
    assert await stream.read() == b""
    await stream.write(b"pong")
    await stream.end()
    assert client.events[1:] == [
        DataReceived(number, b"pong", ends=False),
        DataReceived(number, b"", ends=True),
    ]
    assert running.session.connection.streams_open == 0


async def test_stream_reset_wakes_the_reader_and_fails_the_writer(
    client_and_session: tuple[FakeClient, RunningSession],
) -> None:
    client, running = client_and_session
    number = client.connection.open({})
    client.flush()
    stream = await running.streams.get()
    client.connection.reset(number)
    client.flush()
    assert await stream.read() == b""
    assert stream.broken.is_set()
    with pytest.raises(Disconnected):
        await stream.write(b"late")


async def test_full_stream_pauses_reading_from_the_connection(
    client_and_session: tuple[FakeClient, RunningSession],
) -> None:
    client, running = client_and_session
    number = client.connection.open({})
    client.connection.send(number, b"x" * (UNREAD_BYTES_MAX + 1))
    client.flush()
    stream = await running.streams.get()
    client.connection.send(number, b"rest", ends=True)
    client.flush()
    await run_pending_tasks()
    assert client.reads == 1
    assert len(await stream.read()) == UNREAD_BYTES_MAX + 1
    assert await stream.read() == b"rest"


async def test_client_disconnect_aborts_its_streams(
    client_and_session: tuple[FakeClient, RunningSession],
) -> None:
    client, running = client_and_session
    client.connection.open({})
    client.flush()
    stream = await running.streams.get()
    client.send_raw(b"")
    assert await stream.read() == b""
    assert stream.broken.is_set()


async def test_protocol_violation_gets_goaway_and_ends_the_session(
    client_and_session: tuple[FakeClient, RunningSession],
) -> None:
    client, running = client_and_session
    client.send_raw(frames.format_data(7, b"never opened"))
    await run_pending_tasks()
    assert client.events == [GoAwayReceived(frames.PROTOCOL_ERROR)]
    assert len(running.failures) == 1
