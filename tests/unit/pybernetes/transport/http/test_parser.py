import random

import pytest

from pybernetes.transport.http.limits import HttpLimits
from pybernetes.transport.http.parser import RequestParser
from pybernetes.transport.http.request import Request, _NoFlow
from pybernetes.transport.http2 import Peer

HOST = b"Host: a\r\n"


def parser(**limits: int) -> RequestParser:
    return RequestParser(HttpLimits(**limits), Peer("1.2.3.4:5", None), _NoFlow())


def error_status(data: bytes, **limits: int) -> int:
    """Return the error status for some input, or 0 if it is accepted."""
    request_parser = parser(**limits)
    request_parser.feed(data)
    assert request_parser.has_stopped is (request_parser.error is not None)
    return request_parser.error.status if request_parser.error is not None else 0


def parse_one(data: bytes) -> Request:
    request_parser = parser()
    request_parser.feed(data)
    assert request_parser.error is None
    return request_parser.requests.popleft()


@pytest.mark.parametrize(
    ("head", "status"),
    [
        (b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n", 400),
        (b"Transfer-Encoding: chunked\r\nContent-Length: 3\r\n", 400),
        (b"Content-Length: 3\r\nContent-Length: 3\r\n", 400),
        (b"Content-Length: 3\r\nContent-Length: 4\r\n", 400),
        (b"Content-Length: 3, 3\r\n", 400),
        (b"Content-Length: +3\r\n", 400),
        (b"Content-Length: -3\r\n", 400),
        (b"Content-Length: 0x3\r\n", 400),
        (b"Content-Length: 99999999999999999999\r\n", 400),
        (b"Content-Length:\r\n", 400),
        (b"Content-Length : 3\r\n", 400),
        (b"Transfer-Encoding: gzip, chunked\r\n", 501),
        (b"Transfer-Encoding: , chunked\r\n", 501),
        (b"Transfer-Encoding: xchunked\r\n", 400),
        (b"Transfer-Encoding: identity\r\n", 400),
        (b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", 400),
        (b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n", 400),
        (b"Transfer-Encoding:\r\n", 400),
        (b"Transfer-Encoding\r\n : chunked\r\n", 400),
        (b"X: a\r\n Content-Length: 3\r\n", 400),
        (b"X: a\nContent-Length: 3\r\n", 400),
        (b"X: a\rContent-Length: 3\r\n", 400),
        (b"X: a\0b\r\n", 400),
        (b": a\r\n", 400),
        (b"A b: c\r\n", 400),
        (b"Host: b\r\n", 400),
    ],
)
def test_ambiguous_framing_is_rejected(head: bytes, status: int) -> None:
    data = b"POST / HTTP/1.1\r\n" + HOST + head + b"\r\n0\r\n\r\nGET /smuggled HTTP/1.1\r\n\r\n"
    request_parser = parser()
    request_parser.feed(data)
    assert request_parser.error is not None
    assert request_parser.error.status == status
    assert [request.path for request in request_parser.requests] == []


@pytest.mark.parametrize(
    ("line", "status"),
    [
        (b"GET / HTTP/1.0", 0),
        (b"GET / HTTP/2.0", 505),
        (b"GET / HTTP/0.9", 505),
        (b"GET / HTTP/1.2", 400),
        (b"GET /", 505),
        (b"BREW / HTTP/1.1", 0),
        (b"GET x HTTP/1.1", 400),
        (b"GET /a#b HTTP/1.1", 400),
        (b"GET /\xff HTTP/1.1", 400),
        (b"CONNECT a:1 HTTP/1.1", 400),
        (b"GET  / HTTP/1.1", 0),  # llhttp accepts this, and it is unambiguous
        (b"GET ftp://a/ HTTP/1.1", 400),
    ],
)
def test_invalid_request_line_is_rejected(line: bytes, status: int) -> None:
    assert error_status(line + b"\r\n" + HOST + b"\r\n") == status


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        (b"/", "/", []),
        (b"/a%2Fb%20c", "/a/b c", []),
        (b"/a?b=c%20d&e&b=+", "/a", [("b", "c d"), ("e", ""), ("b", " ")]),
        (b"http://a.example/b?c=d", "/b", [("c", "d")]),
        (b"http://a.example?c=d", "/", [("c", "d")]),
        (b"https://a.example", "/", []),
        (b"/%ff", "/\N{REPLACEMENT CHARACTER}", []),
    ],
)
def test_origin_and_absolute_form_targets_are_parsed(
    target: bytes, path: str, query: list[tuple[str, str]]
) -> None:
    request = parse_one(b"GET " + target + b" HTTP/1.1\r\n" + HOST + b"\r\n")
    assert (request.path, request.query, request.target) == (path, query, target)


def test_asterisk_form_target_is_parsed() -> None:
    assert parse_one(b"OPTIONS * HTTP/1.1\r\n" + HOST + b"\r\n").path == "*"


def test_headers_are_case_insensitive_and_repeats_are_joined() -> None:
    lines = b"ACCEPT: a \r\naccept:\tb\r\nCookie: c\r\ncookie: d\r\nX-Empty:\r\n"
    headers = parse_one(b"GET / HTTP/1.1\r\n" + HOST + lines + b"\r\n").headers
    assert headers["Accept"] == "a, b"
    assert headers.all("accept") == ["a", "b"]
    assert headers["COOKIE"] == "c; d"
    assert headers["x-empty"] == ""
    assert "missing" not in headers
    assert set(headers) == {"host", "accept", "cookie", "x-empty"}


def test_http_1_1_needs_a_host_and_1_0_does_not() -> None:
    assert error_status(b"GET / HTTP/1.1\r\n\r\n") == 400
    assert error_status(b"GET / HTTP/1.0\r\n\r\n") == 0


def test_chunked_encoding_requires_http_1_1() -> None:
    head = b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"
    assert error_status(head) == 400


def test_target_size_header_size_and_header_count_are_limited() -> None:
    long = b"GET /" + b"x" * 200 + b" HTTP/1.1\r\n" + HOST + b"\r\n"
    many = b"GET / HTTP/1.1\r\n" + HOST + b"X: y\r\n" * 20 + b"\r\n"
    assert error_status(long, target_bytes_max=100) == 414
    assert error_status(long, head_bytes_max=100) == 431
    assert error_status(many, headers_max=19) == 431
    assert error_status(long + many, target_bytes_max=205, head_bytes_max=230, headers_max=20) == 0


@pytest.mark.core
@pytest.mark.parametrize(("header", "body", "status"), [(1_000, 0, 431), (900, 5_000, None)])
def test_the_header_limit_does_not_depend_on_how_a_request_is_split(
    header: int, body: int, status: int | None
) -> None:
    fields = b"Content-Length: %d\r\nX: %b\r\n" % (body, b"x" * header)
    data = b"POST / HTTP/1.1\r\n" + HOST + fields + b"\r\n" + b"y" * body
    for split in range(1_100):
        request_parser = parser(head_bytes_max=1_000)
        request_parser.feed(data[:split])
        request_parser.feed(data[split:])
        assert (request_parser.error and request_parser.error.status) == status, split


def test_oversized_headers_are_rejected_before_they_end() -> None:
    request_parser = parser(head_bytes_max=1_000)
    request_parser.feed(b"GET / HTTP/1.1\r\nX: ")
    for _ in range(200):
        request_parser.feed(b"x" * 10)
    assert request_parser.error is not None
    assert request_parser.error.status == 431


def test_endless_trailers_are_refused() -> None:
    request_parser = parser(head_bytes_max=1_000)
    request_parser.feed(
        b"POST / HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked\r\n\r\n0\r\nX: "
    )
    for _ in range(200):
        request_parser.feed(b"x" * 10)
    assert request_parser.has_stopped
    assert not request_parser.requests[0].body.is_complete


def test_endless_chunk_extensions_are_refused() -> None:
    request_parser = parser(head_bytes_max=1_000)
    request_parser.feed(b"POST / HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked\r\n\r\n1;")
    for _ in range(200):
        request_parser.feed(b"x" * 10)
    assert request_parser.has_stopped


def test_one_byte_chunks_are_accepted() -> None:
    request_parser = parser(head_bytes_max=1_000)
    request_parser.feed(b"POST / HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked\r\n\r\n")
    for _ in range(5_000):
        request_parser.feed(b"1\r\nx\r\n")
    request_parser.feed(b"0\r\n\r\n")
    body = request_parser.requests.popleft().body
    assert (body.is_complete, body.size) == (True, 5_000)


def test_bytes_after_an_upgrade_request_are_buffered() -> None:
    head = (
        b"GET / HTTP/1.1\r\n" + HOST + b"Connection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n"
    )
    request_parser = parser()
    request_parser.feed(head + b"\r\n\x81")
    request_parser.feed(b"\x82")
    assert request_parser.requests.popleft().upgrade == "websocket"
    assert request_parser.take_upgrade_bytes() == b"\x81\x82"


def test_parsing_resumes_after_a_declined_upgrade() -> None:
    request_parser = parser()
    request_parser.feed(
        b"GET /1 HTTP/1.1\r\n" + HOST + b"Connection: Upgrade\r\nUpgrade: h2c\r\n\r\nGET /2 "
    )
    request_parser.feed(b"HTTP/1.1\r\n" + HOST + b"\r\n")
    assert [request.path for request in request_parser.requests] == ["/1"]
    request_parser.resume_http()
    assert [request.path for request in request_parser.requests] == ["/1", "/2"]
    assert request_parser.unread_bytes == 0


@pytest.mark.parametrize("cut", [1, 3, 1_000])
@pytest.mark.parametrize(
    ("framing", "body"),
    [
        (b"Content-Length: 27", b"GET /smuggled HTTP/1.1\r\n\r\nx"),
        (b"Transfer-Encoding: chunked", b"1b\r\nGET /smuggled HTTP/1.1\r\n\r\nx\r\n0\r\n\r\n"),
    ],
)
def test_upgrade_is_ignored_for_a_request_with_a_body(
    cut: int, framing: bytes, body: bytes
) -> None:
    upgrade_headers = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
    data = b"POST /1 HTTP/1.1\r\n" + HOST + upgrade_headers + framing + b"\r\n\r\n" + body
    data += b"GET /2 HTTP/1.1\r\n" + HOST + b"\r\n"
    request_parser = parser()
    for at in range(0, len(data), cut):
        request_parser.feed(data[at : at + cut])
    first, second = request_parser.requests
    assert (first.path, first.upgrade, first.body.size) == ("/1", "", 27)
    assert second.path == "/2"
    assert request_parser.upgrade_bytes is None


@pytest.mark.parametrize("seed", range(20))
def test_parsing_is_independent_of_read_boundaries(seed: int) -> None:
    rng = random.Random(seed)
    body = rng.randbytes(rng.randrange(50))
    data = b"\r\nPOST /a?b HTTP/1.1\r\n" + HOST + b"Content-Length: %d\r\n\r\n" % len(body) + body
    data += b"PUT /c HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked\r\n\r\n"
    data += b"%x\r\n%b\r\n0\r\nT: u\r\n\r\n" % (len(body) + 1, body + b"x")
    data += b"GET /d HTTP/1.1\r\n" + HOST + b"Connection: close\r\n\r\n"
    request_parser = parser()
    while data:
        size = rng.randrange(1, 12)
        request_parser.feed(data[:size])
        data = data[size:]
    parsed = [
        (request.method, request.path, request.body.size, request.keep_alive)
        for request in request_parser.requests
    ]
    assert parsed == [
        ("POST", "/a", len(body), True),
        ("PUT", "/c", len(body) + 1, True),
        ("GET", "/d", 0, False),
    ]
