"""Outlier detection: a backend that refused a connection is skipped, for longer each time."""

from collections.abc import Collection

from .table import Backend

REST_INITIAL_S = 0.25
REST_MAX_S = 30.0
"""About three probe periods: by then a dead backend is marked not ready in its EndpointSlice."""

_DOUBLINGS_MAX = 16


class Outliers:
    """The ejected backends and their deadlines. `retain` keeps this bounded by the table."""

    def __init__(self) -> None:
        self._failures: dict[Backend, tuple[int, float]] = {}

    def __bool__(self) -> bool:
        """Return whether any backend has failed since its last success."""
        return bool(self._failures)

    def refused(self, backend: Backend, now_s: float) -> float:
        """Record a failed connection; return the time until which the backend is ejected."""
        failures, rests_until_s = self._failures.get(backend, (0, 0.0))
        if now_s < rests_until_s:
            return rests_until_s  # one failure, seen by several connections at once
        rest_s = min(REST_INITIAL_S * (1 << min(failures, _DOUBLINGS_MAX)), REST_MAX_S)
        self._failures[backend] = (failures + 1, now_s + rest_s)
        return now_s + rest_s

    def worked(self, backend: Backend) -> None:
        """Record a successful connection, which clears the backend's failures."""
        self._failures.pop(backend, None)

    def has_failed(self, backend: Backend) -> bool:
        """Return whether the last connection to the backend failed."""
        return backend in self._failures

    def rests(self, backend: Backend, now_s: float) -> bool:
        """Return whether the backend is currently ejected."""
        entry = self._failures.get(backend)
        return entry is not None and now_s < entry[1]

    def retain(self, backends: Collection[Backend]) -> None:
        """Drop the state of backends that are no longer in the table."""
        for backend in [known for known in self._failures if known not in backends]:
            del self._failures[backend]
