"""Client-side calls: grpc.aio's call objects on our own HTTP/2.

A call goes through these steps:

1. The channel creates it, and calls `send` to open a stream. Without a connection the call waits
   for `on_connected` or `on_unavailable`.
2. The connection reports the stream's events: `headers_received`, `data_received`,
   `trailers_received` and `closed`. The trailers' status is passed to `on_server_status`.
3. Every outcome leads to `_finish`: the server's status, the deadline, a local error or `cancel`.
   Only the first outcome counts.

`stream_calls.py` has the four concrete kinds of call.
"""

import asyncio
from collections.abc import Callable, Generator
from typing import Any, Protocol

import grpc

from .engine import ErrorCode, NGH2Error
from .http2_client import ClientConnection, ClientStream
from .messages import PREFIX_BYTES, UNCOMPRESSED, MessageReader, pack_prefix, too_large
from .metadata import metadata_of
from .status import (
    DEADLINE_EXCEEDED,
    OK,
    RpcStatus,
    code_of_http,
    code_of_reset,
    code_of_text,
    decode_details,
)

LOCALLY_CANCELLED = "Locally cancelled by application!"
FINISHED = "RPC already finished."
HALF_CLOSED = 'RPC is half closed after calling "done_writing".'

Headers = tuple[tuple[bytes, bytes], ...]


class ChannelMethod(Protocol):
    """One RPC method on one channel, as its calls see it. The size limits are in bytes."""

    receive_max: int
    send_max: int

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop the call runs on."""

    def headers(self, connection: ClientConnection, call: Call) -> list[tuple[bytes, bytes]]:
        """Return the request's headers on this connection."""

    def queue_for_connection(self, call: Call) -> None:
        """Start the call once there is a connection."""

    def remove_from_queue(self, call: Call) -> None:
        """Remove the call from the queue of those waiting for a connection."""

    def run(self, main: Any) -> asyncio.Task[None]:
        """Run a coroutine in a task for the lifetime of the call."""

    def format(self, request: Any) -> Any:
        """Serialize a request."""

    def parse(self, raw: bytes) -> Any:
        """Deserialize a response."""


