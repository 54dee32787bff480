"""A resource's objects in key order, in segments from which list responses are joined.

A `Segment` is a run of entries, `Ordered` is a read-only sequence of segments, and `Segments` adds
writes to that.

A segment is immutable, so a write replaces it. A list response that is in progress therefore keeps
a consistent view. Each segment is compressed (deflated) once, and all responses reuse the result.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from . import deflate
from .entry import Encoding, Entry

LENGTH: Final = 128
"""Target objects per segment: it is split at twice this size, and merged at a quarter."""


class Segment:
    """An immutable run of consecutive entries."""

    __slots__ = ("_deflated", "_sizes", "entries", "keys")

    def __init__(self, keys: list[str], entries: list[Entry]) -> None:
        """Takes ownership of both lists, which must be sorted by key."""
        self.keys: Final = keys
        self.entries: Final = entries
        self._sizes: dict[Encoding, int] = {}
        self._deflated: dict[Encoding, deflate.Piece] = {}

    def joined(self, encoding: Encoding) -> bytes:
        """Join the encoded objects with the separator. The result is not cached."""
        return encoding.separator.join([encoding.encode_item(entry) for entry in self.entries])

    def size(self, encoding: Encoding) -> int:
        """Return the length of `joined`, cached."""
        size = self._sizes.get(encoding)
        if size is None:
            size = sum([len(encoding.encode_item(entry)) for entry in self.entries])
            size += len(encoding.separator) * (len(self.entries) - 1)
            self._sizes[encoding] = size
        return size

    def is_measured(self, encoding: Encoding) -> bool:
        """Return whether `size` is cached, and thus every object is already encoded."""
        return encoding in self._sizes

    def deflated(self, encoding: Encoding) -> deflate.Piece:
        """Return the joined objects deflated, cached."""
        piece = self._deflated.get(encoding)
        if piece is None:
            piece = self._deflated[encoding] = deflate.piece(self.joined(encoding))
        return piece

    def is_deflated(self, encoding: Encoding) -> bool:
        """Return whether `deflated` is cached."""
        return encoding in self._deflated

    def between(self, first: int, last: int) -> Segment:
        """Return a slice of the segment."""
        return Segment(self.keys[first:last], self.entries[first:last])


class Ordered:
    """Objects in key order; immutable when used as a snapshot."""

    def __init__(self, segments: list[Segment]) -> None:
        """Takes ownership of a list of consecutive, non-empty segments."""
        self._segments = segments
        self._first_keys = [segment.keys[0] for segment in segments]

    def below(self, prefix: str, after: str = "") -> Iterator[Segment]:
        """Yield the objects under a prefix, past the key `after`.

        Segments are yielded whole where possible, so that their cached encodings are used.
        """
        start = max(prefix, after)
        end = prefix + "\U0010ffff"  # the highest code point
        for index in range(self._segment_index(start), len(self._segments)):
            segment = self._segments[index]
            keys = segment.keys
            if keys[0] >= end:
                return
            if keys[0] > start and keys[-1] < end:
                yield segment
            elif bounds := _bounds_between(keys, start, end):
                yield segment.between(*bounds)

    def at(self, key: str) -> Entry | None:
        """Look up an entry by key."""
        if not self._segments:
            return None
        segment = self._segments[self._segment_index(key)]
        position = bisect_left(segment.keys, key)
        is_present = position < len(segment.keys) and segment.keys[position] == key
        return segment.entries[position] if is_present else None

    def count(self, prefix: str, after: str = "") -> int:
        """Count the objects under a prefix, past the key `after`."""
        return sum(len(segment.keys) for segment in self.below(prefix, after))

    def _segment_index(self, key: str) -> int:
        """Return the index of the segment that has or would have a key."""
        return max(bisect_right(self._first_keys, key) - 1, 0)


class Segments(Ordered):
    """A mutable map of objects in key order."""

    def __init__(self, entries: Iterable[Entry] = (), length: int = LENGTH) -> None:
        """`entries` may be in any order; they are stored in segments of about `length`."""
        self._target_length = length
        self._entries = {entry.key: entry for entry in entries}
        ordered = sorted(self._entries.values(), key=lambda entry: entry.key)
        super().__init__(list(cut(ordered, length)))

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: str) -> Entry | None:
        return self._entries.get(key)

    def snapshot(self) -> Ordered:
        """Return a snapshot, at the cost of one pointer per segment."""
        return Ordered(self._segments.copy())

    def put(self, entry: Entry) -> Entry | None:
        """Insert or replace an entry, and return the previous one."""
        key = entry.key
        previous = self._entries.get(key)
        self._entries[key] = entry
        if not self._segments:
            self._splice(0, removed=0, inserted=[Segment([key], [entry])])
            return None
        index = self._segment_index(key)
        old_segment = self._segments[index]
        position = bisect_left(old_segment.keys, key)
        entries = old_segment.entries.copy()
        if previous is not None:
            entries[position] = entry
            self._segments[index] = Segment(old_segment.keys, entries)
            return previous
        keys = old_segment.keys.copy()
        keys.insert(position, key)
        entries.insert(position, entry)
        new_segment = Segment(keys, entries)
        if len(keys) > 2 * self._target_length:
            half = len(keys) // 2
            self._splice(
                index,
                removed=1,
                inserted=[new_segment.between(0, half), new_segment.between(half, len(keys))],
            )
        else:
            self._segments[index] = new_segment
            self._first_keys[index] = keys[0]
        return None

    def remove(self, key: str) -> Entry | None:
        """Remove an entry and return it, or None if it is absent."""
        previous = self._entries.pop(key, None)
        if previous is None:
            return None
        index = self._segment_index(key)
        old_segment = self._segments[index]
        position = bisect_left(old_segment.keys, key)
        remaining = Segment(
            old_segment.keys[:position] + old_segment.keys[position + 1 :],
            old_segment.entries[:position] + old_segment.entries[position + 1 :],
        )
        if not remaining.keys:
            self._splice(index, removed=1, inserted=[])
        elif len(remaining.keys) < self._target_length // 4 and index + 1 < len(self._segments):
            following = self._segments[index + 1]
            merged = cut([*remaining.entries, *following.entries], 2 * self._target_length)
            self._splice(index, removed=2, inserted=list(merged))
        else:
            self._splice(index, removed=1, inserted=[remaining])
        return previous

    def _splice(self, index: int, *, removed: int, inserted: list[Segment]) -> None:
        """Replace a number of segments, starting at `index`."""
        self._segments[index : index + removed] = inserted
        self._first_keys[index : index + removed] = [segment.keys[0] for segment in inserted]


def cut(entries: list[Entry], length: int = LENGTH) -> Iterator[Segment]:
    """Split sorted entries into segments."""
    for start in range(0, len(entries), length):
        chunk = entries[start : start + length]
        yield Segment([entry.key for entry in chunk], chunk)


def _bounds_between(keys: list[str], start: str, end: str) -> tuple[int, int] | None:
    """Return the slice bounds of the keys strictly between two keys; None if there are none."""
    first = bisect_right(keys, start)
    last = bisect_left(keys, end)
    return (first, last) if first < last else None
