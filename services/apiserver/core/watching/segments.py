"""A resource's objects in key order, in segments from which list responses are joined.

A segment never changes: a write puts another one in its place. So a list is a handful of segments,
valid as long as anybody holds them, and each is deflated once for all lists, until one of its
objects changes.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from . import deflate
from .entry import Encoding, Entry

LENGTH: Final = 128
"""Objects in a segment: one with twice as many is cut, one with a quarter joins its neighbour."""


class Segment:
    """Some neighbours, fixed."""

    __slots__ = ("_deflated", "_sizes", "entries", "keys")

    def __init__(self, keys: list[str], entries: list[Entry]) -> None:
        """Take over both lists; they are sorted by key."""
        self.keys: Final = keys
        self.entries: Final = entries
        self._sizes: dict[Encoding, int] = {}
        self._deflated: dict[Encoding, deflate.Piece] = {}

    def joined(self, encoding: Encoding) -> bytes:
        """Return its objects, a separator between them; not kept: the objects' own bytes are."""
        return encoding.separator.join([encoding.of(entry) for entry in self.entries])

    def size(self, encoding: Encoding) -> int:
        """Return how many bytes `joined` has; counted once."""
        size = self._sizes.get(encoding)
        if size is None:
            size = sum([len(encoding.of(entry)) for entry in self.entries])
            size += len(encoding.separator) * (len(self.entries) - 1)
            self._sizes[encoding] = size
        return size

    def is_measured(self, encoding: Encoding) -> bool:
        """Return whether `size` is at hand, and so every object's form."""
        return encoding in self._sizes

    def deflated(self, encoding: Encoding) -> deflate.Piece:
        """Return its objects, joined and deflated; made once."""
        made = self._deflated.get(encoding)
        if made is None:
            made = self._deflated[encoding] = deflate.piece(self.joined(encoding))
        return made

    def is_deflated(self, encoding: Encoding) -> bool:
        """Return whether `deflated` is at hand."""
        return encoding in self._deflated

    def between(self, first: int, last: int) -> "Segment":
        """Return a part of it."""
        return Segment(self.keys[first:last], self.entries[first:last])


class Ordered:
    """Objects in the order of their keys; as a snapshot they stay as they are."""

    def __init__(self, segments: list[Segment]) -> None:
        """Take over a list of segments that follow each other, none of them empty."""
        self._segments = segments
        self._firsts = [segment.keys[0] for segment in segments]

    def below(self, prefix: str, after: str = "") -> Iterator[Segment]:
        """Yield everything below a prefix, past the key `after`; whole segments where possible."""
        start = max(prefix, after)
        end = prefix + "\U0010ffff"
        for number in range(self._number(start), len(self._segments)):
            segment = self._segments[number]
            keys = segment.keys
            if keys[0] >= end:
                return
            if keys[0] > start and keys[-1] < end:
                yield segment
            elif first_last := _within(keys, start, end):
                yield segment.between(*first_last)

    def at(self, key: str) -> Entry | None:
        """Return one object."""
        if not self._segments:
            return None
        segment = self._segments[self._number(key)]
        place = bisect_left(segment.keys, key)
        is_there = place < len(segment.keys) and segment.keys[place] == key
        return segment.entries[place] if is_there else None

    def count(self, prefix: str, after: str = "") -> int:
        """Return how many objects there are below a prefix, past the key `after`."""
        return sum(len(segment.keys) for segment in self.below(prefix, after))

    def _number(self, key: str) -> int:
        """Return which segment a key is in, or would be."""
        return max(bisect_right(self._firsts, key) - 1, 0)


class Segments(Ordered):
    """Objects by key, in order."""

    def __init__(self, entries: Iterable[Entry] = (), length: int = LENGTH) -> None:
        """Take objects in any order, to be kept in segments of about `length`."""
        self._length = length
        self._entries = {entry.key: entry for entry in entries}
        ordered = sorted(self._entries.values(), key=lambda entry: entry.key)
        super().__init__(list(cut(ordered, length)))

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: str) -> Entry | None:
        """Return one object."""
        return self._entries.get(key)

    def snapshot(self) -> Ordered:
        """Return the objects as they are now: it costs a pointer for each segment."""
        return Ordered(self._segments.copy())

    def put(self, entry: Entry) -> Entry | None:
        """Take an object; return the one that stood there before."""
        key = entry.key
        previous = self._entries.get(key)
        self._entries[key] = entry
        if not self._segments:
            self._replace(0, 0, [Segment([key], [entry])])
            return None
        number = self._number(key)
        old = self._segments[number]
        at = bisect_left(old.keys, key)
        entries = old.entries.copy()
        if previous is not None:
            entries[at] = entry
            self._segments[number] = Segment(old.keys, entries)
            return previous
        keys = old.keys.copy()
        keys.insert(at, key)
        entries.insert(at, entry)
        new = Segment(keys, entries)
        if len(keys) > 2 * self._length:
            half = len(keys) // 2
            self._replace(number, 1, [new.between(0, half), new.between(half, len(keys))])
        else:
            self._segments[number] = new
            self._firsts[number] = keys[0]
        return None

    def remove(self, key: str) -> Entry | None:
        """Drop an object; return it, None if there was none."""
        previous = self._entries.pop(key, None)
        if previous is None:
            return None
        number = self._number(key)
        old = self._segments[number]
        at = bisect_left(old.keys, key)
        left = Segment(old.keys[:at] + old.keys[at + 1 :], old.entries[:at] + old.entries[at + 1 :])
        if not left.keys:
            self._replace(number, 1, [])
        elif len(left.keys) < self._length // 4 and number + 1 < len(self._segments):
            following = self._segments[number + 1]
            merged = cut([*left.entries, *following.entries], 2 * self._length)
            self._replace(number, 2, list(merged))
        else:
            self._replace(number, 1, [left])
        return previous

    def _replace(self, number: int, count: int, segments: list[Segment]) -> None:
        self._segments[number : number + count] = segments
        self._firsts[number : number + count] = [segment.keys[0] for segment in segments]


def cut(entries: list[Entry], length: int = LENGTH) -> Iterator[Segment]:
    """Yield sorted objects as segments."""
    for start in range(0, len(entries), length):
        piece = entries[start : start + length]
        yield Segment([entry.key for entry in piece], piece)


def _within(keys: list[str], start: str, end: str) -> tuple[int, int] | None:
    first, last = bisect_right(keys, start), bisect_left(keys, end)
    return (first, last) if first < last else None
