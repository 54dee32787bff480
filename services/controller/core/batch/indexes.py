"""Sets of completion indexes, kept as ranges: `1,3-5,7`.

A Job may have a hundred thousand indexes; its status names them in a few characters.
Source: Kubernetes pkg/controller/job/indexed_job_utils.go.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator

type Ranges = tuple[tuple[int, int], ...]
"""The first and last index of each range, sorted; ranges neither overlap nor touch."""


def parse(text: str | None, completions: int) -> Ranges:
    """Parse the indexes below `completions`; malformed parts are skipped.

    Kubernetes: `parseIndexesFromString`.
    """
    if not text:
        return ()
    ranges = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        last = last or first
        if first.isdecimal() and last.isdecimal():
            ranges.append((int(first), min(int(last), completions - 1)))
    return union((first, last) for first, last in ranges if first <= last)


def format(ranges: Ranges) -> str:
    """Format ranges as in a Job's status: two adjacent indexes are `1,2`, not `1-2`."""
    parts = []
    for first, last in ranges:
        if first == last:
            parts.append(str(first))
        elif last == first + 1:
            parts.append(f"{first},{last}")
        else:
            parts.append(f"{first}-{last}")
    return ",".join(parts)


def union(ranges: Iterable[tuple[int, int]]) -> Ranges:
    """Merge overlapping and adjacent ranges. Kubernetes: `merge`."""
    joined: list[tuple[int, int]] = []
    for first, last in sorted(ranges):
        if joined:
            previous_first, previous_last = joined[-1]
            if first <= previous_last + 1:
                joined[-1] = (previous_first, max(last, previous_last))
                continue
        joined.append((first, last))
    return tuple(joined)


def of(indexes: Iterable[int]) -> Ranges:
    """Return single indexes as ranges."""
    return union((index, index) for index in indexes)


def has(ranges: Ranges, index: int) -> bool:
    """Whether any range contains the index."""
    # Find the last range that starts at or before the index. The tuple `(index + 1,)` sorts after
    # all such ranges, and before all others.
    position = bisect_right(ranges, (index + 1,)) - 1
    if position < 0:
        return False
    _, last = ranges[position]
    return index <= last


def total(ranges: Ranges) -> int:
    """Return the number of indexes in the ranges."""
    return sum(last - first + 1 for first, last in ranges)


def common(left: Ranges, right: Ranges) -> int:
    """Return the size of the intersection."""
    return total(left) + total(right) - total(union((*left, *right)))


def absent(ranges: Ranges, completions: int) -> Iterator[int]:
    """Yield the indexes below `completions` that are in no range, in order."""
    start = 0
    # The extra range at `completions` makes the loop yield the gap after the last real range.
    for first, last in (*ranges, (completions, completions)):
        yield from range(start, min(first, completions))
        start = last + 1
