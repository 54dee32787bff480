"""`SpdySession` over an in-memory pipe, with a client that the test drives."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from pybernetes.streaming.spdy import UNREAD_BYTES_MAX, SpdySession, SpdyStream
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.spdy import frames
from pybernetes.transport.spdy.connection import Connection, DataReceived, GoAwayReceived

WAIT_S = 5.0


class Played:
    """A fake client whose output is queued for the session to read."""

    def __init__(self) -> None:
        self.connection = Connection(is_server=False)
        self.heard: list[object] = []
        self.reads = 0
        self._said: asyncio.Queue[bytes] = asyncio.Queue()

    async def read(self) -> bytes:
        self.reads += 1
        return await self._said.get()

    async def write(self, data: bytes) -> None:
        self.heard += self.connection.receive(data)

    def say(self) -> None:
        self._said.put_nowait(self.connection.take())

    def say_raw(self, data: bytes) -> None:
        self._said.put_nowait(data)


class Served:
    """A running session and the streams that it has accepted."""

    def __init__(self, client: Played) -> None:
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
async def both() -> AsyncIterator[tuple[Played, Served]]:
    client = Played()
    served = Served(client)
    async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(served.run())
        yield client, served
        running.cancel()


async def settled() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


async def test_a_stream_carries_bytes_both_ways(both: tuple[Played, Served]) -> None:
    client, served = both
    number = client.connection.open({"streamtype": "data"})
    client.connection.send(number, b"ping", ends=True)
    client.say()
    stream = await served.streams.get()
    assert await stream.read() == b"ping"
    assert await stream.read() == b""
    await stream.write(b"pong")
    await stream.end()
    assert client.heard[1:] == [
        DataReceived(number, b"pong", ends=False),
        DataReceived(number, b"", ends=True),
    ]
    assert served.session.connection.streams_open == 0


async def test_who_resets_a_stream_wakes_its_reader_and_stops_its_writer(
    both: tuple[Played, Served],
) -> None:
    client, served = both
    number = client.connection.open({})
    client.say()
    stream = await served.streams.get()
    client.connection.reset(number)
    client.say()
    assert await stream.read() == b""
    assert stream.broken.is_set()
    with pytest.raises(Disconnected):
        await stream.write(b"late")


async def test_nothing_more_is_read_while_a_stream_has_too_much(
    both: tuple[Played, Served],
) -> None:
    client, served = both
    number = client.connection.open({})
    client.connection.send(number, b"x" * (UNREAD_BYTES_MAX + 1))
    client.say()
    stream = await served.streams.get()
    client.connection.send(number, b"rest", ends=True)
    client.say()
    await settled()
    assert client.reads == 1
    assert len(await stream.read()) == UNREAD_BYTES_MAX + 1
    assert await stream.read() == b"rest"


async def test_streams_end_with_the_client(both: tuple[Played, Served]) -> None:
    client, served = both
    client.connection.open({})
    client.say()
    stream = await served.streams.get()
    client.say_raw(b"")
    assert await stream.read() == b""
    assert stream.broken.is_set()


async def test_a_client_that_breaks_the_rules_is_told_and_left(
    both: tuple[Played, Served],
) -> None:
    client, served = both
    client.say_raw(frames.data(7, b"never opened"))
    await settled()
    assert client.heard == [GoAwayReceived(frames.PROTOCOL_ERROR)]
    assert len(served.failures) == 1
