"""The frames that an attached client and a container's shim exchange over a Unix socket.

A frame is a header and a payload. Shims outlive an upgrade, so the format must stay compatible.
"""

import struct
from enum import IntEnum

SOCKET_NAME = "attach"
"""The name of the socket in the container's directory."""
HEADER = struct.Struct(">BI")
"""A frame's kind and the size of its payload."""
TERMINAL_SIZE = struct.Struct(">HH")
"""Rows and columns."""
WITH_STDIN = b"1"
WITHOUT_STDIN = b"0"
PAYLOAD_BYTES_MAX = 1 << 20


class FrameKind(IntEnum):
    """The shim sends STDOUT and STDERR, and the client sends the other kinds."""

    STDIN = 0
    STDOUT = 1
    STDERR = 2
    RESIZE = 4
    """The payload is a TERMINAL_SIZE."""
    HELLO = 5
    """The client's first frame. The payload is WITH_STDIN or WITHOUT_STDIN."""
    CLOSE = 255
    """The client's input has ended."""


def encode_frame(kind: FrameKind, payload: bytes = b"") -> bytes:
    """Return a frame as it is sent."""
    return HEADER.pack(kind, len(payload)) + payload
