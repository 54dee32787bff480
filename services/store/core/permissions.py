"""A user's read and write permissions on key ranges. Pure."""

from bisect import bisect_right
from collections.abc import Iterable

import msgspec

from .command import PermissionType
from .mvcc import ALL_FROM


class Permission(msgspec.Struct, frozen=True, array_like=True, order=True):
    """A permission on a key range."""

    key: bytes
    end: bytes
    """The exclusive end; empty for a single key, a zero byte for all keys from `key` on."""
    allowed: PermissionType


class Ranges:
    """The union of the key ranges of several permissions."""

    def __init__(self, permissions: Iterable[Permission]) -> None:
        # The disjoint ranges in ascending order, as two parallel lists.
        self._starts: list[bytes] = []
        self._ends: list[bytes | None] = []  # None: no end
        spans = [_span(permission.key, permission.end) for permission in permissions]
        for start, end in sorted(spans, key=lambda span: span[0]):
            if self._starts and _reaches(self._ends[-1], start):
                self._ends[-1] = _later(self._ends[-1], end)
            else:
                self._starts.append(start)
                self._ends.append(end)

    def cover(self, key: bytes, end: bytes) -> bool:
        """Return whether the union contains a whole range, which is given as in `Permission`."""
        start, stop = _span(key, end)
        index = bisect_right(self._starts, start) - 1
        if index < 0:
            return False
        limit = self._ends[index]
        if limit is None:
            return True
        return stop is not None and start < limit and stop <= limit


def _span(key: bytes, end: bytes) -> tuple[bytes, bytes | None]:
    """Return a range's start and exclusive end; None means unbounded."""
    if not end:
        return key, key + b"\0"  # the next possible key
    return key, (None if end == ALL_FROM else end)


def _reaches(end: bytes | None, start: bytes) -> bool:
    """Return whether a range with this `end` touches or overlaps a later one at `start`."""
    return end is None or end >= start


def _later(end: bytes | None, other: bytes | None) -> bytes | None:
    return None if end is None or other is None else max(end, other)
