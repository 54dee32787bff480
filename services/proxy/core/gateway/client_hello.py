"""Reads the server name (SNI) from a TLS ClientHello. Source: RFC 8446 and RFC 6066."""

import re
from typing import Final

HELLO_BYTES_MAX: Final = 32 << 10
"""Maximum ClientHello size, with record headers. Even a post-quantum one has about 2 KiB."""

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
    """Return the server name, or "" if there is none. Raises MalformedHello.

    If `data` is incomplete, return an int instead: the total length that it needs for the next
    attempt.
    """
    # The message may span several TLS records, and each iteration appends the body of one. A
    # record's header ends with two length bytes. The message's own header is a type byte and three
    # length bytes, `message[1:4]`, which read as 0 while the message is still empty.
    message = bytearray()
    start = 0
    while len(message) < _MESSAGE_HEADER_BYTES + int.from_bytes(message[1:4]):
        body_start = end = start + _RECORD_HEADER_BYTES
        if len(data) > start and data[start] != _HANDSHAKE:
            raise MalformedHello("not a TLS handshake")
        if len(data) >= body_start:
            end += int.from_bytes(data[body_start - 2 : body_start])
        if end > HELLO_BYTES_MAX:
            raise MalformedHello("the ClientHello is too large")
        if len(data) < end:
            return end
        message += data[body_start:end]
        start = end
    if message[0] != _CLIENT_HELLO:
        raise MalformedHello("not a ClientHello")
    hello, _ = _split_vector(memoryview(message)[1:], length_bytes=3)
    return _name_in(hello[_VERSION_AND_RANDOM_BYTES:])


def _name_in(rest: memoryview) -> str:
    """Return the server name in a ClientHello, given the part after its version and random."""
    for length_bytes in (1, 2, 1):  # session ID, cipher suites, compression methods
        _, rest = _split_vector(rest, length_bytes)
    if not rest:
        return ""
    extensions, _ = _split_vector(rest, length_bytes=2)
    while extensions:
        kind = int.from_bytes(extensions[:2])
        extension, extensions = _split_vector(extensions[2:], length_bytes=2)
        if kind == _SERVER_NAME:
            name_list, _ = _split_vector(extension, length_bytes=2)
            first_name, _ = _split_vector(name_list[1:], length_bytes=2)  # after its type byte
            name = bytes(first_name)
            if not _HOST_NAME.fullmatch(name):
                raise MalformedHello("malformed server name")
            return name.decode().lower().removesuffix(".")
    return ""


def _split_vector(data: memoryview, length_bytes: int) -> tuple[memoryview, memoryview]:
    """Split a length-prefixed field from the remaining bytes."""
    end = length_bytes + int.from_bytes(data[:length_bytes])
    if len(data) < end:
        raise MalformedHello("truncated ClientHello")
    return data[length_bytes:end], data[end:]
