"""Encodes and parses netlink messages, for both rtnetlink (`netlink.py`) and nftables.

A message has a netlink header (NLMSGHDR), a fixed header that depends on its type, and then
attributes, each with its length, type and value.

Source: linux/netlink.h, netlink(7).
"""

import struct
import sys
from collections.abc import Iterator, Mapping
from typing import Final

# Message types
NLMSG_ERROR = 2
NLMSG_DONE = 3

# Request flags
NLM_F_REQUEST = 1
NLM_F_ACK = 4
NLM_F_DUMP = 0x300
NLM_F_REPLACE = 0x100
NLM_F_EXCL = 0x200
NLM_F_CREATE = 0x400
CREATE_EXCLUSIVE: Final = NLM_F_CREATE | NLM_F_EXCL

NLMSGHDR: Final = struct.Struct("=IHHII")
"""Length, type, flags, sequence number, port ID."""
NLMSGERR: Final = struct.Struct("=i")
"""A negative errno; 0 acknowledges success."""
RTATTR: Final = struct.Struct("=HH")
"""The length and type of an attribute."""
ALIGNMENT: Final = 4
RESPONSE_BYTES_MAX: Final = 1 << 16
"""Receive buffer size; the kernel sends at most half of this at once."""


def messages_in(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and payload of each message in a datagram."""
    while data:
        size, message_type, _, _, _ = NLMSGHDR.unpack_from(data)
        yield message_type, data[NLMSGHDR.size : size]
        data = data[_align_up(size) :]


def attributes_in(data: bytes) -> Mapping[int, bytes]:
    """Parse the attributes that follow a message's header."""
    attributes = {}
    while data:
        size, type_id = RTATTR.unpack_from(data)
        attributes[type_id] = data[RTATTR.size : size]
        data = data[_align_up(size) :]
    return attributes


def number_in(attributes: Mapping[int, bytes], type_id: int) -> int:
    """Return the number that an attribute holds; 0 if it is missing."""
    return int.from_bytes(attributes.get(type_id, b""), sys.byteorder)


def _align_up(size: int) -> int:
    """Round a size up to a multiple of ALIGNMENT."""
    return -(-size // ALIGNMENT) * ALIGNMENT


def attribute(type_id: int, value: bytes) -> bytes:
    """Return one attribute of a message, padded."""
    size = RTATTR.size + len(value)
    return RTATTR.pack(size, type_id) + value + bytes(_align_up(size) - size)


def text_attribute(type_id: int, value: str) -> bytes:
    """Return an attribute that holds a name."""
    return attribute(type_id, value.encode() + b"\0")


def number_attribute(type_id: int, value: int) -> bytes:
    """Return an attribute that holds a 32-bit number."""
    return attribute(type_id, struct.pack("=I", value))
