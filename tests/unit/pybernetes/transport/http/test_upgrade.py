import asyncio
from typing import Any

import pytest

HEAD = b"GET /%b HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: shout\r\n\r\n"


async def _shout(request: Any, reply: Any) -> None:
    if request.path != "/shout":
        await reply.respond(200, (), request.path.encode())
        return
    duplex = reply.upgrade((("X", "y"),))
    while data := await duplex.read():
        await duplex.write(data.upper())
    await duplex.write(b"bye")


async def test_upgraded_connection_carries_raw_bytes(serve: Any) -> None:
    async with serve(_shout) as server:
        peer = await server.connect()
        peer.send(HEAD % b"shout" + b"early")
        head = await peer.head()
        assert head.startswith(b"HTTP/1.1 101 Switching Protocols\r\n")
        assert b"Connection: Upgrade\r\nUpgrade: shout\r\n" in head
        assert await peer.reader.readexactly(5) == b"EARLY"
        peer.send(b"GET / HTTP")
        assert await peer.reader.readexactly(10) == b"GET / HTTP"


async def test_declined_upgrade_is_served_as_a_normal_request(serve: Any) -> None:
    async with serve(_shout) as server:
        peer = await server.connect()
        peer.send(HEAD % b"1" + HEAD % b"2" + b"GET /3 HTTP/1.1\r\nHost: a\r\n\r\n")
        assert [(await peer.response())[1] for _ in range(3)] == [b"/1", b"/2", b"/3"]


async def test_upgrade_without_an_upgrade_request_is_400(serve: Any) -> None:
    async with serve(_shout) as server:
        response = await server.request(
            b"GET /shout HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
        )
        assert response.startswith(b"HTTP/1.1 400 ")


@pytest.mark.core
async def test_upgraded_connection_applies_backpressure(serve: Any) -> None:
    release = asyncio.Event()
    received_bytes = 0

    async def handle(request: Any, reply: Any) -> None:
        nonlocal received_bytes
        duplex = reply.upgrade(())
        await release.wait()
        while data := await duplex.read():
            received_bytes += len(data)
            if received_bytes == 32 << 20:
                await duplex.write(b"all")

    async with serve(handle) as server, asyncio.timeout(10):
        peer = await server.connect()
        peer.send(HEAD % b"")
        await peer.head()
        peer.send(bytes(32 << 20))
        sent = asyncio.ensure_future(peer.writer.drain())
        await asyncio.wait({sent}, timeout=0.3)
        assert not sent.done()
        release.set()
        await sent
        assert await peer.reader.readexactly(3) == b"all"
