"""Proxied HTML is rewritten in every supported Content-Encoding, which is preserved."""

import gzip
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.streams.pages import PIECE_BYTES, Page, page_of

PAGE = b'<a href="/x">' + b"text " * 200 + b"</a"
EXPECTED = PAGE.replace(b"/x", b"/ours/x")


def raw_deflate(data: bytes) -> bytes:
    return zlib.compress(data, wbits=-15)


def raw_inflate(data: bytes) -> bytes:
    return zlib.decompress(data, wbits=-15)


def page(encoding: str = "", kind: str = "text/html; charset=utf-8", status: int = 200) -> Page:
    result = page_of(
        status, [("Content-Type", kind), ("Content-Encoding", encoding)], lambda url: "/ours" + url
    )
    assert result is not None
    return result


def rewrite(page: Page, *chunks: bytes) -> bytes:
    return b"".join([*(b"".join(page.feed(chunk)) for chunk in chunks), page.finish()])


@pytest.mark.parametrize(
    ("encoding", "encode", "decode"),
    [
        ("", bytes, bytes),
        ("identity", bytes, bytes),
        ("gzip", gzip.compress, gzip.decompress),
        ("X-Gzip", gzip.compress, gzip.decompress),
        ("deflate", zlib.compress, zlib.decompress),
        ("deflate", raw_deflate, raw_inflate),
    ],
)
def test_links_are_rewritten_in_every_encoding(
    encoding: str, encode: object, decode: object
) -> None:
    assert callable(encode)
    assert callable(decode)
    sent = encode(PAGE)
    assert decode(rewrite(page(encoding), sent)) == EXPECTED
    assert decode(rewrite(page(encoding), *(sent[at : at + 1] for at in range(len(sent))))) == (
        EXPECTED
    )
    assert rewrite(page(encoding)) == b""


def test_gzip_may_have_several_members_and_padding() -> None:
    sent = gzip.compress(PAGE[:50]) + gzip.compress(PAGE[50:]) + bytes(8)
    assert gzip.decompress(rewrite(page("gzip"), sent)) == EXPECTED


def test_output_is_flushed_after_each_chunk() -> None:
    sender = zlib.compressobj(wbits=31)
    sent = sender.compress(PAGE) + sender.flush(zlib.Z_SYNC_FLUSH)
    output = b"".join(page("gzip").feed(sent))
    assert zlib.decompressobj(31).decompress(output) == EXPECTED


def test_highly_compressed_input_is_expanded_in_chunks() -> None:
    sent = gzip.compress(bytes(10 * PIECE_BYTES))
    assert len(list(page("gzip").feed(sent))) == 10


@given(st.binary(min_size=1, max_size=40))
def test_malformed_gzip_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match="malformed compressed page"):
        rewrite(page("gzip"), data)


def test_truncated_gzip_is_rejected() -> None:
    with pytest.raises(ValueError, match="truncated"):
        rewrite(page("gzip"), gzip.compress(PAGE)[:-9])


@pytest.mark.parametrize(
    ("status", "headers"),
    [
        (200, []),
        (200, [("Content-Type", "text/plain")]),
        (200, [("Content-Type", "text/html"), ("Content-Encoding", "br")]),
        (302, [("Content-Type", "text/html"), ("Location", "/x")]),
        (206, [("Content-Type", "text/html")]),
    ],
)
def test_other_responses_are_not_rewritten(status: int, headers: list[tuple[str, str]]) -> None:
    assert page_of(status, headers, str) is None
