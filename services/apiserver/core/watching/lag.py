"""Decides when writers must wait for the watch cache. `writing/pacing.py` makes them wait.

The store acknowledges writes whether or not the cache has received them, so busy writers could
leave it ever further behind. One acknowledged write at a time is timed. If the cache still lacks it
after LAG_S, new writes wait until it has arrived.
"""

LAG_S = 0.25
"""How long the timed write may be missing from the cache.

The next write is timed only once this one is cached, so the cache lacks at most the writes of twice
this time. A slow cache may take longer than that to apply them.
"""

STALLED_S = 3.0
"""A late cache that does not advance for this long has lost its watch, and writers stop waiting."""


class Lag:
    """How far the cache is behind this server's own writes."""

    def __init__(self) -> None:
        self._timed_revision = 0
        self._timed_since_s = 0.0
        self._cached_revision = 0
        """The latest revision that the cache has received."""
        self._advanced_s = 0.0
        """When the cache last advanced."""

    def record_advance(self, revision: int, *, now_s: float) -> None:
        """Record that the cache has advanced to a revision."""
        self._cached_revision = revision
        self._advanced_s = now_s

    def record_write(self, revision: int, *, now_s: float) -> None:
        """Start timing a committed write, unless the cache still lacks the one being timed."""
        if self._is_timed_write_cached:
            self._timed_revision = revision
            self._timed_since_s = now_s

    def awaited_revision(self, *, now_s: float) -> int | None:
        """Return the revision that the cache must reach before the next write, if any."""
        is_late = not self._is_timed_write_cached and now_s - self._timed_since_s > LAG_S
        is_stalled = now_s - max(self._timed_since_s, self._advanced_s) >= STALLED_S
        return self._timed_revision if is_late and not is_stalled else None

    @property
    def _is_timed_write_cached(self) -> bool:
        return self._cached_revision >= self._timed_revision
