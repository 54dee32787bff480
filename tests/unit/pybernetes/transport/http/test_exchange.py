"""One HTTP exchange with a proxy backend, over a fake connection."""

import pytest

from pybernetes.formats.http1 import HEAD_BYTES_MAX
from pybernetes.machinery.errors import Unavailable
from pybernetes.transport.http.exchange import Exchange


class FakeConnection:
    """A fake connection that returns its chunks one by one, then EOF."""

    def __init__(self, *chunks: bytes) -> None:
        self._pieces = list(chunks)
        self.written = b""

    async def read(self) -> bytes:
        return self._pieces.pop(0) if self._pieces else b""

    async def write(self, data: bytes) -> None:
        self.written += data


async def read_response(*chunks: bytes, method: str = "GET") -> tuple[int, bytes]:
    exchange = Exchange(FakeConnection(*chunks), method)
    head = await exchange.head()
    return head.status, b"".join([chunk async for chunk in exchange.body()])


@pytest.mark.parametrize(
    ("pieces", "expected"),
    [
        ((b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",), (200, b"hello")),
        (
            (
                b"HTTP/1.1 200 OK\r\nTransfer-",
                b"Encoding: chunked\r\n\r\n2\r\nhe",
                b"\r\n0\r\n\r\n",
            ),
            (200, b"he"),
        ),
        ((b"HTTP/1.0 200 OK\r\n\r\nuntil", b" the end"), (200, b"until the end")),
        ((b"HTTP/1.1 204 No Content\r\n\r\n",), (204, b"")),
        (
            (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n",),
            (404, b""),
        ),
    ],
)
async def test_response_body_is_read_in_every_framing(
    pieces: tuple[bytes, ...], expected: tuple[int, bytes]
) -> None:
    assert await read_response(*pieces) == expected


async def test_header_size_limit_excludes_the_body() -> None:
    body = b"x" * 2 * HEAD_BYTES_MAX
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body)
    assert await read_response(head + body) == (200, body)
    with pytest.raises(Unavailable, match="too large"):
        await read_response(b"HTTP/1.1 200 OK\r\nX: ", body)


async def test_framing_headers_and_those_that_connection_names_are_dropped() -> None:
    fields = b"Connection: close, X-Hop\r\nX-Hop: 1\r\nContent-Length: 5\r\nA: b\r\n"
    head = await Exchange(FakeConnection(b"HTTP/1.1 200 OK\r\n%b\r\n" % fields), "GET").head()
    assert (head.fields, head.size) == ([("A", "b")], 5)


async def test_head_response_has_no_body() -> None:
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"
    assert await read_response(head, method="HEAD") == (200, b"")


@pytest.mark.parametrize(
    ("pieces", "message"),
    [
        ((), "EOF"),
        ((b"no http at all\r\n\r\n",), "malformed HTTP response"),
        ((b"HTTP/1.1 200 OK\r\nX: " + b"x" * (70 << 10),), "too large"),
        ((b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel",), "unexpected EOF"),
    ],
)
async def test_malformed_or_truncated_response_is_unavailable(
    pieces: tuple[bytes, ...], message: str
) -> None:
    with pytest.raises(Unavailable, match=message):
        await read_response(*pieces)


async def test_bytes_after_switching_protocols_are_kept() -> None:
    head = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n"
    exchange = Exchange(FakeConnection(head + b"early"), "GET")
    assert (await exchange.head()).status == 101
    assert exchange.rest == b"early"


async def test_request_is_serialised_and_header_injection_is_rejected() -> None:
    pipe = FakeConnection()
    exchange = Exchange(pipe, "GET")
    await exchange.send_request("/a?b", [("Host", "x")])
    assert pipe.written == b"GET /a?b HTTP/1.1\r\nHost: x\r\n\r\n"
    with pytest.raises(ValueError, match="line break"):
        await exchange.send_request("/", [("X", "a\r\nY: b")])
