"""Accepts a URL as `:authority`, which etcd's Go client up to 3.4 sends to Maintenance.

That client uses the endpoint verbatim, `http://127.0.0.1:2379`, as the authority. Go servers ignore
it, but libnghttp2 always rejects an authority that contains a slash. So each slash is replaced by a
dash first: both take six bits in HPACK's Huffman code, so nothing else in the stream changes.

Only a connection whose first request needs this is parsed frame by frame; others cost nothing after
their first request. HPACK's tables are not needed: the name `:authority` is in the static table,
and a reference to an earlier header refers to one that was already repaired.
"""

from typing import Final

PREFACE_BYTES: Final = 24
FRAME_HEADER_BYTES: Final = 9
HEADERS: Final = 1
PADDED = 0x8
PRIORITY = 0x20
FRAME_BYTES_MAX: Final = 16 << 10
"""The maximum frame size that we advertise; a longer frame is left to libnghttp2."""

AUTHORITY: Final = 1
"""The index of `:authority` in HPACK's static table."""

SLASH, DASH = 0b011000, 0b010110
"""The Huffman codes of `/` and `-`."""

LAST_CODES: Final = ((5, 0x09), (6, 0x2D), (7, 0x7B), (8, 0xFD))
"""The last code of each length; every character of a URL has a code of these lengths."""


class AuthorityRepair:
    """Filters a connection's input, replacing slashes in `:authority` with dashes."""

    __slots__ = ("_buffer", "_is_needed", "_skip_bytes", "is_over")

    def __init__(self) -> None:
        self._buffer = b""
        self._skip_bytes = PREFACE_BYTES
        self._is_needed = False
        self.is_over = False
        """No more repairs are needed, so the filter can be bypassed."""

    def feed(self, data: bytes) -> bytes:
        """Return the filtered bytes; a HEADERS frame is buffered until it is complete."""
        data = self._buffer + data if self._buffer else data
        self._buffer = b""
        ready: list[bytes] = []
        at = 0
        while at < len(data):
            if self._skip_bytes:
                end = min(len(data), at + self._skip_bytes)
                self._skip_bytes -= end - at
                ready.append(data[at:end])
                at = end
                continue
            length = int.from_bytes(data[at : at + 3], "big")
            end = at + FRAME_HEADER_BYTES + length
            if len(data) < at + FRAME_HEADER_BYTES:
                break
            if data[at + 3] != HEADERS or length > FRAME_BYTES_MAX:
                self._skip_bytes = end - at
                continue
            if len(data) < end:
                break
            ready.append(self._repaired(data[at:end]))
            at = end
            if self.is_over:
                ready.append(data[at:])
                return b"".join(ready)
        self._buffer = data[at:]
        return b"".join(ready)

    def _repaired(self, frame: bytes) -> bytes:
        repaired = _repaired(frame)
        if repaired != frame:
            self._is_needed = True
        elif not self._is_needed:
            self.is_over = True
        return repaired


def _repaired(frame: bytes) -> bytes:
    try:
        authority = _authority(frame)
    except IndexError:
        return frame  # malformed: let libnghttp2 report it
    if authority is None:
        return frame
    start, end, is_huffman = authority
    value = frame[start:end]
    if len(value) != end - start:
        return frame
    return frame[:start] + _without_slashes(value, is_huffman=is_huffman) + frame[end:]


def _authority(frame: bytes) -> tuple[int, int, bool] | None:
    """Find the literal `:authority` value; return its bounds and whether it is Huffman-coded."""
    flags = frame[4]
    at = FRAME_HEADER_BYTES
    end = len(frame)
    if flags & PADDED:
        end -= frame[at]
        at += 1
    if flags & PRIORITY:
        at += 5
    while at < end:
        first = frame[at]
        if first & 0x80:
            _, at = _integer(frame, at, 7)
        elif first & 0xE0 == 0x20:
            _, at = _integer(frame, at, 5)
        else:
            name, at = _integer(frame, at, 6 if first & 0x40 else 4)
            if not name:
                length, at = _integer(frame, at, 7)
                at += length
            is_huffman = bool(frame[at] & 0x80)
            length, at = _integer(frame, at, 7)
            if name == AUTHORITY:
                return at, at + length, is_huffman
            at += length
    return None


def _integer(data: bytes, at: int, prefix_bits: int) -> tuple[int, int]:
    """Decode an HPACK integer; return it and the offset after it."""
    limit = (1 << prefix_bits) - 1
    value = data[at] & limit
    at += 1
    if value < limit:
        return value, at
    shift = 0
    while True:
        byte = data[at]
        at += 1
        value += (byte & 0x7F) << shift
        shift += 7
        if not byte & 0x80:
            return value, at


def _without_slashes(value: bytes, *, is_huffman: bool) -> bytes:
    if not is_huffman:
        return value.replace(b"/", b"-")
    bits = int.from_bytes(value, "big")
    remaining_bits = len(value) * 8
    while remaining_bits >= LAST_CODES[0][0]:
        for length, last in LAST_CODES:
            code = (
                bits >> (remaining_bits - length) & ((1 << length) - 1)
                if remaining_bits >= length
                else last + 1
            )
            if code <= last:
                break
        else:
            break  # padding, or a character that cannot be in a URL
        remaining_bits -= length
        if (length, code) == (6, SLASH):
            bits ^= (SLASH ^ DASH) << remaining_bits
    return bits.to_bytes(len(value), "big")