class Call:
    """Base class of the four call types: the stream, the deadline and the final status.

    Initial values are class attributes, because setting them per call takes time.
    """

    _connection: ClientConnection | None = None
    _stream: ClientStream | None = None
    """None before the request is sent, and after its stream has closed."""
    _response_headers: Headers | None = None
    _trailers: Headers = ()
    _final_code: grpc.StatusCode | None = None
    """The status code; None while the call is in progress."""
    _final_details = ""
    _is_cancelled = False
    """Whether this side has cancelled the call."""
    _may_retry = True
    """Whether the request may be sent again if the server refuses its stream."""
    _state_changed: asyncio.Future[None] | None = None
    _done_callbacks: list[Callable[[Any], None]] | None = None
    _deadline_timer: asyncio.TimerHandle | None = None
    deadline: float | None = None

    def __init__(
        self,
        method: ChannelMethod,
        timeout: float | None,
        metadata: list[tuple[bytes, bytes]],
        wait_for_ready: bool,
    ) -> None:
        self._method = method
        self.metadata = metadata
        self.wait_for_ready = wait_for_ready
        self.timeout_s = timeout
        """The time remaining when the request is sent."""
        if timeout is not None:
            self.deadline = method.loop.time() + timeout
            self._deadline_timer = method.loop.call_at(self.deadline, self.expire)

    # --- the request ---

    def on_connected(self, connection: ClientConnection) -> None:
        """Send the request once a connection has become available."""
        self.timeout_s = self.time_remaining()
        self.send(connection)

    def send(self, connection: ClientConnection) -> None:
        """Open the stream and send the request, or the part of it that is available."""
        self._connection = connection
        try:
            self._stream = connection.request(
                self._method.headers(connection, self), self, self.body()
            )
        except NGH2Error as error:
            self.on_unavailable(str(error))
            return
        self._wake_observers()
        self.on_started()

    def body(self) -> bytes | None:
        """Return the whole framed request, or None if the requests are streamed."""
        return None

    def on_started(self) -> None:
        """Hook called once the stream is open."""

    def on_unavailable(self, details: str) -> None:
        """Fail the call with UNAVAILABLE."""
        self._finish(grpc.StatusCode.UNAVAILABLE, details)

    def frame_request(self, request: Any) -> bytes:
        """Serialize a request, and put gRPC's length prefix before it.

        A request that is too large fails the call. Its frame is still returned, but is never sent:
        the channel does not start a finished call, and a streaming call checks before it writes.
        """
        raw: bytes = self._method.format(request)
        if len(raw) > self._method.send_max:
            self.fail(too_large("CLIENT", "Sent", len(raw), self._method.send_max))
        return pack_prefix(UNCOMPRESSED, len(raw)) + raw

    # --- the response ---

    def headers_received(self, headers: Headers) -> None:
        """Handle the response headers."""
        self._response_headers = headers
        status = dict(headers).get(b":status", b"200")
        if status != b"200":
            self._finish_with_http_status(status)
        self._wake_observers()

    def data_received(self, data: bytes) -> None:
        """Handle a chunk of the response."""
        raise NotImplementedError

    def trailers_received(self, headers: Headers) -> None:
        """Finish the call with the status in the trailers."""
        if self._final_code is not None:
            return
        self._trailers = headers
        fields = dict(headers)
        text = fields.get(b"grpc-status")
        if text is not None:
            self.on_server_status(
                code_of_text(text), decode_details(fields.get(b"grpc-message", b""))
            )
        elif fields.get(b":status", b"200") != b"200":
            self._finish_with_http_status(fields[b":status"])
        else:
            self._finish(grpc.StatusCode.UNKNOWN, "Server sent no status")

    def on_server_status(self, code: grpc.StatusCode, details: str) -> None:
        """Finish the call with the server's status; subclasses validate it."""
        self._finish(code, details, has_server_status=True)

    def _finish_with_http_status(self, status: bytes) -> None:
        text = status.decode("latin-1")
        code = code_of_http(int(text)) if text.isdigit() else grpc.StatusCode.UNKNOWN
        self._finish(code, f"Received http2 header with status: {text}")

    def writable(self) -> None:
        """Hook called when the stream becomes writable."""

    def closed(self, error_code: int | None) -> None:
        """Handle the closing of the stream. A call without a status yet is failed or retried.

        `error_code` is the HTTP/2 error code, or None if the connection was lost.
        """
        self._stream = None
        if self._final_code is not None:
            return
        connection = self._connection
        if error_code is None:
            self._finish(grpc.StatusCode.UNAVAILABLE, connection.close_reason if connection else "")
        elif error_code == ErrorCode.NO_ERROR:
            self._finish(grpc.StatusCode.UNKNOWN, "Server sent no status")
        elif (
            error_code == ErrorCode.REFUSED_STREAM
            and self._may_retry
            and self._response_headers is None
        ):
            # The server has not processed the request, so it is safe to send it once more.
            self._may_retry = False
            self._method.queue_for_connection(self)
        else:
            self._finish(
                code_of_reset(error_code), f"Received RST_STREAM with error code {error_code}"
            )

    # --- completion ---

    def _finish(
        self, code: grpc.StatusCode, details: str, *, has_server_status: bool = False
    ) -> None:
        """Record the final status, and wake everything that waits for it.

        A call that has already finished keeps its status.
        """
        if self._final_code is not None:
            return
        self._final_code = code
        self._final_details = details
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
            self._deadline_timer = None
        stream = self._stream
        if stream is None:
            self._method.remove_from_queue(self)
        elif not has_server_status or not stream.is_ended:
            # The response or the request is incomplete, so the stream will not close by itself.
            stream.reset(ErrorCode.CANCEL)
        self._wake_observers()
        self.on_finished()
        callbacks = self._done_callbacks
        self._done_callbacks = None
        for callback in callbacks or ():
            self._method.loop.call_soon(callback, self)

    def _wake_observers(self) -> None:
        """Wake the tasks waiting for the stream, the headers or the status."""
        if self._state_changed is not None:
            self._state_changed.set_result(None)
            self._state_changed = None

    async def _wait_for_change(self) -> None:
        """Wait for the next state change; cancelling the waiter does not cancel the call."""
        if self._state_changed is None:
            self._state_changed = self._method.loop.create_future()
        await asyncio.shield(self._state_changed)

    def on_finished(self) -> None:
        """Hook that wakes readers and writers when the call finishes."""

    def expire(self) -> None:
        """End the call at its deadline."""
        self._deadline_timer = None
        self._finish(grpc.StatusCode.DEADLINE_EXCEEDED, DEADLINE_EXCEEDED)

    def fail(self, status: RpcStatus) -> None:
        """Fail the call with a locally detected error."""
        self._finish(status.code, status.details)

    def cancel(self) -> bool:
        """Cancel the call locally and at the server; return False if it had already finished."""
        if self._final_code is not None:
            return False
        self._is_cancelled = True
        self._finish(grpc.StatusCode.CANCELLED, LOCALLY_CANCELLED)
        return True

    def error(self) -> BaseException:
        """Return the exception for a failed or cancelled call."""
        if self._is_cancelled:
            return asyncio.CancelledError(LOCALLY_CANCELLED)
        return grpc.aio.AioRpcError(
            self._final_code or grpc.StatusCode.UNKNOWN,
            metadata_of(self._response_headers or ()),
            metadata_of(self._trailers),
            details=self._final_details,
            debug_error_string=self._final_details,
        )

    def parse_response(self, raw: bytes) -> Any:
        """Deserialize a response; on failure, fail the call and raise its error."""
        try:
            return self._method.parse(raw)
        except Exception as error:
            self._final_code = None  # the call may have finished with OK, which this error replaces
            self.fail(
                RpcStatus(grpc.StatusCode.INTERNAL, f"Exception deserializing response: {error}")
            )
            raise self.error() from error

    async def wait_done(self) -> None:
        """Wait for the call to finish; cancelling the waiter does not cancel the call."""
        while self._final_code is None:
            await self._wait_for_change()

    # --- grpc.aio's call ---

    def cancelled(self) -> bool:
        """Return whether the call was cancelled locally."""
        return self._is_cancelled

    def done(self) -> bool:
        """Return whether the call has finished."""
        return self._final_code is not None

    def time_remaining(self) -> float | None:
        """Return the seconds to the deadline; None without one."""
        if self.deadline is None:
            return None
        return max(0.0, self.deadline - self._method.loop.time())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Call back with this call once it has ended."""
        if self._final_code is not None:
            self._method.loop.call_soon(callback, self)
            return
        if self._done_callbacks is None:
            self._done_callbacks = []
        self._done_callbacks.append(callback)

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Wait for the response's headers and return them."""
        while self._response_headers is None and self._final_code is None:
            await self._wait_for_change()
        return metadata_of(self._response_headers or ())

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        """Wait for the call to finish and return the trailers."""
        await self.wait_done()
        return metadata_of(self._trailers)

    async def code(self) -> grpc.StatusCode:
        """Wait for the call to finish and return the status code."""
        await self.wait_done()
        return self._final_code or grpc.StatusCode.UNKNOWN

    async def details(self) -> str:
        """Wait for the call to finish and return the status message."""
        await self.wait_done()
        return self._final_details

    async def debug_error_string(self) -> str:
        """Return the same as `details`."""
        return await self.details()

    async def wait_for_connection(self) -> None:
        """Wait until the stream is open; raise the call's error if it has failed."""
        while self._stream is None and self._final_code is None:
            await self._wait_for_change()
        if self._final_code is not None and self._final_code is not OK:
            raise self.error()


