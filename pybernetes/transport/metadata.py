"""Converts between gRPC metadata and HTTP/2 headers."""

import re
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable
from typing import Any, Final

import grpc

Pairs = Iterable[tuple[str, str | bytes]]

_KEY = re.compile(r"[0-9a-z_.-]+")
_VALUE = re.compile(r"[ -~]*")  # printable ASCII
_PSEUDO_HEADER_START: Final = ord(":")

_RESERVED: Final = frozenset(
    {
        b"content-type",
        b"te",
        b"grpc-timeout",
        b"grpc-encoding",
        b"grpc-accept-encoding",
        b"grpc-status",
        b"grpc-message",
        b"host",
        b"content-length",
    }
)
"""Headers that belong to the protocol, not to the application."""


def to_headers(metadata: Pairs | None) -> list[tuple[bytes, bytes]]:
    """Convert metadata to headers; raise ValueError for an invalid key or value."""
    headers = []
    for key, value in metadata or ():
        if not _KEY.fullmatch(key):
            raise ValueError(f"metadata was invalid: key {key!r}")
        if key.endswith("-bin"):  # gRPC sends such a key's value as base64 without padding
            raw = value.encode() if isinstance(value, str) else value
            headers.append((key.encode(), b64encode(raw).rstrip(b"=")))
            continue
        text = value.decode("latin-1") if isinstance(value, bytes) else value
        if not _VALUE.fullmatch(text):
            raise ValueError(f"metadata was invalid: value of {key!r}")
        headers.append((key.encode(), text.encode()))
    return headers


def from_headers(headers: Iterable[tuple[bytes, bytes]]) -> tuple[tuple[str, Any], ...]:
    """Extract the application metadata from headers, in order; -bin values are bytes."""
    pairs: list[tuple[str, Any]] = []
    for key, value in headers:
        if key in _RESERVED or key[0] == _PSEUDO_HEADER_START:
            continue
        name = key.decode("latin-1")
        if key.endswith(b"-bin"):
            for part in value.split(b","):  # repeated headers may have been joined with commas
                raw = _decode_base64(part)
                if raw is not None:
                    pairs.append((name, raw))
        else:
            pairs.append((name, value.decode("latin-1")))
    return tuple(pairs)


def metadata_of(headers: Iterable[tuple[bytes, bytes]]) -> grpc.aio.Metadata:
    """Return `from_headers` as a `grpc.aio.Metadata`."""
    return grpc.aio.Metadata(*from_headers(headers))


def _decode_base64(text: bytes) -> bytes | None:
    """Decode base64 with or without padding; return None if it is invalid."""
    try:
        return b64decode(text + b"=" * (-len(text) % 4))
    except Base64Error:
        return None
