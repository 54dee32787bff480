"""Request methods in HTTP/1.1."""

import pytest

from pybernetes.formats import http1
from pybernetes.formats.http1 import HttpError

REST = b" /a HTTP/1.1\r\nHost: a\r\n"
SMUGGLED = b"DELETE" + REST + b"\r\n"
NAMES = http1.FRAMING | {b"host", b"upgrade"}
LONGEST = b"M" * http1.METHOD_BYTES_MAX


def read(data: bytes, chunk_bytes: int) -> list[tuple[bytes, bytes]]:
    """Return the method and the body of each request."""
    reader = http1.RequestReader(NAMES)
    requests = list[tuple[bytes, bytes]]()
    for start in range(0, len(data), chunk_bytes):
        reader.pending += data[start : start + chunk_bytes]
        while reader.pending:
            if not reader.is_complete:
                requests[-1] = requests[-1][0], requests[-1][1] + reader.read_body()
            elif reader.read_head():
                requests.append((reader.method, b""))
    return requests


@pytest.mark.parametrize("chunk_bytes", [1, 5, 1_000])
def test_any_token_is_a_method_and_does_not_change_the_framing(chunk_bytes: int) -> None:
    sized = b"Content-Length: %d\r\n\r\n%b" % (len(SMUGGLED), SMUGGLED)
    chunked = http1.CHUNKED + b"\r\n" + http1.format_chunk(SMUGGLED) + http1.format_last_chunk([])
    for method in (b"LIST", b"VERSION-CONTROL", b"GETS", b"GE", b"PLAY", b"get", b"!~1", LONGEST):
        data = b"".join(method + REST + each for each in (b"\r\n", sized, chunked))
        data += b"POST" + REST + b"\r\n" + b"\r\nBAN" + REST + b"\r\n"
        assert read(data, chunk_bytes) == [
            (method, b""),
            (method, SMUGGLED),
            (method, SMUGGLED),
            (b"POST", b""),
            (b"BAN", b""),
        ]


@pytest.mark.parametrize("chunk_bytes", [1, 1_000])
def test_a_method_that_is_not_a_token_is_400(chunk_bytes: int) -> None:
    for method in (
        b"",
        b" BAN",
        b"BAN\t",
        b"B\r\nAN",
        b"B\0",
        b"B:",
        b"\xc4",
        b"B N",
        LONGEST + b"M",
    ):
        with pytest.raises(HttpError) as raised:
            read(method + REST + b"\r\n", chunk_bytes)
        assert raised.value.status == 400, method


def test_an_incomplete_method_starts_a_head_so_that_its_timeout_applies() -> None:
    reader = http1.RequestReader(NAMES)
    reader.pending = b"LIS"
    assert (reader.read_head(), reader.pending, reader.head_bytes) == (False, b"", 3)