class OneResponse(Call):
    """A call with one response: await it."""

    _response_waiter: asyncio.Future[None] | None = None
    _raw_response: bytes | None = None
    _reader: MessageReader | None = None

    def data_received(self, data: bytes) -> None:
        """Assemble the response message."""
        if self._final_code is not None:
            return
        if self._reader is None and self._raw_response is None:
            # Fast path: the chunk is exactly one uncompressed message within the size limit.
            size = len(data) - PREFIX_BYTES
            if (
                size >= 0
                and data[0] == UNCOMPRESSED
                and int.from_bytes(data[1:PREFIX_BYTES], "big") == size
                and size <= self._method.receive_max
            ):
                self._raw_response = data[PREFIX_BYTES:]
                return
        try:
            if self._reader is None:
                encoding = dict(self._response_headers or ()).get(b"grpc-encoding", b"identity")
                self._reader = MessageReader("CLIENT", self._method.receive_max, encoding)
            if self._stream is not None:
                self._stream.consumed(len(data))
            for message in self._reader.feed(data):
                if self._raw_response is not None:
                    raise RpcStatus(grpc.StatusCode.INTERNAL, "Too many responses to one request")
                self._raw_response = message
        except RpcStatus as status:
            self.fail(status)

    def on_server_status(self, code: grpc.StatusCode, details: str) -> None:
        """Treat an OK status without a response as an INTERNAL error."""
        if code is OK and self._raw_response is None:
            code = grpc.StatusCode.INTERNAL
            details = "Server sent a status and no response"
        super().on_server_status(code, details)

    def on_finished(self) -> None:
        """Wake the task that awaits the response."""
        if self._response_waiter is not None and not self._response_waiter.done():
            self._response_waiter.set_result(None)

    def __await__(self) -> Generator[Any, None, Any]:
        """Wait for the response; cancelling the waiter cancels the call."""
        if self._final_code is None:
            if self._response_waiter is None:
                self._response_waiter = self._method.loop.create_future()
            try:
                yield from self._response_waiter
            except asyncio.CancelledError:
                self.cancel()
                raise
        if self._final_code is not OK:
            raise self.error()
        return self.parse_response(self._raw_response or b"")
