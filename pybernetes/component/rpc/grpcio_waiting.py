"""Calls that wait for a connection before they are given to a grpc.aio channel.

A call that waits inside a plain channel (`wait_for_ready`) stays there until its deadline, even if
that channel's server is gone for good, or its certificate has expired. A call that waits here goes
to whichever channel connects.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import suppress
from typing import Any

import grpc

POLL_S = 0.01
"""Poll interval for connecting channels; a wait for a state change cannot be cancelled."""

FAIL_AFTER_S = 3.0
"""How long a call without `wait_for_ready` waits for a server."""

StartCall = Callable[..., Any]
"""Makes a call on the channel that is its first argument, with a `timeout` in seconds or None."""


class WaitingCalls:
    """The calls of one channel that have no connection yet."""

    def __init__(
        self,
        wait_for_channel: Callable[[], Awaitable[grpc.aio.Channel]],
        describe_failure: Callable[[], str] = lambda: "",
    ) -> None:
        """`wait_for_channel` returns a connected channel. `describe_failure` adds to an error."""
        self._wait_for_channel = wait_for_channel
        self._describe_failure = describe_failure
        self._tasks: set[asyncio.Task[Any]] = set()

    def add(self, start_call: StartCall, timeout_s: float | None, *, wait_for_ready: bool) -> Any:
        """Return a stand-in for the call that `start_call` makes once there is a connection."""
        starting = self._start_when_connected(start_call, timeout_s, wait_for_ready=wait_for_ready)
        task = asyncio.get_running_loop().create_task(starting)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return _WaitingCall(task)

    async def cancel(self) -> None:
        """Cancel the calls that still wait."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def _start_when_connected(
        self, start_call: StartCall, timeout_s: float | None, *, wait_for_ready: bool
    ) -> Any:
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        timeouts_s = [] if wait_for_ready else [FAIL_AFTER_S]
        if timeout_s is not None:
            timeouts_s.append(timeout_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(min(timeouts_s, default=None)):
                channel = await self._wait_for_channel()
            if timeout_s is not None:
                timeout_s -= loop.time() - started_s
            return start_call(channel, timeout=timeout_s)
        # No server was connected in time.
        code = grpc.StatusCode.DEADLINE_EXCEEDED if wait_for_ready else grpc.StatusCode.UNAVAILABLE
        details = f"failed to connect to all addresses {self._describe_failure()}".rstrip()
        raise grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details)


class _WaitingCall:
    """Stands in for a grpc.aio call that starts once a server is chosen.

    The result of the task `starting` is the real call, to which everything is forwarded.
    """

    def __init__(self, starting: asyncio.Task[Any]) -> None:
        self._starting = starting

    def __await__(self) -> Generator[Any, None, Any]:
        call = yield from self._starting.__await__()
        return (yield from call.__await__())

    async def __aiter__(self) -> AsyncIterator[Any]:
        async for response in await self._starting:
            yield response

    def __getattr__(self, name: str) -> Any:
        async def method(*arguments: Any) -> Any:
            return await getattr(await self._starting, name)(*arguments)

        return method

    def cancel(self) -> bool:
        if not self._starting.done():
            return self._starting.cancel()
        if self._starting.cancelled() or self._starting.exception() is not None:
            return False
        return bool(self._starting.result().cancel())
