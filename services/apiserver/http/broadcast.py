"""Fans watch events out to clients; one event can go to a thousand of them.

An event wakes only the fan-out, which writes to a limited number of clients per event loop
iteration, so that a widely watched change does not block other requests.

Each client has a `Broadcast`, and they share one `FanOut`. The server ends a watch if its client
falls too far behind or the cache is refilled.
"""

import asyncio
from collections import deque
from typing import Final

from pybernetes.machinery.errors import Internal
from pybernetes.transport.http.reply import Reply

from ..reading.watching import BOOKMARK_INTERVAL_S
from ..wire.messages import Events

BATCH_SIZE: Final = 64
"""Clients served per event loop iteration: about a millisecond with TLS."""


class FanOut:
    """The queue of watches with pending events; each is queued at most once."""

    def __init__(self) -> None:
        self._queue: deque[Broadcast] = deque()
        self._is_scheduled = False

    def add(self, broadcast: Broadcast) -> None:
        """Queue a watch for sending."""
        self._queue.append(broadcast)
        if not self._is_scheduled:
            self._schedule()

    def _send_batch(self) -> None:
        self._is_scheduled = False
        queue = self._queue
        try:
            for _ in range(min(BATCH_SIZE, len(queue))):
                queue.popleft().send()
        finally:
            self._schedule()  # even if one send raised

    def _schedule(self) -> None:
        if self._queue and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._send_batch)


class Broadcast:
    """Streams one watch to its client.

    `run` sends the initial events and the periodic bookmarks, and otherwise sleeps. Changes are
    written by `send`, which the fan-out calls directly, so that an event wakes no task.
    """

    __slots__ = (
        "_encode_event",
        "_fan_out",
        "_has_failed",
        "_headers",
        "_is_over",
        "_is_queued",
        "_needs_attention",
        "_reply",
        "_watch",
    )

    def __init__(self, reply: Reply, events: Events, fan_out: FanOut) -> None:
        self._reply = reply
        self._watch = events.watch
        self._encode_event = events.encoder.event
        self._headers = [*events.headers, ("Content-Type", events.content_type)]
        self._fan_out = fan_out
        self._is_queued = False
        self._is_over = False
        self._has_failed = False
        """An event could not be sent, so the client must restart the watch."""
        self._needs_attention = asyncio.Event()
        """Wakes `run` when the client is slow, the watch must end, or `send` has failed."""

    async def run(self) -> None:
        """Stream events until the watch ends or the client disconnects."""
        reply = self._reply
        watch = self._watch
        loop = asyncio.get_running_loop()
        try:
            reply.start(200, self._headers)
            for batch in watch.initial_batches():
                await reply.write(b"".join([self._encode_event(item) for item in batch]))
            watch.listen(self._enqueue)  # calls it now, and whenever events are pending
            while not watch.must_end:
                wake_at = min(watch.deadline, loop.time() + BOOKMARK_INTERVAL_S)
                try:
                    async with asyncio.timeout_at(wake_at):
                        await self._needs_attention.wait()
                except TimeoutError:
                    items = watch.bookmark()  # the pending events, and then a bookmark
                    await reply.write(b"".join([self._encode_event(item) for item in items]))
                    if loop.time() >= watch.deadline:
                        break
                else:
                    if self._has_failed:
                        raise Internal("a watch event could not be sent")
                    # Once the slow client has caught up, the fan-out sends what has piled up.
                    await reply.until_writable()
                    self._needs_attention.clear()
                    self._enqueue()
            reply.end()
        finally:
            self._is_over = True
            watch.close()

    def send(self) -> None:
        """Send the pending events. For a slow client they stay buffered in the watch."""
        self._is_queued = False
        if self._is_over:
            return
        if self._watch.must_end or not self._reply.is_writable:
            self._needs_attention.set()
            return
        items = self._watch.take()
        if not items:
            return
        encode = self._encode_event
        is_sent = False
        try:
            if len(items) == 1:
                self._reply.write_now(encode(items[0]))
            else:
                self._reply.write_now(b"".join([encode(item) for item in items]))
            is_sent = True
        finally:
            if not is_sent:
                self._has_failed = True
                self._needs_attention.set()

    def _enqueue(self) -> None:
        if not self._is_queued:
            self._is_queued = True
            self._fan_out.add(self)
