"""One gRPC call on the server: from the stream's bytes to the handler, and back.

A method with a single request starts when that request is complete. One with a stream of requests
starts at once. The "handler" is the service's function for the method, `method.behaviour`.

The base class, `Context`, is what the handler sees. It holds the status to send (`_code`,
`_details`, and the metadata `_trailing`), and `_has_responded`, which is true once the response
headers are sent. Its `_end` sends the status and then calls `_finish`, which only cleans up.

On the wire, each message follows a prefix: one byte that is 0 if the message is uncompressed, and
four bytes of length. `prefix(0, length)` builds it.

The HTTP/2 connection calls `data_received`, `end_received`, `writable` and `closed`. A single
request is collected in `_request`, with a `_reader` if it arrives in pieces or compressed. A
stream of requests goes to the `_inbox`, from which the handler reads.
"""

import asyncio
from typing import Any, Protocol

import grpc

from .context import OK_TRAILERS, RESPONSE_HEADERS, SMALL_BYTES, Context
from .http2 import ServerStream
from .inbox import Inbox
from .messages import PREFIX_BYTES, MessageReader, prefix
from .methods import Method
from .status import OK, RpcStatus, decode_timeout


class Owner(Protocol):
    """The server interface that a call uses."""

    receive_max: int
    send_max: int
    shared: tuple[bytes, bytes]
    """The last message broadcast with `write_now`, and its framed bytes."""

    def failure(self, error: Exception, method: str) -> tuple[grpc.StatusCode, str, Any]:
        """Return the status, details and trailing metadata of a handler's exception."""

    def run(self, main: Any) -> "asyncio.Task[None]":
        """Run a coroutine as a task that the server waits for."""


