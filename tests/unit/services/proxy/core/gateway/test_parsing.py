"""Tests the gateway's own parsers with malformed and mutated input.

For a longer run, set GATEWAY_FUZZ_CASES=1000000 and pass `--timeout 0`.
"""

import os
import posixpath
import random
import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

import h11
import pytest

from pybernetes.formats.http1 import (
    HEAD_BYTES_MAX,
    HEADERS_MAX,
    HttpError,
    RequestReader,
    ResponseReader,
    format_last_chunk,
)
from pybernetes.services.proxy.core.gateway import client_hello, http1, paths
from pybernetes.services.proxy.core.gateway.messages import HOP_BY_HOP, NOT_FORWARDED, trailers_of

CASES = int(os.environ.get("GATEWAY_FUZZ_CASES", "1500"))

POST = b"POST / HTTP/1.1\r\nHost: a\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
CHUNKS = b"4;x=y\r\n\r\n\r\n\r\n1\r\n!\r\n0\r\nSum: 1\r\n\r\n"
REQUESTS = (
    b"GET /a?b HTTP/1.1\r\nHost: a\r\nEmpty:\r\nConnection: x\r\nX: y\r\n\r\n",
    POST + b"Expect: 100-continue\r\nContent-Length: 3\r\n\r\nabc",
    POST + CHUNKED + CHUNKS,
    POST + b"Connection: upgrade\r\nUpgrade: websocket\r\nContent-Length: 1\r\n\r\n!",
    b"\r\nGET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
)
RESPONSES = (
    b"HTTP/1.1 200 OK\r\nA: b\r\nContent-Length: 2\r\n\r\nok",
    b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n",
    b"HTTP/1.1 200 OK\r\n" + CHUNKED + CHUNKS,
)
INSERTS = (*b"\r|\n|\r\n| |\t|\0|:|,|0|-|\xff|Content-Length: 1\r\n".split(b"|"), CHUNKED[:-2])


