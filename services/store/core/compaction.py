"""The automatic compaction policy. Pure: the leader's tasks act on it.

Source: etcd, server/etcdserver/api/v3compactor.
"""

import re
from collections import deque
from typing import Protocol

REVISION_INTERVAL_S = 300.0
"""Interval of revision-based compaction, as in etcd."""

SAMPLES_PER_INTERVAL = 10
"""Revision samples per retention period, or per hour if that is shorter."""

HOUR_S = 3_600.0


class Compaction(Protocol):
    """A policy that decides when and how far to compact."""

    def observe(self, now_s: float, revision: int) -> None:
        """Record the current revision; every member does so, since it may become leader."""

    def due(self, now_s: float) -> int:
        """Return the revision to compact at now, or 0 if no compaction is due."""


class KeepAll:
    """No automatic compaction."""

    def observe(self, now_s: float, revision: int) -> None:
        """Do nothing."""

    def due(self, now_s: float) -> int:
        return 0


class KeepRevisions:
    """Retain a fixed number of revisions."""

    def __init__(self, revisions: int) -> None:
        self._revisions_to_keep = revisions
        self._newest_revision = 0
        self._next_compaction_s: float | None = None

    def observe(self, now_s: float, revision: int) -> None:
        """Record the newest revision."""
        self._newest_revision = revision
        if self._next_compaction_s is None:
            self._next_compaction_s = now_s + REVISION_INTERVAL_S

    def due(self, now_s: float) -> int:
        """Every five minutes, return the revision up to which to compact. In between, return 0."""
        if self._next_compaction_s is None or now_s < self._next_compaction_s:
            return 0
        self._next_compaction_s = now_s + REVISION_INTERVAL_S
        return max(0, self._newest_revision - self._revisions_to_keep)


class KeepTime:
    """Retain the history of the last `keep_s` seconds, plus at most one interval.

    The interval between compactions is `keep_s` or an hour, whichever is shorter.
    Revisions have no timestamps, so nothing is compacted for `keep_s` after a start.
    """

    def __init__(self, keep_s: float) -> None:
        self._interval_s = min(keep_s, HOUR_S)
        self._sample_interval_s = self._interval_s / SAMPLES_PER_INTERVAL
        self._samples: deque[int] = deque(maxlen=int(keep_s / self._sample_interval_s) + 1)
        """The sampled revisions. Once it is full, the oldest is from about `keep_s` ago."""
        self._next_sample_s = float("-inf")
        self._next_compaction_s = float("-inf")

    def observe(self, now_s: float, revision: int) -> None:
        """Sample the revision periodically."""
        if now_s >= self._next_sample_s:
            self._next_sample_s = now_s + self._sample_interval_s
            self._samples.append(revision)

    def due(self, now_s: float) -> int:
        """Once per interval, return the revision up to which to compact. In between, return 0."""
        has_full_history = len(self._samples) == self._samples.maxlen
        if not has_full_history or now_s < self._next_compaction_s:
            return 0
        self._next_compaction_s = now_s + self._interval_s
        return self._samples[0]


def compaction(mode: str, retention: str) -> Compaction:
    """Build the policy from etcd's flags: a bare number is hours or revisions, 0 disables it.

    Raises ValueError for invalid values.
    """
    if mode not in ("periodic", "revision"):
        raise ValueError(
            f"--auto-compaction-mode: Invalid value: {mode!r}: must be periodic or revision"
        )
    if retention.isdecimal():
        amount = int(retention)
        if not amount:
            return KeepAll()
        return KeepTime(amount * HOUR_S) if mode == "periodic" else KeepRevisions(amount)
    error_prefix = "--auto-compaction-retention: Invalid value:"
    if mode == "revision":
        raise ValueError(f"{error_prefix} {retention!r}: must be a number of revisions")
    try:
        keep_s = parse_duration(retention)
    except ValueError as error:
        raise ValueError(f"{error_prefix} {error}") from None
    return KeepTime(keep_s) if keep_s else KeepAll()


_UNITS_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0}
_AMOUNT_AND_UNIT = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h)")


def parse_duration(text: str) -> float:
    """Parse a duration into seconds; raise ValueError if it is malformed."""
    seconds = 0.0
    position = 0
    while match := _AMOUNT_AND_UNIT.match(text, position):
        amount, unit = match.groups()
        seconds += float(amount) * _UNITS_S[unit]
        position = match.end()
    if position == 0 or position < len(text):
        raise ValueError(f"{text!r}: must be a duration such as 300ms, 10s or 1h30m")
    return seconds
