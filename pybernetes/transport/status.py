"""The wire format of gRPC statuses and timeouts.

Source: PROTOCOL-HTTP2.md and http-grpc-status-mapping.md in https://github.com/grpc/grpc/tree/master/doc
"""

import math
import re
from typing import Final
from urllib.parse import unquote_to_bytes

import grpc

OK: Final = grpc.StatusCode.OK

DEADLINE_EXCEEDED: Final = "Deadline Exceeded"
NO_CREDENTIALS: Final = "Unauthorized: no valid client certificate or other credentials"

CODES: Final[dict[int, grpc.StatusCode]] = {code.value[0]: code for code in grpc.StatusCode}
"""The status codes by their number on the wire."""

_CODE_BY_HTTP_STATUS: Final = {
    400: grpc.StatusCode.INTERNAL,
    401: grpc.StatusCode.UNAUTHENTICATED,
    403: grpc.StatusCode.PERMISSION_DENIED,
    404: grpc.StatusCode.UNIMPLEMENTED,
    429: grpc.StatusCode.UNAVAILABLE,
    502: grpc.StatusCode.UNAVAILABLE,
    503: grpc.StatusCode.UNAVAILABLE,
    504: grpc.StatusCode.UNAVAILABLE,
}

_CODE_BY_RESET_ERROR: Final = {
    0x7: grpc.StatusCode.UNAVAILABLE,  # REFUSED_STREAM: certainly not processed
    0x8: grpc.StatusCode.CANCELLED,
    0xB: grpc.StatusCode.RESOURCE_EXHAUSTED,  # ENHANCE_YOUR_CALM
    0xC: grpc.StatusCode.PERMISSION_DENIED,  # INADEQUATE_SECURITY
}

_UNIT_S: Final = {
    b"H": 3600.0,
    b"M": 60.0,
    b"S": 1.0,
    b"m": 1e-3,
    b"u": 1e-6,
    b"n": 1e-9,
}

_TIMEOUT_DIGITS_MAX: Final = 8
_TIMEOUT_COUNT_MAX: Final = 99_999_999

_NEEDS_NO_ESCAPES = re.compile(r"([!-$&-~]([ -$&-~]*[!-$&-~])?)?")
"""Text that needs no escapes: printable ASCII without `%`, and without a space at either end."""


class RpcStatus(Exception):
    """A gRPC status, raised as an exception."""

    def __init__(self, code: grpc.StatusCode, details: str = "") -> None:
        super().__init__(code, details)
        self.code = code
        self.details = details


def code_of_http(status: int) -> grpc.StatusCode:
    """Map the HTTP status of a response without a gRPC status to a gRPC code."""
    return _CODE_BY_HTTP_STATUS.get(status, grpc.StatusCode.UNKNOWN)


def code_of_reset(error_code: int) -> grpc.StatusCode:
    """Map an RST_STREAM error code to a gRPC code."""
    return _CODE_BY_RESET_ERROR.get(error_code, grpc.StatusCode.INTERNAL)


def code_of_text(text: bytes) -> grpc.StatusCode:
    """Parse a `grpc-status` header; return UNKNOWN if it is invalid."""
    try:
        return CODES.get(int(text), grpc.StatusCode.UNKNOWN)
    except ValueError:
        return grpc.StatusCode.UNKNOWN


def encode_details(details: str) -> bytes:
    """Return a `grpc-message`: UTF-8 with everything but printable ASCII percent-encoded."""
    if _NEEDS_NO_ESCAPES.fullmatch(details):
        return details.encode("ascii")
    raw = details.encode("utf-8", "replace")
    outer_indexes = (0, len(raw) - 1)
    encoded = bytearray()
    for index, byte in enumerate(raw):
        character = chr(byte)
        is_visible = "!" <= character <= "~" and character != "%"
        # HTTP strips the outer spaces.
        is_inner_space = character == " " and index not in outer_indexes
        if is_visible or is_inner_space:
            encoded.append(byte)
        else:
            encoded += b"%%%02X" % byte  # a newline becomes %0A
    return bytes(encoded)


def decode_details(text: bytes) -> str:
    """Decode a `grpc-message`; invalid percent-escapes are kept as they are."""
    return unquote_to_bytes(text).decode("utf-8", "replace")


def decode_timeout(text: bytes) -> float | None:
    """Parse a `grpc-timeout` header into seconds; return None if it is invalid."""
    unit_s = _UNIT_S.get(text[-1:])
    digits = text[:-1]
    if unit_s is None or len(digits) > _TIMEOUT_DIGITS_MAX or not digits.isdigit():
        return None
    return int(digits) * unit_s


def encode_timeout(seconds: float) -> bytes:
    """Return a `grpc-timeout` header: at most 8 digits, rounded up, and a unit, as in `250u`."""
    if 1e-3 < seconds < 99:  # the usual case, which fits in microseconds
        return b"%du" % (seconds * 1e6 + 1)
    for unit, per_s in ((b"n", 1e9), (b"u", 1e6), (b"m", 1e3), (b"S", 1.0)):
        count = math.ceil(max(0.0, seconds) * per_s)
        if count <= _TIMEOUT_COUNT_MAX:
            return b"%d%b" % (count, unit)
    return b"%dH" % min(_TIMEOUT_COUNT_MAX, math.ceil(seconds / 3600))
