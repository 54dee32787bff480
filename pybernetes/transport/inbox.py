"""A gRPC stream's queue of received messages. Unread messages apply backpressure to the peer."""

import asyncio
from collections import deque
from typing import Protocol

from .messages import PREFIX_BYTES, MessageReader

REPORT_BYTES = 16 << 10
"""Consumed bytes are reported to the stream in batches of this size, or when the queue is empty."""


class Consumer(Protocol):
    """A stream that replenishes its flow-control window as data is consumed."""

    def consumed(self, size: int) -> None:
        """Allow the peer to send `size` more bytes."""


class Inbox:
    """The requests of a stream on the server, or its responses on the client.

    The peer may send more only as we report bytes as consumed (HTTP/2 flow control). A complete
    message is reported after `get` has taken it.

    A message that is larger than the flow-control window would then never arrive: the peer would
    wait for our report, and we for the rest of the message. So while the queue is empty, the bytes
    of an incomplete message are reported in advance.
    """

    __slots__ = (
        "_advance_bytes",
        "_has_ended",
        "_loop",
        "_messages",
        "_reader",
        "_unreported_bytes",
        "_waiter",
    )

    def __init__(self, loop: asyncio.AbstractEventLoop, reader: MessageReader) -> None:
        self._loop = loop
        self._reader = reader
        self._messages: deque[bytes] = deque()
        self._waiter: asyncio.Future[None] | None = None
        self._has_ended = False
        self._unreported_bytes = 0
        """The bytes to include in the next call of `stream.consumed`."""
        self._advance_bytes = 0
        """The bytes of the next message that were reported in advance, while it was incomplete."""

    @property
    def encoding(self) -> bytes:
        """The message compression algorithm."""
        return self._reader.encoding

    @encoding.setter
    def encoding(self, encoding: bytes) -> None:
        self._reader.encoding = encoding

    @property
    def pending_bytes(self) -> int:
        """The buffered bytes of an incomplete message."""
        return self._reader.pending_bytes

    def feed(self, data: bytes, stream: Consumer) -> None:
        """Add received bytes; raise RpcStatus if the framing is invalid."""
        messages = self._reader.feed(data)
        if messages:
            self._messages += messages
            self.wake()
        elif not self._messages:
            stream.consumed(len(data))
            self._advance_bytes += len(data)

    def end(self) -> None:
        """Mark the end of the stream."""
        self._has_ended = True
        self.wake()

    def wake(self) -> None:
        """Wake the task that waits in `get`, if any."""
        if self._waiter is not None:
            if not self._waiter.done():
                self._waiter.set_result(None)
            self._waiter = None

    async def get(self, stream: Consumer) -> bytes | None:
        """Return the next message, None after the last. One task reads at a time."""
        messages = self._messages
        while not messages:
            if self._has_ended:
                return None
            self._waiter = self._loop.create_future()
            await self._waiter
        message = messages.popleft()
        size = PREFIX_BYTES + len(message)
        already_reported = min(self._advance_bytes, size)
        self._advance_bytes -= already_reported
        self._unreported_bytes += size - already_reported
        if not messages:
            # Part of the next message may have arrived while the queue was not empty, so `feed`
            # did not report it. Report it in advance now.
            self._advance_bytes = self._reader.pending_bytes
            self._unreported_bytes += self._advance_bytes
        if not messages or self._unreported_bytes >= REPORT_BYTES:
            stream.consumed(self._unreported_bytes)
            self._unreported_bytes = 0
        return message