class ServerCall(Context):
    """Receives the events of one HTTP/2 stream: reads requests, runs the handler, ends the call."""

    _reader: MessageReader | None = None
    _request: bytes | None = None
    _pending_bytes = 0
    _running: asyncio.Task[None] | None = None

    def __init__(self, stream: ServerStream, method: Method, owner: Owner) -> None:
        self._stream = stream
        self._method = method
        method.started += 1  # for metrics, like `method.ended` below
        self._send_max = owner.send_max
        self._owner = owner
        self._loop = stream.connection.loop
        fields = stream.fields
        timeout = fields.get(b"grpc-timeout")
        if timeout is not None:
            timeout_s = decode_timeout(timeout)
            if timeout_s is None:
                self._reject(RpcStatus(grpc.StatusCode.INTERNAL, "malformed grpc-timeout"))
                return
            self._deadline = self._loop.time() + timeout_s
        if method.streams_requests:
            encoding = fields.get(b"grpc-encoding", b"identity")
            self._inbox = Inbox(self._loop, MessageReader("SERVER", owner.receive_max, encoding))
            self._start(self)  # the context is also the iterator of the requests

    # --- stream callbacks ---

    def data_received(self, data: bytes) -> None:
        """Split the data into messages; unread ones hold the flow-control window."""
        if self._is_finished:
            return
        if self._reader is None and self._inbox is None and self._request is None:
            # Fast path: the chunk is exactly one uncompressed message.
            size = len(data) - PREFIX_BYTES
            if (
                size >= 0
                and data[0] == 0
                and int.from_bytes(data[1:PREFIX_BYTES], "big") == size
                and size <= self._owner.receive_max
            ):
                self._request = data[PREFIX_BYTES:]
                return
        try:
            if self._inbox is not None:
                self._inbox.feed(data, self._stream)
                self._track_pending(self._inbox.pending_bytes)
            else:
                self._track_pending(self._collect(data))
        except RpcStatus as status:
            self._reject(status)

    def _collect(self, data: bytes) -> int:
        """Assemble the unary request; return the buffered bytes of an incomplete message."""
        if self._reader is None:
            encoding = self._stream.fields.get(b"grpc-encoding", b"identity")
            self._reader = MessageReader("SERVER", self._owner.receive_max, encoding)
        self._stream.consumed(len(data))  # reopens the flow-control window
        for message in self._reader.feed(data):
            if self._request is not None:
                raise RpcStatus(grpc.StatusCode.INTERNAL, "Too many requests in one call")
            self._request = message
        return self._reader.pending_bytes

    def _track_pending(self, pending_bytes: int) -> None:
        """Count this call's incomplete message against the connection's limit."""
        connection = self._stream.connection
        connection.unfinished_bytes += pending_bytes - self._pending_bytes
        self._pending_bytes = pending_bytes
        if connection.unfinished_bytes > connection.limits.unfinished_bytes_max:
            raise RpcStatus(grpc.StatusCode.RESOURCE_EXHAUSTED, "Too many unfinished messages")

    def _finish(self) -> None:
        if self._pending_bytes:
            self._stream.connection.unfinished_bytes -= self._pending_bytes
            self._pending_bytes = 0
        self._method.ended(self._code)
        super()._finish()

    def end_received(self) -> None:
        """Run a unary method, or signal EOF to a streaming one."""
        if self._is_finished:
            return
        if self._inbox is not None:
            if self._inbox.pending_bytes:
                self._reject(RpcStatus(grpc.StatusCode.INTERNAL, "Incomplete gRPC frame"))
            self._inbox.end()
            return
        if self._reader is not None and self._reader.pending_bytes:
            self._reject(RpcStatus(grpc.StatusCode.INTERNAL, "Incomplete gRPC frame"))
        elif self._request is None:
            self._reject(RpcStatus(grpc.StatusCode.INTERNAL, "Missing request message"))
        else:
            try:
                request = self._method.parse(self._request)
            except Exception as error:
                self._on_exception(error)
                return
            self._request = None
            self._start(request)

    def writable(self) -> None:
        """Wake the handler's blocked write."""
        self._wake_writer()

    def closed(self, error_code: int | None) -> None:
        """Cancel the handler if the stream closed before the call finished."""
        if not self._is_finished:
            self._is_cancelled = True
            self._code = grpc.StatusCode.CANCELLED
            self._finish()
            self._cancel()
        else:
            self._wake_writer()

    # --- running ---

    def _start(self, request: Any) -> None:
        """Run the method in a task, until its deadline."""
        run = self._stream_responses if self._method.streams_responses else self._respond_once
        self._running = self._owner.run(run(request))
        if self._deadline is not None:
            self._timer = self._loop.call_at(self._deadline, self._on_deadline)

    async def _respond_once(self, request: Any) -> None:
        try:
            response = self._method.behaviour(request, self)
            if hasattr(response, "__await__"):
                response = await response
            self._end_with_response(response)
        except asyncio.CancelledError:
            self._on_cancelled()
        except Exception as error:
            self._on_exception(error)
        finally:
            self._running = None

    async def _stream_responses(self, request: Any) -> None:
        responses: Any = None
        try:
            responses = self._method.behaviour(request, self)
            if hasattr(responses, "__aiter__"):
                async for response in responses:
                    await self.write(response)
            elif hasattr(responses, "__await__"):
                await responses
            else:
                for response in responses:
                    await self.write(response)
            self._end()
        except asyncio.CancelledError:
            self._on_cancelled()
        except Exception as error:
            self._on_exception(error)
        finally:
            self._running = None
            if hasattr(responses, "aclose"):
                await responses.aclose()

    def write_now(self, message: Any) -> bool:
        """Send one response from any task without waiting; return False if `write` would block.

        This lets a server broadcast to many streams without waking their tasks. Writes to one
        connection in the same loop iteration are coalesced. grpc.aio has no equivalent.
        """
        stream = self._stream
        if self._is_finished or not stream.is_writable or not stream.is_open:
            return False
        # A broadcast passes the same bytes object to many calls. The first call stores the framed
        # message in `owner.shared`, and the others send that without framing it again.
        owner = self._owner
        last_message, last_frame = owner.shared
        if message is last_message and self._has_responded:
            stream.send(last_frame)
            return True
        if type(message) is bytes and len(message) <= min(SMALL_BYTES, self._send_max):
            owner.shared = (message, prefix(0, len(message)) + message)
        try:
            self._send(self._method.format(message))
        except RpcStatus as status:
            self._reject(status)
        return True

    # --- completion ---

    def _end_with_response(self, response: Any) -> None:
        """End a unary call with its response, in one write if it is small."""
        if self._is_finished:
            return
        try:
            if self._code is not None and self._code is not OK:
                self._end()
                return
            raw = self._method.format(response)
            is_small = type(raw) is bytes and len(raw) <= SMALL_BYTES and len(raw) <= self._send_max
            if is_small and not (self._has_responded or self._trailing or self._details):
                self._has_responded = True
                self._stream.respond_complete(
                    RESPONSE_HEADERS, prefix(0, len(raw)) + raw, OK_TRAILERS
                )
                self._finish()
                return
            self._send(raw)
            self._end()
        except Exception as error:
            self._on_exception(error)

    def _on_exception(self, error: Exception) -> None:
        """Finish the call with the status for a handler's exception."""
        if self._is_finished:
            return
        if isinstance(error, RpcStatus):
            self._code = error.code
            self._details = error.details
        else:
            code, details, trailing = self._owner.failure(error, self._method.name)
            # For an unexpected exception, keep a status code that the handler has set.
            if code is grpc.StatusCode.UNKNOWN and self._code is not None:
                code = self._code
            self._code = code
            self._details = details
            if trailing:
                self._trailing = tuple(trailing)
        self._end()

    def _on_cancelled(self) -> None:
        """End a call whose handler was cancelled, or cancelled itself."""
        if not self._is_finished:
            self._code = grpc.StatusCode.CANCELLED
            self._details = "CANCELLED"
            self._end()

    def _reject(self, status: RpcStatus) -> None:
        """Finish the call with an error status, and cancel its handler."""
        if self._is_finished:
            return
        self._is_cancelled = self._running is not None
        self._code = status.code
        self._details = status.details
        self._end()
        self._cancel()

    def _on_deadline(self) -> None:
        self._timer = None
        self._is_cancelled = True
        self._reject(RpcStatus(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"))

    def stop(self) -> None:
        """Cancel the call because the server is shutting down."""
        self._reject(RpcStatus(grpc.StatusCode.UNAVAILABLE, "Cancelling all calls"))

    def _cancel(self) -> None:
        running = self._running
        if running is not None:
            running.cancel()
