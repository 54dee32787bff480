"""Limits unauthenticated connections, so that they cannot lock out other clients."""

import resource
import time
from collections.abc import Callable
from typing import Final

from pybernetes.logs import get_logger

ANONYMOUS_MAX: Final = 4_096
DESCRIPTOR_SHARE: Final = 4
"""A listener's unauthenticated connections may hold a quarter of the file descriptors."""
ANONYMOUS_IDLE_S: Final = 30.0
"""The idle timeout of an unauthenticated connection."""
LOG_PAUSE_S: Final = 10.0

log = get_logger("connections")


class AnonymousConnections:
    """The unauthenticated connections of one listener.

    At the limit, a new one closes the oldest.
    """

    def __init__(self, limit: int = ANONYMOUS_MAX) -> None:
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._limit = min(limit, descriptors // DESCRIPTOR_SHARE)
        self._closers: dict[object, Callable[[], None]] = {}
        self._closed = 0
        self._log_at_s = 0.0

    def __contains__(self, connection: object) -> bool:
        return connection in self._closers

    def add(self, connection: object, close: Callable[[], None]) -> None:
        """Count a connection until `discard`; `close` ends it at once."""
        if len(self._closers) >= self._limit:
            self.close_oldest()
        self._closers[connection] = close

    def discard(self, connection: object) -> None:
        """Forget a connection: its client has authenticated, or it is closed."""
        self._closers.pop(connection, None)

    def close_oldest(self) -> bool:
        """Make room for another connection; False if there is none to close."""
        if not self._closers:
            return False
        oldest = next(iter(self._closers))
        close = self._closers.pop(oldest)
        close()
        self._closed += 1
        now_s = time.monotonic()
        if now_s >= self._log_at_s:
            self._log_at_s = now_s + LOG_PAUSE_S
            log.warning(
                "too many unauthenticated connections, closing the oldest",
                limit=self._limit,
                closed_total=self._closed,
            )
        return True
