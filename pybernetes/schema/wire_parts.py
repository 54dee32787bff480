"""The protobuf wire format: tags, varints, lengths, and skipping a field.

A varint has seven bits in each byte, lowest first; the high bit says that more bytes follow. Each
field starts with a tag, the varint `number << 3 | wire_type`. So `tag >> 3` is the field's number,
and `tag & 7` is its wire type.
"""

from typing import Final

VARINT, FIXED64, BYTES, GROUP, GROUP_END, FIXED32 = range(6)
"""Wire types."""

FIELD_1: Final = b"\x0a"
"""The tag of a length-delimited field 1: `FIELD_1 + delimited(data)` is that whole field."""
FIELD_2: Final = b"\x12"
"""The tags of fields 1 and 2 with the wire type BYTES, which strings and messages have."""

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
    # For speed, varints of two and three bytes are encoded without a loop.
    if 0 <= value < 1 << 14:
        return bytes((value & 0x7F | 0x80, value >> 7))
    if 0 <= value < 1 << 21:  # most of the store's revision numbers
        return bytes((value & 0x7F | 0x80, value >> 7 & 0x7F | 0x80, value >> 14))
    return _encode_varint(value if value >= 0 else value + _WORD)


def delimited(raw: bytes) -> bytes:
    """Return bytes with a length prefix."""
    size = len(raw)
    return (SHORT[size] if size < SHORT_MAX else _encode_varint(size)) + raw


def tag(number: int, wire_type: int) -> bytes:
    """Encode a field's tag."""
    return _encode_varint(number << 3 | wire_type)


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the unsigned varint at a position, and the position after it."""
    value = shift = 0
    while shift < _VARINT_BITS:
        byte = data[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & (_WORD - 1), offset
        shift += 7
    raise WireError("proto: integer overflow")


def signed(value: int) -> int:
    """Reinterpret an unsigned 64-bit integer as signed."""
    return value - _WORD if value >> 63 else value


def skip(data: bytes, offset: int, tag: int, end: int, depth: int = 0) -> int:
    """Return the position after a field's value; `offset` is just after its tag."""
    wire_type = tag & 7
    if tag >> 3 == 0:
        raise WireError(f"proto: illegal tag {tag >> 3} (wire type {wire_type})")
    if wire_type == VARINT:
        _, offset = read_varint(data, offset)
    elif wire_type == BYTES:
        size, offset = read_varint(data, offset)
        offset += size
    elif wire_type == FIXED64:
        offset += 8
    elif wire_type == FIXED32:
        offset += 4
    elif wire_type == GROUP and depth < _GROUP_DEPTH_MAX:
        return _skip_group(data, offset, tag, end, depth + 1)
    else:
        raise WireError(f"proto: illegal wireType {wire_type}")
    if offset > end:
        raise WireError("unexpected EOF")
    return offset


def _skip_group(data: bytes, offset: int, tag: int, end: int, depth: int) -> int:
    """Return the position after the GROUP_END tag that has the same field number as `tag`."""
    while offset < end:
        inner_tag, offset = read_varint(data, offset)
        if inner_tag & 7 == GROUP_END:
            if inner_tag >> 3 != tag >> 3:
                break
            return offset
        offset = skip(data, offset, inner_tag, end, depth)
    raise WireError("proto: unexpected end of group")


def parts(data: bytes) -> dict[int, int | bytes]:
    """Return the varint and bytes fields of a small message, by field number.

    Fields of other wire types are skipped. If a number occurs repeatedly, its last value wins.
    """
    wire_fields: dict[int, int | bytes] = {}
    offset = 0
    end = len(data)
    while offset < end:
        tag, offset = read_varint(data, offset)
        if tag & 7 == VARINT:
            wire_fields[tag >> 3], offset = read_varint(data, offset)
        elif tag & 7 == BYTES:
            size, offset = read_varint(data, offset)
            wire_fields[tag >> 3] = data[offset : offset + size]
            offset += size
        else:
            offset = skip(data, offset, tag, end)
    if offset != end:
        raise WireError("unexpected EOF")
    return wire_fields


def require_bytes(value: int | bytes) -> bytes:
    """Return a value of `parts` as bytes. Raises WireError if it is a varint."""
    if not isinstance(value, bytes):
        raise WireError("proto: wrong wireType = 0")
    return value
