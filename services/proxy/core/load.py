"""Counts the open connections of each backend."""

from .table import Backend


class Load:
    """Active connections per backend through this proxy, across all Services."""

    def __init__(self) -> None:
        self._active: dict[Backend, int] = {}

    def opened(self, backend: Backend) -> None:
        """Record a new connection."""
        self._active[backend] = self._active.get(backend, 0) + 1

    def closed(self, backend: Backend) -> None:
        """Record a closed connection."""
        remaining = self._active[backend] - 1
        if remaining:
            self._active[backend] = remaining
        else:
            del self._active[backend]

    def of(self, backend: Backend) -> int:
        """Return a backend's number of active connections."""
        return self._active.get(backend, 0)
