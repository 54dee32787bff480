"""Wakes any number of readers when some state has changed; changes in between are coalesced."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress


class Changes:
    """A change notifier: `async for` yields once immediately, then again after any `notify`."""

    def __init__(self) -> None:
        self.version = 0
        self._next = asyncio.Event()

    def notify(self) -> None:
        """Record a change."""
        self.version += 1
        # This wakes all current waiters, even though the event is cleared again at once.
        self._next.set()
        self._next.clear()

    async def after(self, version: int, timeout_s: float | None = None) -> None:
        """Return when `notify` has raised the version above this one, or after a timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self.version == version:
                    await self._next.wait()

    async def __aiter__(self) -> AsyncIterator[None]:
        while True:
            version = self.version
            yield
            await self.after(version)
