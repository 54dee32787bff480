"""Relays the events of one watch: late, or not to the end, if a fault says so."""

import asyncio
import math
import time
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final

from pybernetes.machinery.errors import Unavailable
from pybernetes.tasks import TaskGroup
from pybernetes.transport.http.reply import Disconnected

from ..core.faults import Faults, SetFault
from ..core.requests import Request, RequestLog
from . import messages
from .activity import Activity

HELD_BYTES_MAX: Final = 64 << 20
"""Beyond this the watch ends, as the API server ends that of a client that falls behind."""


class WatchRelay:
    """One open watch."""

    def __init__(
        self,
        request: Request,
        faults: Faults,
        log: RequestLog,
        activity: Activity,
        *,
        is_protobuf: bool,
    ) -> None:
        self._request = request
        self._faults = faults
        self._log = log
        self._activity = activity
        self._is_protobuf = is_protobuf
        self._events: deque[tuple[float | None, bytes, bool]] = deque()
        """The time of arrival, the event, and whether it may give the operator work."""
        self._held_bytes = 0
        self._is_complete = False
        self._is_listing = request.allows_stale and request.fault != "stale_list"
        """Whether the events are still those of a streaming list, which no watch fault delays."""
        self._ending: SetFault | None = None
        self._earlier = set(faults.all)
        self._wake = asyncio.Event()

    async def run(
        self,
        initial: list[bytes],
        chunks: AsyncGenerator[bytes, None],
        send: Callable[[bytes], Awaitable[None]],
    ) -> None:
        """Send `initial` at once, then events until the API server or a fault ends the watch."""
        self._faults.listeners.append(self._on_faults_changed)
        self._on_faults_changed()
        try:
            async with TaskGroup() as tasks:
                reading = tasks.create_task(self._read(chunks))
                with suppress(Disconnected):
                    for event in initial:
                        await send(event)
                    await self._deliver(send)
                reading.cancel()
        finally:
            self._faults.listeners.remove(self._on_faults_changed)
        if self._ending is not None:
            with self._activity.busy():
                if self._ending.fault.action == "expire_watch":
                    await send(messages.expired_event(is_protobuf=self._is_protobuf))

    def _on_faults_changed(self) -> None:
        """A fault ends the watches that are open when it is set; if there is none, the next."""
        for each in self._faults.selecting(self._request, "end_watch", "expire_watch"):
            if self._ending is None and (not each.hits or each not in self._earlier):
                self._ending = each
                self._faults.hit(each)
        self._wake.set()

    async def _read(self, chunks: AsyncGenerator[bytes, None]) -> None:
        buffer = bytearray()
        try:
            with suppress(OSError, Unavailable):  # the client resumes a watch that was cut off
                async with aclosing(chunks):
                    async for chunk in chunks:
                        buffer += chunk
                        self._held_bytes += len(chunk)
                        if self._held_bytes > HELD_BYTES_MAX:
                            return
                        for event in messages.take_events(buffer, is_protobuf=self._is_protobuf):
                            self._receive(event)
        finally:
            self._is_complete = True
            self._wake.set()

    def _receive(self, event: bytes) -> None:
        kind, revision = messages.read_event(event, is_protobuf=self._is_protobuf)
        self._log.saw(self._request, revision)
        is_work = kind != "BOOKMARK" and not self._request.is_heartbeat
        arrived_at = None if self._is_listing else time.monotonic()
        self._is_listing &= kind != "BOOKMARK"
        if kind != "BOOKMARK" and arrived_at:
            for each in self._faults.selecting(self._request, "delay_watch"):
                self._faults.hit(each)
        self._events.append((arrived_at, event, is_work))
        self._wake.set()

    async def _deliver(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        while self._ending is None and (self._events or not self._is_complete):
            self._wake.clear()
            if not self._events:
                await self._wake.wait()
                continue
            arrived_at, event, is_work = self._events[0]
            due_at = self._faults.event_time(self._request, arrived_at) if arrived_at else 0
            wait_s = due_at - time.monotonic()
            with self._activity.busy(counts=is_work and wait_s < math.inf):
                if wait_s <= 0:
                    self._events.popleft()
                    self._held_bytes -= len(event)
                    await send(event)
                else:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait_s if wait_s < math.inf else None):
                            await self._wake.wait()
