"""Converts protobuf scalars to and from their JSON values."""

import base64
import math
import struct
from collections.abc import Callable
from typing import Any, Final

from .types import Field, Scalar
from .wire_parts import BYTES, FIXED64, VARINT, WireError, read_varint, signed

Reader = Callable[[bytes, int], tuple[Any, int]]
"""A scalar reader: takes (data, offset after the tag) and returns the value and the next offset."""

_INT32: Final = 1 << 32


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


def read_string(data: bytes, at: int) -> tuple[str, int]:
    """Return the string at a position, and the position after it."""
    size = data[at]
    at += 1
    if size > 0x7F:
        size, at = read_varint(data, at - 1)
    end = at + size
    return data[at:end].decode(), end


def _read_bytes(data: bytes, at: int) -> tuple[str, int]:
    size, at = read_varint(data, at)
    return base64.b64encode(data[at : at + size]).decode(), at + size


def _read_bool(data: bytes, at: int) -> tuple[bool, int]:
    value = data[at]
    if value <= 0x7F:
        return value != 0, at + 1
    value, at = read_varint(data, at)
    return value != 0, at


def _read_int32(data: bytes, at: int) -> tuple[int, int]:
    value = data[at]
    if value <= 0x7F:
        return value, at + 1
    value, at = read_varint(data, at)
    value &= _INT32 - 1
    return (value - _INT32 if value >> 31 else value), at


def _read_int64(data: bytes, at: int) -> tuple[int, int]:
    value = data[at]
    if value <= 0x7F:
        return value, at + 1
    value, at = read_varint(data, at)
    return signed(value), at


_DOUBLE: Final = struct.Struct("<d")


def _read_double(data: bytes, at: int) -> tuple[float, int]:
    (value,) = _DOUBLE.unpack_from(data, at)
    if not math.isfinite(value):
        raise WireError(f"json: unsupported value: {value}")
    return value, at + 8
