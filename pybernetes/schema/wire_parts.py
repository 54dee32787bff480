"""The protobuf wire format: tags, varints, lengths, and skipping a field."""

from typing import Final

VARINT, FIXED64, BYTES, GROUP, GROUP_END, FIXED32 = range(6)
"""Wire types."""

SHORT_MAX: Final = 4096
"""Size of the varint lookup table; nearly every length and number is smaller."""

_GROUP_DEPTH_MAX: Final = 64
_VARINT_BITS: Final = 64
_WORD: Final = 1 << 64


class WireError(ValueError):
    """The bytes are not a valid message of the expected type."""


def _encode_varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


SHORT: Final = tuple(_encode_varint(value) for value in range(SHORT_MAX))
"""The bytes of every integer below SHORT_MAX."""


def varint(value: int) -> bytes:
    """Encode a varint; a negative integer takes ten bytes."""
    if 0 <= value < SHORT_MAX:
        return SHORT[value]
    if 0 <= value < 0x4000:
        return bytes((value & 0x7F | 0x80, value >> 7))
    if 0 <= value < 0x20_0000:  # most revisions
        return bytes((value & 0x7F | 0x80, value >> 7 & 0x7F | 0x80, value >> 14))
    return _encode_varint(value if value >= 0 else value + _WORD)


def delimited(raw: bytes) -> bytes:
    """Return bytes with a length prefix."""
    size = len(raw)
    return (SHORT[size] if size < SHORT_MAX else _encode_varint(size)) + raw


def tag(number: int, wire_type: int) -> bytes:
    """Encode a field's tag."""
    return _encode_varint(number << 3 | wire_type)


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the unsigned varint at a position, and the position after it."""
    value = shift = 0
    while shift < _VARINT_BITS:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & (_WORD - 1), at
        shift += 7
    raise WireError("proto: integer overflow")


def signed(value: int) -> int:
    """Reinterpret an unsigned 64-bit integer as signed."""
    return value - _WORD if value >> 63 else value


def skip(data: bytes, at: int, tag: int, end: int, depth: int = 0) -> int:
    """Return the position after a field's value; `at` is just after its tag."""
    wire_type = tag & 7
    if tag >> 3 == 0:
        raise WireError(f"proto: illegal tag {tag >> 3} (wire type {wire_type})")
    if wire_type == VARINT:
        _, at = read_varint(data, at)
    elif wire_type == BYTES:
        size, at = read_varint(data, at)
        at += size
    elif wire_type == FIXED64:
        at += 8
    elif wire_type == FIXED32:
        at += 4
    elif wire_type == GROUP and depth < _GROUP_DEPTH_MAX:
        return _skip_group(data, at, tag, end, depth + 1)
    else:
        raise WireError(f"proto: illegal wireType {wire_type}")
    if at > end:
        raise WireError("unexpected EOF")
    return at


def _skip_group(data: bytes, at: int, tag: int, end: int, depth: int) -> int:
    while at < end:
        inner, at = read_varint(data, at)
        if inner & 7 == GROUP_END:
            if inner >> 3 != tag >> 3:
                break
            return at
        at = skip(data, at, inner, end, depth)
    raise WireError("proto: unexpected end of group")


def parts(data: bytes) -> dict[int, int | bytes]:
    """Return a small message's fields by number, the last of each; varints and bytes only."""
    wire_fields: dict[int, int | bytes] = {}
    at = 0
    end = len(data)
    while at < end:
        tag, at = read_varint(data, at)
        if tag & 7 == VARINT:
            wire_fields[tag >> 3], at = read_varint(data, at)
        elif tag & 7 == BYTES:
            size, at = read_varint(data, at)
            wire_fields[tag >> 3] = data[at : at + size]
            at += size
        else:
            at = skip(data, at, tag, end)
    if at != end:
        raise WireError("unexpected EOF")
    return wire_fields
