"""Outlier detection: a backend that refused a connection is skipped, for longer each time."""

from ..table import Backend

EJECTION_INITIAL_S = 0.25
EJECTION_MAX_S = 30.0
"""The maximum ejection time: about three probe periods, after which a dead backend is marked not
ready in its EndpointSlice.
"""

_DOUBLINGS_MAX = 16


class Outliers:
    """Tracks which backends are ejected (skipped), and until when."""

    def __init__(self) -> None:
        # By backend: its consecutive failures, and the time until which it is ejected.
        self._failures: dict[Backend, tuple[int, float]] = {}

    def __bool__(self) -> bool:
        """Return whether any backend has failed since its last success."""
        return bool(self._failures)

    def record_failure(self, backend: Backend, now_s: float) -> float:
        """Record a failed connection; return the time until which the backend is ejected."""
        failures, ejected_until_s = self._failures.get(backend, (0, 0.0))
        if now_s < ejected_until_s:
            return ejected_until_s  # one failure, seen by several connections at once
        ejection_s = min(EJECTION_INITIAL_S * (1 << min(failures, _DOUBLINGS_MAX)), EJECTION_MAX_S)
        self._failures[backend] = (failures + 1, now_s + ejection_s)
        return now_s + ejection_s

    def record_success(self, backend: Backend) -> None:
        """Record a successful connection, which clears the backend's failures."""
        self._failures.pop(backend, None)

    def has_failed(self, backend: Backend) -> bool:
        """Return whether the last connection to the backend failed."""
        return backend in self._failures

    def is_ejected(self, backend: Backend, now_s: float) -> bool:
        """Return whether the backend is currently ejected."""
        if backend not in self._failures:
            return False
        _, ejected_until_s = self._failures[backend]
        return now_s < ejected_until_s
