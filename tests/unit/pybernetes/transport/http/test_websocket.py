import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import aiohttp
import pytest
from aiohttp import WSMsgType

from pybernetes.transport.http import websocket
from pybernetes.transport.http.reply import MessageTooBig

KEY = base64.b64encode(b"0123456789abcdef")


async def _echo(request: Any, reply: Any) -> None:
    socket = websocket.accept(request, reply, ("v5", "v4"), message_bytes_max=1 << 20)
    with suppress(MessageTooBig):
        while (message := await socket.receive()) is not None:
            if message == b"enough":
                await socket.close(4001, "enough")
            else:
                await socket.send(message)
    await socket.close()


@asynccontextmanager
async def connected_websocket(serve: Any, *protocols: str, **options: Any) -> AsyncIterator[Any]:
    async with serve(_echo) as server, aiohttp.ClientSession() as session:
        url = f"http://127.0.0.1:{server.front.port}/"
        async with (
            asyncio.timeout(10),
            session.ws_connect(url, protocols=protocols, max_msg_size=0, **options) as socket,
        ):
            yield socket


async def test_binary_and_text_messages_of_any_size_are_echoed(serve: Any) -> None:
    async with connected_websocket(serve) as socket:
        for size in (0, 1, 125, 126, 65_535, 65_536, 1 << 20):
            await socket.send_bytes(bytes(size))
            assert (await socket.receive_bytes()) == bytes(size)
        await socket.send_str("grüße")
        assert await socket.receive_bytes() == "grüße".encode()


async def test_best_common_subprotocol_is_negotiated(serve: Any) -> None:
    async with connected_websocket(serve, "v3", "v4", "v5") as socket:
        assert socket.protocol == "v5"
    async with connected_websocket(serve) as socket:
        assert socket.protocol is None


async def test_unsupported_subprotocol_gets_403(serve: Any) -> None:
    head = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    lines = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: v3\r\nSec-WebSocket-Key: "
    async with serve(_echo) as server:
        peer = await server.connect()
        peer.send(head + lines + KEY + b"\r\n\r\n")
        assert (await peer.response())[0] == 403


async def test_fragmented_message_is_reassembled(serve: Any) -> None:
    async with connected_websocket(serve) as socket:
        transport = socket._response.connection.transport
        mask = b"\0\0\0\0"
        transport.write(b"\x02\x81" + mask + b"a")
        for _ in range(100):
            transport.write(b"\x00\x80" + mask)
        transport.write(b"\x89\x82" + mask + b"hi" + b"\x00\x81" + mask + b"b" + b"\x80\x80" + mask)
        assert await socket.receive_bytes() == b"ab"


async def test_oversized_message_closes_with_1009(serve: Any) -> None:
    async with connected_websocket(serve) as socket:
        await socket.send_bytes(bytes((1 << 20) + 1))
        message = await socket.receive()
        assert (message.type, message.data) == (WSMsgType.CLOSE, websocket.TOO_BIG)
        assert message.extra.endswith("1048577 bytes exceeds the limit of 1048576 bytes")


async def test_close_frame_is_echoed_with_its_code(serve: Any) -> None:
    async with connected_websocket(serve, autoclose=False) as socket:
        await socket.close(code=4000)
        assert socket.close_code == 4000


async def test_server_close_carries_code_and_reason(serve: Any) -> None:
    async with connected_websocket(serve) as socket:
        await socket.send_bytes(b"enough")
        message = await socket.receive()
        assert (message.type, message.data, message.extra) == (WSMsgType.CLOSE, 4001, "enough")


async def test_a_broken_frame_is_a_protocol_error(serve: Any) -> None:
    async with connected_websocket(serve) as socket:
        socket._response.connection.transport.write(b"\xff\xff\xff\xff")
        message = await socket.receive()
        assert (message.type, message.data) == (WSMsgType.CLOSE, websocket.PROTOCOL_ERROR)


async def test_clients_ping_gets_a_pong(serve: Any) -> None:
    async with connected_websocket(serve, autoping=False) as socket:
        await socket.ping(b"hello")
        message = await socket.receive()
        assert (message.type, message.data) == (WSMsgType.PONG, b"hello")


@pytest.mark.parametrize(
    "lines",
    [
        b"Sec-WebSocket-Version: 12\r\nSec-WebSocket-Key: " + KEY,
        b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: short",
        b"Sec-WebSocket-Version: 13",
    ],
)
async def test_invalid_handshake_gets_400(serve: Any, lines: bytes) -> None:
    head = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    async with serve(_echo) as server:
        peer = await server.connect()
        peer.send(head + lines + b"\r\n\r\n")
        assert (await peer.response())[0] == 400
