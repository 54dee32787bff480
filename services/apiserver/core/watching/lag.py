"""Decides when writers must wait for the watch cache. Pure.

The store acknowledges writes whether or not the cache has received them, so busy writers could
leave it ever further behind. One acknowledged write at a time is timed. If the cache still lacks it
after LAG_S, new writes wait until the cache has every acknowledged write.
"""

from pybernetes.primitives.dataclass import dataclass

LAG_S = 0.25
"""The cache lacks at most the writes of twice this time: one may just have missed being timed."""

STALLED_S = 3.0
"""A cache that lacks a write for this long has lost its watch. Writers then stop waiting for it."""


@dataclass(frozen=True, slots=True)
class Pause:
    """What a write waits for."""

    until_revision: int
    timeout_s: float


class Lag:
    """How far the cache is behind this server's own writes."""

    def __init__(self) -> None:
        self._newest_revision = 0
        self._timed_revision = 0
        self._timed_since_s = 0.0

    def acknowledged(self, revision: int, *, cached_revision: int, now_s: float) -> None:
        """Record a write that the store has committed."""
        self._newest_revision = max(self._newest_revision, revision)
        if cached_revision >= self._timed_revision:
            self._timed_revision = self._newest_revision
            self._timed_since_s = now_s

    def pause(self, *, cached_revision: int, now_s: float) -> Pause | None:
        """Return the pause before the next write; None if it may start now."""
        late_s = now_s - self._timed_since_s
        if cached_revision < self._timed_revision and LAG_S < late_s < STALLED_S:
            return Pause(until_revision=self._newest_revision, timeout_s=STALLED_S - late_s)
        return None
