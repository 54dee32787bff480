"""The idle timeout of streaming sessions."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from pybernetes.transport.http.reply import Disconnected

IDLE_S = 4 * 3600.0
"""The idle timeout; the same as the kubelet's."""
CALL_S = 365 * 24 * 3600.0
"""The gRPC deadline of a session's calls; effectively none, as the session cancels them."""


class Idle:
    """The idle timeout of one session."""

    def __init__(self, limit_s: float = IDLE_S) -> None:
        self._limit_s = limit_s
        self._timeout: asyncio.Timeout | None = None

    @asynccontextmanager
    async def limited(self) -> AsyncGenerator[None]:
        """Cancel the block and raise Disconnected if the session stays idle for too long."""
        timeout = asyncio.timeout(self._limit_s)
        try:
            async with timeout as self._timeout:
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
            raise Disconnected("idle timeout") from None
        finally:
            self._timeout = None

    def touch(self) -> None:
        """Record activity, which restarts the timeout."""
        if self._timeout is not None and not self._timeout.expired():
            self._timeout.reschedule(asyncio.get_running_loop().time() + self._limit_s)
