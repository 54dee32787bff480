"""Lets our HTTP/2 server accept a URL as `:authority`, as etcd's Go client up to 3.4 sends it.

That client uses the endpoint verbatim, `http://127.0.0.1:2379`, as the authority. Go servers ignore
it, but libnghttp2 always rejects an authority that contains a slash. So each slash is replaced by a
dash first: both take six bits in HPACK's Huffman code, so nothing else in the stream changes.

Only a connection whose first request needs this is parsed frame by frame; others cost nothing after
their first request. HPACK's tables are not needed: the name `:authority` is in the static table,
and a reference to an earlier header refers to one that was already repaired.

Source: RFC 9113, section 6.2 (HEADERS), and RFC 7541, sections 5 and 6 (HPACK).
"""

from typing import Final

PREFACE_BYTES: Final = 24
FRAME_HEADER_BYTES: Final = 9
"""A frame starts with three bytes of length, its type, its flags, and four bytes of stream ID."""
LENGTH_BYTES: Final = 3
TYPE_OFFSET: Final = 3
FLAGS_OFFSET: Final = 4
HEADERS_FRAME_TYPE: Final = 1
PADDED_FLAG = 0x8
PRIORITY_FLAG = 0x20
PRIORITY_BYTES: Final = 5
FRAME_BYTES_MAX: Final = 16 << 10
"""The maximum frame size that we advertise; a longer frame is left to libnghttp2."""

AUTHORITY_INDEX: Final = 1
"""The index of `:authority` in HPACK's static table."""

SLASH_CODE = 0b011000
DASH_CODE = 0b010110
"""The Huffman codes of `/` and `-`."""

HIGHEST_CODES: Final = ((5, 0x09), (6, 0x2D), (7, 0x7B), (8, 0xFD))
"""Pairs of a length in bits and the highest Huffman code of that length.

HPACK's codes ascend with their length. So bits whose value is above the highest code are the start
of a longer code. These four lengths cover a URL's characters.
"""


class AuthorityRepair:
    """Filters a connection's input, replacing slashes in `:authority` with dashes."""

    __slots__ = ("_buffer", "_has_repaired", "_skip_bytes", "can_be_bypassed")

    def __init__(self) -> None:
        self._buffer = b""
        """The start of a frame that cannot be examined until more of it has arrived."""
        self._skip_bytes = PREFACE_BYTES
        """How many of the next bytes pass unchanged: the preface, or a frame of no interest."""
        self._has_repaired = False
        self.can_be_bypassed = False
        """Whether the first request needed no repair, so that later ones are not examined."""

    def feed(self, data: bytes) -> bytes:
        """Return the filtered bytes; a HEADERS frame is buffered until it is complete."""
        data = self._buffer + data if self._buffer else data
        self._buffer = b""
        output: list[bytes] = []
        offset = 0
        while offset < len(data):
            if self._skip_bytes:
                end = min(len(data), offset + self._skip_bytes)
                self._skip_bytes -= end - offset
                output.append(data[offset:end])
                offset = end
                continue
            length = int.from_bytes(data[offset : offset + LENGTH_BYTES], "big")
            end = offset + FRAME_HEADER_BYTES + length
            if len(data) < offset + FRAME_HEADER_BYTES:
                break  # the frame's header is incomplete
            if data[offset + TYPE_OFFSET] != HEADERS_FRAME_TYPE or length > FRAME_BYTES_MAX:
                self._skip_bytes = end - offset
                continue
            if len(data) < end:
                break  # the frame's payload is incomplete
            output.append(self._filter_headers_frame(data[offset:end]))
            offset = end
            if self.can_be_bypassed:
                output.append(data[offset:])
                return b"".join(output)
        self._buffer = data[offset:]
        return b"".join(output)

    def _filter_headers_frame(self, frame: bytes) -> bytes:
        """Repair a HEADERS frame. If the first one needs no repair, the filter is finished."""
        repaired = _repair_frame(frame)
        if repaired != frame:
            self._has_repaired = True
        elif not self._has_repaired:
            self.can_be_bypassed = True
        return repaired


def _repair_frame(frame: bytes) -> bytes:
    try:
        authority = _find_authority(frame)
    except IndexError:
        return frame  # malformed: let libnghttp2 report it
    if authority is None:
        return frame
    start, end, is_huffman = authority
    value = frame[start:end]
    if len(value) != end - start:
        return frame  # the value goes on beyond this frame
    return frame[:start] + _without_slashes(value, is_huffman=is_huffman) + frame[end:]


def _find_authority(frame: bytes) -> tuple[int, int, bool] | None:
    """Find the literal `:authority` value; return its bounds and whether it is Huffman-coded."""
    flags = frame[FLAGS_OFFSET]
    offset = FRAME_HEADER_BYTES
    end = len(frame)
    if flags & PADDED_FLAG:
        end -= frame[offset]  # the payload's first byte is the length of the padding
        offset += 1
    if flags & PRIORITY_FLAG:
        offset += PRIORITY_BYTES
    while offset < end:
        first_byte = frame[offset]  # its top bits tell the kind of entry
        if first_byte & 0x80:  # a reference to a header in a table
            _, offset = _read_integer(frame, offset, prefix_bits=7)
        elif first_byte & 0xE0 == 0x20:  # a change of the table's size
            _, offset = _read_integer(frame, offset, prefix_bits=5)
        else:  # a header with a literal value
            is_added_to_table = first_byte & 0x40
            name_index, offset = _read_integer(
                frame, offset, prefix_bits=6 if is_added_to_table else 4
            )
            if not name_index:  # the name is a literal too
                length, offset = _read_integer(frame, offset, prefix_bits=7)
                offset += length
            is_huffman = bool(frame[offset] & 0x80)
            length, offset = _read_integer(frame, offset, prefix_bits=7)
            if name_index == AUTHORITY_INDEX:
                return offset, offset + length, is_huffman
            offset += length
    return None


def _read_integer(data: bytes, offset: int, prefix_bits: int) -> tuple[int, int]:
    """Decode an HPACK integer; return it and the offset after it.

    It starts in the low `prefix_bits` of the first byte. If those are all ones, each following byte
    adds seven bits, the lowest first, and its top bit says whether another byte follows.
    """
    limit = (1 << prefix_bits) - 1
    value = data[offset] & limit
    offset += 1
    if value < limit:
        return value, offset
    shift = 0
    while True:
        byte = data[offset]
        offset += 1
        value += (byte & 0x7F) << shift
        shift += 7
        if not byte & 0x80:
            return value, offset


def _without_slashes(value: bytes, *, is_huffman: bool) -> bytes:
    if not is_huffman:
        return value.replace(b"/", b"-")
    bits = int.from_bytes(value, "big")
    remaining_bits = len(value) * 8
    while symbol := _next_code(bits, remaining_bits):
        length, code = symbol
        remaining_bits -= length
        if code == SLASH_CODE:  # codes of different lengths have different values
            differing_bits = SLASH_CODE ^ DASH_CODE
            bits ^= differing_bits << remaining_bits
    return bits.to_bytes(len(value), "big")


def _next_code(bits: int, remaining_bits: int) -> tuple[int, int] | None:
    """Return the length and the value of the Huffman code that starts the remaining bits.

    None means padding, or a character that cannot be in a URL.
    """
    for length, highest_code in HIGHEST_CODES:
        if length <= remaining_bits:
            code = (bits >> (remaining_bits - length)) & ((1 << length) - 1)
            if code <= highest_code:
                return length, code
    return None
