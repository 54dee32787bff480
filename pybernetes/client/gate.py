"""Holds back a client's API calls, as a network partition would."""

import asyncio
from time import monotonic

from pybernetes.machinery import errors


class Gate:
    """While it is closed, calls hang until their deadline, and watches deliver nothing."""

    def __init__(self) -> None:
        self.is_closed = False
        self._opened = asyncio.Event()

    def set_closed(self, is_closed: bool) -> None:
        """Close or open the gate. Opening it lets everything that waits continue."""
        self.is_closed = is_closed
        if is_closed:
            self._opened.clear()
        else:
            self._opened.set()

    async def wait_open(self) -> None:
        """Return once the gate is open."""
        while self.is_closed:
            await self._opened.wait()

    async def wait_open_within(self, timeout_s: float) -> float:
        """Return what is left of a call's timeout once the gate is open. Raises Timeout."""
        deadline_s = monotonic() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self.wait_open()
        except TimeoutError:
            raise errors.Timeout("the API server is unreachable") from None
        return max(0.0, deadline_s - monotonic())
