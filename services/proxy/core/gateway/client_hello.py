"""Reads the server name (SNI) from a TLS ClientHello. Source: RFC 8446 and RFC 6066."""

import re
from typing import Final

HELLO_BYTES_MAX: Final = 32 << 10
"""Maximum ClientHello size, including record headers; with post-quantum key shares it is about 2
KiB.
"""

_HANDSHAKE = 22
_CLIENT_HELLO = 1
_SERVER_NAME = 0
_RECORD_HEADER_BYTES = 5
_MESSAGE_HEADER_BYTES = 4
_VERSION_AND_RANDOM_BYTES = 34
_HOST_NAME: Final = re.compile(rb"[\w.-]{1,254}")


class MalformedHello(ValueError):
    """The bytes are not a ClientHello."""


def server_name(data: bytes) -> str | int:
    """Return the server name (empty if none), or the number of bytes needed to parse further.

    Raises MalformedHello.
    """
    message = bytearray()
    start = 0
    while len(message) < _MESSAGE_HEADER_BYTES + int.from_bytes(message[1:4]):
        body = end = start + _RECORD_HEADER_BYTES
        if len(data) > start and data[start] != _HANDSHAKE:
            raise MalformedHello("not a TLS handshake")
        if len(data) >= body:
            end += int.from_bytes(data[body - 2 : body])
        if end > HELLO_BYTES_MAX:
            raise MalformedHello("the ClientHello is too large")
        if len(data) < end:
            return end
        message += data[body:end]
        start = end
    if message[0] != _CLIENT_HELLO:
        raise MalformedHello("not a ClientHello")
    hello, _ = _vector(memoryview(message)[1:], 3)
    return _name_in(hello[_VERSION_AND_RANDOM_BYTES:])


def _name_in(rest: memoryview) -> str:
    for length_bytes in (1, 2, 1):  # session ID, cipher suites, compression methods
        _, rest = _vector(rest, length_bytes)
    extensions = _vector(rest, 2)[0] if rest else rest
    while extensions:
        kind = int.from_bytes(extensions[:2])
        extension, extensions = _vector(extensions[2:], 2)
        if kind == _SERVER_NAME:
            name = bytes(_vector(_vector(extension, 2)[0][1:], 2)[0])
            if not _HOST_NAME.fullmatch(name):
                raise MalformedHello("malformed server name")
            return name.decode().lower().removesuffix(".")
    return ""


def _vector(data: memoryview, length_bytes: int) -> tuple[memoryview, memoryview]:
    """Split a length-prefixed field from the remaining bytes."""
    end = length_bytes + int.from_bytes(data[:length_bytes])
    if len(data) < end:
        raise MalformedHello("truncated ClientHello")
    return data[length_bytes:end], data[end:]