def mutations(samples: Sequence[bytes], joined_max: int = 3) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield mutated input, both whole and in chunks."""
    rng = random.Random(1)
    for _ in range(CASES):
        data = b"".join(rng.choices(samples, k=rng.randint(1, joined_max)))
        for _ in range(rng.randint(0, 3)):
            at = rng.randrange(len(data))
            new = rng.choice((*INSERTS, b"", rng.randbytes(1)))
            data = data[:at] + new + data[at + rng.choice((0, 0, 1, 2)) :]
        cuts = sorted(rng.sample(range(1, len(data)), min(rng.choice((1, 30)), len(data) - 1)))
        yield data, [data[a:b] for a, b in zip([0, *cuts], [*cuts, None], strict=True)]


def read(chunks: Sequence[bytes], *, is_request: bool = True) -> tuple[list[Any], int]:
    """Return the complete messages as (head, body, trailers), and the status of an error."""
    reader: Any = RequestReader(NOT_FORWARDED) if is_request else ResponseReader(HOP_BY_HOP)
    messages: list[Any] = []
    head = None
    body = b""
    try:
        for chunk in chunks:
            reader.pending += chunk
            while reader.pending:
                if reader.is_complete:
                    head = (
                        http1.read_request(reader)
                        if is_request
                        else http1.read_response(reader, b"GET")
                    )
                    body = b""
                else:
                    body += reader.read_body()
                if head is not None and reader.is_complete:
                    messages.append((head, body, trailers_of(reader.trailers)))
    except HttpError as error:
        return messages, error.status
    return messages, 0


def summary(messages: list[Any]) -> list[Any]:
    return [([getattr(head, name) for name in head.__slots__], *rest) for head, *rest in messages]


@pytest.mark.parametrize(
    "rest",
    [
        b"Content-Length: 1\r\n" + CHUNKED,
        CHUNKED[:-2] + b"Content-Length: 1\r\n\r\n",
        CHUNKED[:-2] + CHUNKED,
        b"Content-Length: 1\r\nContent-Length: 1\r\n\r\n",
        b"Content-Length: 1, 1\r\n\r\n",
        b"Content-Length: +1\r\n\r\n",
        b"Content-Length: %b\r\n\r\n" % (b"0" * 5_000),
        b"Content-Length : 1\r\n\r\n",
        b"Transfer-Encoding: identity\r\n\r\n",
        b"Transfer-Encoding:\r\n chunked\r\n\r\n",
        b"A: b\nContent-Length: 1\r\n\r\n",
        CHUNKED + b"1\na\r\n",
        CHUNKED + b"1\r\nab\r\n",
        CHUNKED + b"10000000000000001\r\n",
        CHUNKED + b"1;" + b"x" * 70_000,
    ],
    ids=lambda rest: repr(rest[:60]),
)
def test_ambiguous_framing_is_400(rest: bytes) -> None:
    assert read([POST + rest]) == ([], 400)


def test_request_head_limits_are_enforced_at_the_boundary() -> None:
    room = HEAD_BYTES_MAX - len(POST + b"A: \r\n\r\n")
    assert [read([POST + b"A: %b\r\n\r\n" % (b"x" * n)])[1] for n in (room, room + 1)] == [0, 431]
    counts = (HEADERS_MAX, HEADERS_MAX + 1)
    assert [read([POST + b"A: b\r\n" * n + b"\r\n"])[1] for n in counts] == [0, 431]


@pytest.mark.core
@pytest.mark.parametrize("is_request", [True, False])
def test_parsing_is_independent_of_chunk_boundaries(is_request: bool) -> None:
    accepted = 0
    for data, chunks in mutations(REQUESTS if is_request else RESPONSES):
        unsplit, split = (read(each, is_request=is_request) for each in ([data], chunks))
        assert (summary(unsplit[0]), unsplit[1]) == (summary(split[0]), split[1]), chunks
        accepted += len(unsplit[0])
    assert accepted > CASES / 2


@pytest.mark.core
def test_forwarded_requests_parse_identically_in_a_reference_parser() -> None:
    for data, _ in mutations(REQUESTS):
        for request, body, trailers in read([data])[0]:
            # h11 rejects non-ASCII targets; nginx and Go accept them
            if not request.target.isascii():
                continue
            sent = http1.format_request(request, body, is_end=not trailers)
            other = h11.Connection(h11.SERVER)
            other.receive_data(sent + (format_last_chunk(trailers) if trailers else b""))
            head = other.next_event()
            received = b""
            while isinstance(event := other.next_event(), h11.Data):
                received += event.data
            assert isinstance(head, h11.Request)
            assert isinstance(event, h11.EndOfMessage)
            assert (head.target, received, other.trailing_data[0]) == (request.target, body, b""), (
                data
            )


def test_path_normalization_is_idempotent_and_prevents_path_traversal() -> None:
    rng = random.Random(1)
    parts = [*"///.ab\\;%é", "..", "%2e", "%2E", "%2f", "%5c", "%3b", "%25", "%41"]
    for _ in range(CASES):
        path = "/" + "".join(rng.choices(parts, k=rng.randint(0, 8)))
        try:
            normal = paths.normalize(path)
            lenient = paths.lenient_reading(normal)
        except HttpError:
            assert not paths.is_plain(path)
            continue
        assert paths.normalize(normal) == normal
        assert not paths.is_plain(path) or path == normal == lenient
        decoded = [each for each in unquote(normal).split("/") if each]
        assert posixpath.normpath("/" + "/".join(decoded)) == "/" + "/".join(decoded)


def hello(name: str | None) -> bytes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    outgoing = ssl.MemoryBIO()
    context.check_hostname = False
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=name).do_handshake()
    return outgoing.read()


def test_sni_is_parsed_from_single_or_fragmented_tls_records() -> None:
    unsplit = hello("Shop.example")
    records = b"".join(b"\x16\x03\x01\x00\x01%c" % byte for byte in unsplit[5:])
    assert client_hello.server_name(unsplit) == client_hello.server_name(records) == "shop.example"
    assert client_hello.server_name(hello(None)) == ""
    assert client_hello.server_name(unsplit[:-1]) == len(unsplit)


def test_corrupt_client_hello_parses_needs_more_data_or_is_rejected() -> None:
    for data, _ in mutations([hello("shop.example")], joined_max=1):
        with suppress(client_hello.MalformedHello):
            result = client_hello.server_name(data)
            assert isinstance(result, str) or len(data) < result <= client_hello.HELLO_BYTES_MAX
