"""Tracks whether the web console can reach the API server, and retries reads after an outage.

The API server is probed only while a page is open. When an outage begins, running reads are
aborted, since a stream from a dead server could stay silent forever.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

from pybernetes.client.rest import Rest
from pybernetes.machinery.errors import (
    ApiError,
    Forbidden,
    Timeout,
    TooManyRequests,
    Unauthorized,
    Unavailable,
)
from pybernetes.primitives.backoff import doubled_s

from .changes import Changes

PROBE_INTERVAL_S = 2.0
PROBE_RETRY_S = 0.5
PROBE_TIMEOUT_S = 4.0
RETRY_S = 0.1
FAILURES_MAX = 5
"""How often one read may fail in a row, while the API server is ready, before it gives up."""

REJECTED = "it rejects the credentials; if they have expired, renew them and restart the console"


def is_transient(error: ApiError) -> bool:
    """Return whether the same request may succeed later."""
    return error.http_code >= 500 or isinstance(error, Unauthorized | TooManyRequests)


class ConnectionState:
    """Probes /readyz, which also fails when the store has no quorum."""

    def __init__(self, rest: Rest, hint: Callable[[str], str]) -> None:
        """`hint` adds the flag that selects this cluster to the commands in a message."""
        self.connected = True
        self.message = ""
        """Why the API server is unavailable; "" while it is available."""
        self._rest = rest
        self._hint = hint
        self._changes = Changes()
        self._page_count = 0
        """The number of running `states` iterators, each of which counts as an open page."""
        self._has_pages = asyncio.Event()
        self._guard_timeouts: set[asyncio.Timeout] = set()
        """A timeout without a deadline for each running `guard`; expiring it aborts that block."""

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            await self._has_pages.wait()
            await self._probe()
            await asyncio.sleep(PROBE_INTERVAL_S if self.connected else PROBE_RETRY_S)

    async def states(self) -> AsyncGenerator[tuple[bool, str]]:
        """Yield `connected` and `message`, now and after every change."""
        self._page_count += 1
        self._has_pages.set()
        try:
            async for _ in self._changes:
                yield self.connected, self.message
        finally:
            self._page_count -= 1
            if not self._page_count:
                self._has_pages.clear()

    async def _probe(self) -> None:
        problem = await self._check_readyz()
        if problem == self.message:
            return
        if problem and self.connected:
            while self._guard_timeouts:  # an outage begins: abort the running reads
                self._guard_timeouts.pop().reschedule(0)  # a deadline in the past expires at once
        self.connected = not problem
        self.message = problem
        self._changes.notify()

    async def retrying[T](self, read: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a read, which is repeated after outages and transient errors."""
        failures = 0
        while True:
            while not self.connected:
                await self._changes.after(self._changes.version)
            try:
                async with self.guard():
                    return await read()
            except ApiError as error:
                if not is_transient(error):
                    raise
                await self._probe()
                failures = failures + 1 if self.connected else 0
                if failures >= FAILURES_MAX:
                    raise
                await asyncio.sleep(doubled_s(failures, initial_s=RETRY_S, max_s=PROBE_INTERVAL_S))

    @asynccontextmanager
    async def guard(self) -> AsyncIterator[None]:
        """Abort a block with Unavailable if an outage begins while it runs."""
        try:
            async with asyncio.timeout(None) as timeout:
                self._guard_timeouts.add(timeout)
                try:
                    yield
                finally:
                    self._guard_timeouts.discard(timeout)
        except TimeoutError:
            raise Unavailable("the connection to the API server was lost") from None

    async def _check_readyz(self) -> str:
        """Request /readyz, and return what is wrong; "" if the API server is available."""
        try:
            with suppress(Forbidden):  # a server that denies the request is still reachable
                await self._rest.request("GET", "/readyz", timeout_s=PROBE_TIMEOUT_S)
        except Unauthorized:
            return REJECTED
        except (Unavailable, Timeout) as error:
            return error.message
        except ApiError:
            return self._hint("it is not ready; see `pybernetes status`")
        return ""
