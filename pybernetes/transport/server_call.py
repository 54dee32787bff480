"""One gRPC call on the server: from the HTTP/2 stream's bytes to the service's handler, and back.

The handler of a method with a single request starts when that request is complete. The handler of a
method with a stream of requests starts at once.
"""

import asyncio
from collections.abc import Sequence
from typing import Any, Protocol

import grpc

from .context import OK_TRAILERS, RESPONSE_HEADERS, SMALL_BYTES, Context
from .http2 import ServerStream
from .inbox import Inbox
from .messages import PREFIX_BYTES, UNCOMPRESSED, MessageReader, pack_prefix
from .methods import Method
from .status import DEADLINE_EXCEEDED, OK, RpcStatus, decode_timeout


class CallServer(Protocol):
    """The server interface that a call uses."""

    receive_max: int
    send_max: int
    last_broadcast: tuple[bytes, bytes]
    """The last message broadcast with `write_now`, and its framed bytes."""

    def failure(self, error: Exception, method: str) -> tuple[grpc.StatusCode, str, Any]:
        """Return the status, details and trailing metadata of a handler's exception."""

    def run(self, main: Any) -> asyncio.Task[None]:
        """Run a coroutine as a task that the server waits for."""


class ServerCall(Context):
    """Receives the events of one HTTP/2 stream: reads requests, runs the handler, ends the call.

    The handler gets this object as its context. The base class stores the status that the handler
    sets. Its `_send_status` sends that status and then calls `_clean_up`.
    """

    # These are shared with the base class.
    _status_code: grpc.StatusCode | None
    _status_details: str
    _trailing_metadata: Sequence[tuple[str, Any]]
    _deadline: float | None
    _deadline_timer: asyncio.TimerHandle | None
    _request_inbox: Inbox | None  # only for a method with a stream of requests
    _has_sent_headers: bool
    _is_finished: bool
    _is_cancelled: bool

    _single_request: bytes | None = None
    _single_request_reader: MessageReader | None = None  # only if the fast path does not apply
    _unfinished_bytes = 0  # the buffered part of an incomplete message
    _handler_task: asyncio.Task[None] | None = None

    def __init__(self, stream: ServerStream, method: Method, server: CallServer) -> None:
        self._stream = stream
        self._method = method
        method.started += 1  # for metrics
        self._send_max = server.send_max
        self._server = server
        self._loop = stream.connection.loop
        fields = stream.fields
        timeout = fields.get(b"grpc-timeout")
        if timeout is not None:
            timeout_s = decode_timeout(timeout)
            if timeout_s is None:
                self._fail_and_cancel_handler(grpc.StatusCode.INTERNAL, "malformed grpc-timeout")
                return
            self._deadline = self._loop.time() + timeout_s
        if method.streams_requests:
            encoding = fields.get(b"grpc-encoding", b"identity")
            reader = MessageReader("SERVER", server.receive_max, encoding)
            self._request_inbox = Inbox(self._loop, reader)
            request_iterator = self  # iterating a context reads from its inbox
            self._start_handler(request_iterator)

    # --- called by the HTTP/2 connection ---

    def data_received(self, data: bytes) -> None:
        """Split a chunk of the request body into messages."""
        if self._is_finished:
            return
        if (
            self._single_request_reader is None
            and self._request_inbox is None
            and self._single_request is None
        ):
            # Fast path: the first chunk of a single request is exactly one uncompressed message.
            size = len(data) - PREFIX_BYTES
            if (
                size >= 0
                and data[0] == UNCOMPRESSED
                and int.from_bytes(data[1:PREFIX_BYTES], "big") == size
                and size <= self._server.receive_max
            ):
                self._single_request = data[PREFIX_BYTES:]
                return
        try:
            if self._request_inbox is not None:
                self._request_inbox.feed(data, self._stream)
                pending_bytes = self._request_inbox.pending_bytes
            else:
                pending_bytes = self._collect_single_request(data)
            self._track_unfinished(pending_bytes)
        except RpcStatus as status:
            self._fail_and_cancel_handler(status.code, status.details)

    def _collect_single_request(self, data: bytes) -> int:
        """Add a chunk to the request; return the buffered bytes of an incomplete message."""
        if self._single_request_reader is None:
            encoding = self._stream.fields.get(b"grpc-encoding", b"identity")
            self._single_request_reader = MessageReader(
                "SERVER", self._server.receive_max, encoding
            )
        self._stream.consumed(len(data))
        for message in self._single_request_reader.feed(data):
            if self._single_request is not None:
                raise RpcStatus(grpc.StatusCode.INTERNAL, "Too many requests in one call")
            self._single_request = message
        return self._single_request_reader.pending_bytes

    def _track_unfinished(self, pending_bytes: int) -> None:
        """Count this call's incomplete message against the connection's limit."""
        connection = self._stream.connection
        connection.unfinished_bytes += pending_bytes - self._unfinished_bytes
        self._unfinished_bytes = pending_bytes
        if connection.unfinished_bytes > connection.limits.unfinished_bytes_max:
            raise RpcStatus(grpc.StatusCode.RESOURCE_EXHAUSTED, "Too many unfinished messages")

    def end_received(self) -> None:
        """End the stream of requests, or start the handler with the single request."""
        if self._is_finished:
            return
        if self._request_inbox is not None:
            if self._request_inbox.pending_bytes:
                self._fail_and_cancel_handler(grpc.StatusCode.INTERNAL, "Incomplete gRPC frame")
            self._request_inbox.end()
            return
        if self._single_request_reader is not None and self._single_request_reader.pending_bytes:
            self._fail_and_cancel_handler(grpc.StatusCode.INTERNAL, "Incomplete gRPC frame")
        elif self._single_request is None:
            self._fail_and_cancel_handler(grpc.StatusCode.INTERNAL, "Missing request message")
        else:
            try:
                request = self._method.parse(self._single_request)
            except Exception as error:
                self._on_exception(error)
                return
            self._single_request = None
            self._start_handler(request)

    def writable(self) -> None:
        """Wake the handler's blocked write."""
        self._wake_writer()

    def closed(self, error_code: int | None) -> None:
        """Cancel the handler if the stream closed before the call finished."""
        if self._is_finished:
            self._wake_writer()
            return
        self._is_cancelled = True
        self._status_code = grpc.StatusCode.CANCELLED
        self._clean_up()  # no status can be sent on a closed stream
        self._cancel_handler()

    # --- running ---

    def _start_handler(self, request: Any) -> None:
        """Run the handler in a task, with the single request or an iterator of requests."""
        if self._method.streams_responses:
            responding = self._respond_with_stream(request)
        else:
            responding = self._respond_once(request)
        self._handler_task = self._server.run(responding)
        if self._deadline is not None:
            self._deadline_timer = self._loop.call_at(self._deadline, self._on_deadline)

    async def _respond_once(self, request: Any) -> None:
        try:
            response = self._method.handler_function(request, self)
            if hasattr(response, "__await__"):
                response = await response
            self._send_response_and_status(response)
        except asyncio.CancelledError:
            self._on_handler_cancelled()
        except Exception as error:
            self._on_exception(error)
        finally:
            self._handler_task = None

    async def _respond_with_stream(self, request: Any) -> None:
        responses: Any = None
        try:
            responses = self._method.handler_function(request, self)
            if hasattr(responses, "__aiter__"):
                async for response in responses:
                    await self.write(response)
            elif hasattr(responses, "__await__"):
                await responses
            else:
                for response in responses:
                    await self.write(response)
            self._send_status()
        except asyncio.CancelledError:
            self._on_handler_cancelled()
        except Exception as error:
            self._on_exception(error)
        finally:
            self._handler_task = None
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
        # A broadcast passes the same bytes object to many calls, so only the first call frames it.
        server = self._server
        last_message, last_frame = server.last_broadcast
        if message is last_message and self._has_sent_headers:
            stream.send(last_frame)
            return True
        if type(message) is bytes and len(message) <= min(SMALL_BYTES, self._send_max):
            server.last_broadcast = (message, pack_prefix(UNCOMPRESSED, len(message)) + message)
        try:
            self._send_message(self._method.format(message))
        except RpcStatus as status:
            self._fail_and_cancel_handler(status.code, status.details)
        return True

    # --- completion ---

    def _send_response_and_status(self, response: Any) -> None:
        """End a call that has a single response. A small response takes only one write."""
        if self._is_finished:
            return
        try:
            if self._status_code is not None and self._status_code is not OK:
                self._send_status()
                return
            raw = self._method.format(response)
            is_small = type(raw) is bytes and len(raw) <= SMALL_BYTES and len(raw) <= self._send_max
            has_extra_trailers = self._trailing_metadata or self._status_details
            if is_small and not self._has_sent_headers and not has_extra_trailers:
                self._has_sent_headers = True
                self._stream.respond_complete(
                    RESPONSE_HEADERS, pack_prefix(UNCOMPRESSED, len(raw)) + raw, OK_TRAILERS
                )
                self._clean_up()
                return
            self._send_message(raw)
            self._send_status()
        except Exception as error:
            self._on_exception(error)

    def _on_exception(self, error: Exception) -> None:
        """Finish the call with the status for an exception of the handler or a serializer."""
        if self._is_finished:
            return
        if isinstance(error, RpcStatus):
            self._status_code = error.code
            self._status_details = error.details
        else:
            code, details, trailing = self._server.failure(error, self._method.name)
            # For an unexpected exception, keep a status code that the handler has set.
            if code is grpc.StatusCode.UNKNOWN and self._status_code is not None:
                code = self._status_code
            self._status_code = code
            self._status_details = details
            if trailing:
                self._trailing_metadata = tuple(trailing)
        self._send_status()

    def _on_handler_cancelled(self) -> None:
        """End a call whose handler was cancelled, or cancelled itself."""
        if not self._is_finished:
            self._status_code = grpc.StatusCode.CANCELLED
            self._status_details = "CANCELLED"
            self._send_status()

    def _fail_and_cancel_handler(self, code: grpc.StatusCode, details: str) -> None:
        if self._is_finished:
            return
        self._is_cancelled = self._handler_task is not None
        self._status_code = code
        self._status_details = details
        self._send_status()
        self._cancel_handler()

    def _on_deadline(self) -> None:
        self._deadline_timer = None
        self._is_cancelled = True
        self._fail_and_cancel_handler(grpc.StatusCode.DEADLINE_EXCEEDED, DEADLINE_EXCEEDED)

    def stop(self) -> None:
        """Cancel the call because the server is shutting down."""
        self._fail_and_cancel_handler(grpc.StatusCode.UNAVAILABLE, "Cancelling all calls")

    def _clean_up(self) -> None:
        if self._unfinished_bytes:
            self._stream.connection.unfinished_bytes -= self._unfinished_bytes
            self._unfinished_bytes = 0
        self._method.count_finished(self._status_code)
        super()._clean_up()

    def _cancel_handler(self) -> None:
        if self._handler_task is not None:
            self._handler_task.cancel()
