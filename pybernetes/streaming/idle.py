"""The idle timeout of streaming sessions."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from pybernetes.transport.http.reply import Disconnected

IDLE_S = 4 * 3600.0
"""How long nothing may move. As the kubelet."""
CALL_S = 365 * 24 * 3600.0
"""Deadline of the calls behind a session, which ends them itself."""


class Idle:
    """The time limit of one session."""

    def __init__(self, limit_s: float = IDLE_S) -> None:
        self._limit_s = limit_s
        self._timeout: asyncio.Timeout | None = None

    @asynccontextmanager
    async def limited(self) -> AsyncGenerator[None, None]:
        """End what is done here once nothing has moved for too long. Raises Disconnected then."""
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

    def moved(self) -> None:
        """Say that something has moved."""
        if self._timeout is not None and not self._timeout.expired():
            self._timeout.reschedule(asyncio.get_running_loop().time() + self._limit_s)
