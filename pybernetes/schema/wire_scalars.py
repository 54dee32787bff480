"""Reads protobuf scalars as JSON values, for `wire_decode.py`.

Most varints are a single byte, at most 0x7F. The readers handle those inline, to save a call.
"""

import base64
import math
import struct
from collections.abc import Callable
from typing import Any, Final

from .types import Field, Scalar
from .wire_parts import BYTES, FIXED64, VARINT, WireError, read_varint, signed

Reader = Callable[[bytes, int], tuple[Any, int]]
"""A scalar reader: takes (data, offset after the tag) and returns the value and the next offset."""

_INT32_MODULUS: Final = 1 << 32


def reader(field: Field) -> tuple[Reader, int]:
    """Return a scalar field's reader and wire type."""
    match field.scalar:
        case Scalar.STRING:
            return read_string, BYTES
        case Scalar.BYTES:
            return _read_bytes, BYTES
        case Scalar.BOOL:
            return _read_bool, VARINT
        case Scalar.INT32:
            return _read_int32, VARINT
        case Scalar.INT64:
            return _read_int64, VARINT
        case Scalar.DOUBLE:
            return _read_double, FIXED64
        case Scalar.MESSAGE:
            raise AssertionError("a message is not a scalar")


def read_string(data: bytes, offset: int) -> tuple[str, int]:
    """Return the string at a position, and the position after it."""
    size = data[offset]
    offset += 1
    if size > 0x7F:
        size, offset = read_varint(data, offset - 1)
    end = offset + size
    return data[offset:end].decode(), end


def _read_bytes(data: bytes, offset: int) -> tuple[str, int]:
    size, offset = read_varint(data, offset)
    return base64.b64encode(data[offset : offset + size]).decode(), offset + size


def _read_bool(data: bytes, offset: int) -> tuple[bool, int]:
    value = data[offset]
    if value <= 0x7F:
        return value != 0, offset + 1
    value, offset = read_varint(data, offset)
    return value != 0, offset


def _read_int32(data: bytes, offset: int) -> tuple[int, int]:
    value = data[offset]
    if value <= 0x7F:
        return value, offset + 1
    value, offset = read_varint(data, offset)
    # Keep the low 32 bits, and read them as two's complement.
    value &= _INT32_MODULUS - 1
    is_negative = value >> 31
    return (value - _INT32_MODULUS if is_negative else value), offset


def _read_int64(data: bytes, offset: int) -> tuple[int, int]:
    value = data[offset]
    if value <= 0x7F:
        return value, offset + 1
    value, offset = read_varint(data, offset)
    return signed(value), offset


_DOUBLE: Final = struct.Struct("<d")


def _read_double(data: bytes, offset: int) -> tuple[float, int]:
    (value,) = _DOUBLE.unpack_from(data, offset)
    if not math.isfinite(value):
        raise WireError(f"json: unsupported value: {value}")
    return value, offset + 8  # a double has 8 bytes
