"""Relays one watch through the fault proxy, which may delay its events or end it early.

One task reads the API server's events into a queue. Another sends each to the operator when it is
due, which is at once unless a fault holds it back.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final, NamedTuple

from pybernetes.machinery.errors import Unavailable
from pybernetes.transport.http.reply import Disconnected

from ..core.faults import Faults, Injection
from ..core.requests import Request, RequestLog
from . import messages
from .activity import Activity

HELD_BYTES_MAX: Final = 64 << 20
"""The most bytes held back. Then the watch ends, as the API server ends a slow client's."""


class _QueuedEvent(NamedTuple):
    arrived_at: float | None
    """None for the initial events of a streaming list, which are never delayed."""
    data: bytes
    is_work: bool
    """Whether it may give the operator work, so that the operator does not count as idle."""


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
        self._events: deque[_QueuedEvent] = deque()
        self._held_bytes = 0
        self._has_upstream_ended = False
        # A watch with `allows_stale` is a streaming list. Under a "stale_list" fault, its objects
        # are passed to `run` as `initial` instead, and the API server sends only changes.
        self._is_listing = request.allows_stale and request.fault != "stale_list"
        """Whether the events are still those of a streaming list, which no watch fault delays."""
        self._ended_by: Injection | None = None
        self._earlier_injections = set(faults.injections)
        """The faults that were set before this watch opened."""
        self._wake = asyncio.Event()

    async def run(
        self,
        initial: list[bytes],
        chunks: AsyncGenerator[bytes],
        send: Callable[[bytes], Awaitable[None]],
    ) -> None:
        """Send `initial` at once, then events until the API server or a fault ends the watch."""
        self._faults.listeners.append(self._on_faults_changed)
        self._on_faults_changed()
        try:
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(self._read_upstream(chunks))
                with suppress(Disconnected):
                    for event in initial:
                        await send(event)
                    await self._deliver(send)
                reading.cancel()
        finally:
            self._faults.listeners.remove(self._on_faults_changed)
        if self._ended_by is not None:
            with self._activity.busy():
                if self._ended_by.fault.action == "expire_watch":
                    await send(messages.expired_event(is_protobuf=self._is_protobuf))

    def _on_faults_changed(self) -> None:
        """Wake `_deliver`, and look for a fault that ends this watch.

        Such a fault ends all matching watches that are open when it is set. If none is open, it
        ends only the next watch that opens.
        """
        for injection in self._faults.selecting(self._request, "end_watch", "expire_watch"):
            is_used_up = injection.hits and injection in self._earlier_injections
            if self._ended_by is None and not is_used_up:
                self._ended_by = injection
                self._faults.record_hit(injection)
        self._wake.set()

    async def _read_upstream(self, chunks: AsyncGenerator[bytes]) -> None:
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
                            self._enqueue(event)
        finally:
            self._has_upstream_ended = True
            self._wake.set()

    def _enqueue(self, event: bytes) -> None:
        event_type, revision = messages.read_event(event, is_protobuf=self._is_protobuf)
        self._log.note_revision(self._request, revision)
        is_work = event_type != "BOOKMARK" and not self._request.is_heartbeat
        arrived_at = None if self._is_listing else time.monotonic()
        if event_type == "BOOKMARK":  # the first one ends the initial events
            self._is_listing = False
        elif arrived_at:
            # Only count the hits here; `_deliver` applies the delay.
            for injection in self._faults.selecting(self._request, "delay_watch"):
                self._faults.record_hit(injection)
        self._events.append(_QueuedEvent(arrived_at, event, is_work))
        self._wake.set()

    async def _deliver(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send each event when it is due, until a fault or the API server ends the watch."""
        while self._ended_by is None and (self._events or not self._has_upstream_ended):
            self._wake.clear()
            if not self._events:
                await self._wake.wait()
                continue
            arrived_at, event, is_work = self._events[0]
            due_at = self._faults.delivery_time(self._request, arrived_at) if arrived_at else 0
            wait_s = due_at - time.monotonic()
            # The wait is infinite while a fault holds the event until that fault is removed. This
            # does not count as busy, or a test that waits for an idle operator would hang.
            with self._activity.busy(counts=is_work and wait_s < math.inf):
                if wait_s <= 0:
                    self._events.popleft()
                    self._held_bytes -= len(event)
                    await send(event)
                else:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait_s if wait_s < math.inf else None):
                            await self._wake.wait()
