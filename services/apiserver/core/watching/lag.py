"""Decides when writers must wait for the watch cache. Pure.

The store acknowledges writes whether or not the cache has received them, so busy writers could
leave it ever further behind. One acknowledged write at a time is timed. If the cache still lacks it
after LAG_S, new writes wait until the cache has every acknowledged write.
"""

LAG_S = 0.25
"""The cache lacks at most the writes of twice this time: one may just have missed being timed."""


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

    def revision_to_await(self, *, cached_revision: int, now_s: float) -> int:
        """Return the revision that the cache should reach before the next write; 0 for none."""
        if cached_revision < self._timed_revision and now_s - self._timed_since_s > LAG_S:
            return self._newest_revision
        return 0
