"""The request head cache does not change how requests are parsed."""

from dataclasses import dataclass

from hypothesis import given
from hypothesis import strategies as st

from pybernetes.transport.http.limits import HttpLimits
from pybernetes.transport.http.parser import RequestParser
from pybernetes.transport.http.request import NO_BODY, Body
from pybernetes.transport.http2 import Peer

LINES = (
    b"GET /a HTTP/1.1\r\n",
    b"GET /a?b=c HTTP/1.1\r\n",
    b"HEAD /a HTTP/1.1\r\n",
    b"DELETE /b HTTP/1.1\r\n",
    b"GET /a HTTP/1.0\r\n",
    b"GET  /a HTTP/1.1\r\n",
    b"\r\nGET /a HTTP/1.1\r\n",
    b"GET /\xff HTTP/1.1\r\n",
)
HEADS = (
    b"Host: h\r\n\r\n",
    b"Host: h\r\nAccept: x\r\n\r\n",
    b"Host: h\r\n\r\n\r\n",
    b"Accept: x\r\n\r\n",
    b"Host: h\r\nConnection: close\r\n\r\n",
    b"Host: h\r\nContent-Length: 0\r\n\r\n",
    b"Host: h\r\nContent-Length: 3\r\n\r\nabc",
    b"Host: h\r\nContent-Length: 3\r\n\r\nab",
    b"Host: h\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    b"Host: h\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n",
    b"Host: h\r\n",
    b"Host: h\r\n\r\nGET /c HTTP/1.1\r\nHost: h\r\n\r\n",
)


@dataclass
class Flow:
    """Flow control callbacks that do nothing."""

    def on_read_started(self, body: Body) -> None:
        """Ignore the request for more body data."""

    def on_read_stopped(self) -> None:
        """Ignore the end of the wait for body data."""

    def on_consumed(self, size: int) -> None:
        """Ignore the consumed byte count."""


def parser() -> RequestParser:
    return RequestParser(HttpLimits(pipelined_max=100), Peer("1.2.3.4:5", None), Flow())


def parser_state(request_parser: RequestParser) -> list[object]:
    requests: list[object] = [
        (
            *(each.method, each.target, each.path, each.query, each.version, dict(each.headers)),
            *(each.keep_alive, each.upgrade, each.body is NO_BODY, each.body.size),
        )
        for each in request_parser.requests
    ]
    error = (
        None
        if request_parser.error is None
        else (request_parser.error.status, request_parser.error.text)
    )
    return [
        *requests,
        error,
        request_parser.is_over,
        request_parser.in_head,
        request_parser.has_open_body,
        request_parser.held,
    ]


@given(st.lists(st.tuples(st.sampled_from(LINES), st.sampled_from(HEADS)), max_size=6))
def test_parsing_is_independent_of_chunk_boundaries(
    pieces: list[tuple[bytes, bytes]],
) -> None:
    one_shot, bytewise = parser(), parser()
    for line, head in pieces:
        one_shot.feed(line + head)
        for byte in line + head:  # byte by byte, so the head cache never hits
            bytewise.feed(bytes([byte]))
    assert parser_state(one_shot) == parser_state(bytewise)


def test_repeated_head_shares_headers_and_derived_values() -> None:
    request_parser = parser()
    for line in (LINES[0], LINES[0], LINES[1]):
        request_parser.feed(line + HEADS[1])
    first, second, third = request_parser.requests
    assert first.headers is second.headers
    assert third.headers.get("accept") == "x"
    assert (second.method, second.target) == ("GET", b"/a")
    calls: list[int] = []

    def derive(headers: object) -> str:
        calls.append(1)
        return "derived"

    assert first.headers.once(derive) == second.headers.once(derive) == "derived"
    assert calls == [1]
