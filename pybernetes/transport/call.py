"""Client-side calls: grpc.aio's call objects on our own HTTP/2.

A call goes through these steps:

1. The channel creates it, and calls `send` to open a stream. Without a connection the call waits,
   until the channel calls `begin` with one, or gives up with `unavailable`.
2. The connection reports the stream's events: `headers_received`, `data_received`,
   `trailers_received` and `closed`. The server's status in the trailers is passed to `ended`.
3. Every outcome leads to `_finish`: the server's status, the deadline, a local error or `cancel`.
   Only the first counts. `_finish` sets `_code`, and then calls the subclass's hook `finished`.

`stream_calls.py` has the four concrete kinds of call.
"""

import asyncio
from collections.abc import Callable, Generator
from typing import Any, Protocol

import grpc

from .engine import ErrorCode, NGH2Error
from .http2_client import ClientConnection, ClientStream
from .messages import PREFIX_BYTES, MessageReader, prefix, too_large
from .metadata import metadata_of
from .status import OK, RpcStatus, code_of_http, code_of_reset, code_of_text, decode_details

LOCALLY_CANCELLED = "Locally cancelled by application!"
DEADLINE_EXCEEDED = "Deadline Exceeded"
FINISHED = "RPC already finished."
HALF_CLOSED = 'RPC is half closed after calling "done_writing".'

Headers = tuple[tuple[bytes, bytes], ...]


class Route(Protocol):
    """One RPC method on one channel, as its calls see it. The size limits are in bytes."""

    receive_max: int
    send_max: int

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop the call runs on."""

    def headers(self, connection: ClientConnection, call: "Call") -> list[tuple[bytes, bytes]]:
        """Return the request's headers on this connection."""

    def wait(self, call: "Call") -> None:
        """Start the call once there is a connection."""

    def forget(self, call: "Call") -> None:
        """Remove the call from the queue of those waiting for a connection."""

    def run(self, main: Any) -> "asyncio.Task[None]":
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
    _headers: Headers | None = None
    _trailers: Headers = ()
    _code: grpc.StatusCode | None = None
    _details = ""
    _is_cancelled = False
    _was_refused = False
    """Whether the one retry of a refused stream is used up, or is not possible."""
    _changed: asyncio.Future[None] | None = None
    _callbacks: list[Callable[[Any], None]] | None = None
    _timer: asyncio.TimerHandle | None = None
    deadline: float | None = None

    def __init__(
        self,
        route: Route,
        timeout: float | None,
        metadata: list[tuple[bytes, bytes]],
        wait_for_ready: bool,
    ) -> None:
        self._route = route
        self.metadata = metadata
        self.wait_for_ready = wait_for_ready
        self.timeout_s = timeout
        """The time remaining when the request is sent."""
        if timeout is not None:
            self.deadline = route.loop.time() + timeout
            self._timer = route.loop.call_at(self.deadline, self.expire)

    # --- the request ---

    def begin(self, connection: ClientConnection) -> None:
        """Send the request once a connection has become available."""
        self.timeout_s = self.time_remaining()
        self.send(connection)

    def send(self, connection: ClientConnection) -> None:
        """Open the stream and send the request, or the part of it that is available."""
        self._connection = connection
        try:
            self._stream = connection.request(
                self._route.headers(connection, self), self, self.body()
            )
        except NGH2Error as error:
            self.unavailable(str(error))
            return
        self._wake_observers()
        self.on_started()

    def body(self) -> bytes | None:
        """Return the whole framed request, or None if the requests are streamed."""
        return None

    def on_started(self) -> None:
        """Hook called once the stream is open."""

    def unavailable(self, details: str) -> None:
        """Fail the call with UNAVAILABLE."""
        self._finish(grpc.StatusCode.UNAVAILABLE, details)

    def frame(self, request: Any) -> bytes:
        """Serialize a request, and put gRPC's length prefix before it.

        A request that is too large fails the call. Its frame is still returned, but is never sent:
        the channel does not start a finished call, and a streaming call checks before it writes.
        """
        raw: bytes = self._route.format(request)
        if len(raw) > self._route.send_max:
            self.fail(too_large("CLIENT", "Sent", len(raw), self._route.send_max))
        return prefix(0, len(raw)) + raw  # 0: not compressed

    # --- the response ---

    def headers_received(self, headers: Headers) -> None:
        """Handle the response headers."""
        self._headers = headers
        status = dict(headers).get(b":status", b"200")
        if status != b"200":
            self._finish_http(status)
        self._wake_observers()

    def data_received(self, data: bytes) -> None:
        """Handle a chunk of the response."""
        raise NotImplementedError

    def trailers_received(self, headers: Headers) -> None:
        """Finish the call with the status in the trailers."""
        if self._code is not None:
            return
        self._trailers = headers
        fields = dict(headers)
        text = fields.get(b"grpc-status")
        if text is not None:
            self.ended(code_of_text(text), decode_details(fields.get(b"grpc-message", b"")))
        elif fields.get(b":status", b"200") != b"200":
            self._finish_http(fields[b":status"])
        else:
            self._finish(grpc.StatusCode.UNKNOWN, "Server sent no status")

    def ended(self, code: grpc.StatusCode, details: str) -> None:
        """Finish the call with the server's status; subclasses validate it."""
        self._finish(code, details, has_server_status=True)

    def _finish_http(self, status: bytes) -> None:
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
        if self._code is not None:
            return
        connection = self._connection
        if error_code is None:
            self._finish(grpc.StatusCode.UNAVAILABLE, connection.reason if connection else "")
        elif error_code == ErrorCode.NO_ERROR:
            self._finish(grpc.StatusCode.UNKNOWN, "Server sent no status")
        elif (
            error_code == ErrorCode.REFUSED_STREAM
            and not self._was_refused
            and self._headers is None
        ):
            # The server has not processed the request, so it is safe to send it once more.
            self._was_refused = True
            self._route.wait(self)
        else:
            self._finish(
                code_of_reset(error_code), f"Received RST_STREAM with error code {error_code}"
            )

    # --- completion ---

    def _finish(
        self, code: grpc.StatusCode, details: str, *, has_server_status: bool = False
    ) -> None:
        """Record the final status, and wake everything that waits for it.

        Later calls do nothing.
        """
        if self._code is not None:
            return
        self._code = code
        self._details = details
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        stream = self._stream
        if stream is None:
            self._route.forget(self)
        elif not has_server_status or not stream.is_ended:
            # One side has not completed the stream; `is_ended` means that the request is complete.
            stream.reset(ErrorCode.CANCEL)
        self._wake_observers()
        self.finished()
        callbacks = self._callbacks
        self._callbacks = None
        for callback in callbacks or ():
            self._route.loop.call_soon(callback, self)

    def _wake_observers(self) -> None:
        """Wake the tasks waiting for the stream, the headers or the status."""
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None

    async def _wait_for_change(self) -> None:
        """Wait for the next state change; cancelling the waiter does not cancel the call."""
        if self._changed is None:
            self._changed = self._route.loop.create_future()
        await asyncio.shield(self._changed)

    def finished(self) -> None:
        """Hook that wakes readers and writers when the call finishes."""

    def expire(self) -> None:
        """End the call at its deadline."""
        self._timer = None
        self._finish(grpc.StatusCode.DEADLINE_EXCEEDED, DEADLINE_EXCEEDED)

    def fail(self, status: RpcStatus) -> None:
        """Fail the call with a locally detected error."""
        self._finish(status.code, status.details)

    def cancel(self) -> bool:
        """Cancel the call locally and at the server; return False if it had already finished."""
        if self._code is not None:
            return False
        self._is_cancelled = True
        self._finish(grpc.StatusCode.CANCELLED, LOCALLY_CANCELLED)
        return True

    def error(self) -> BaseException:
        """Return the exception for a failed or cancelled call."""
        if self._is_cancelled:
            return asyncio.CancelledError(LOCALLY_CANCELLED)
        return grpc.aio.AioRpcError(
            self._code or grpc.StatusCode.UNKNOWN,
            metadata_of(self._headers or ()),
            metadata_of(self._trailers),
            details=self._details,
            debug_error_string=self._details,
        )

    def parse_response(self, raw: bytes) -> Any:
        """Deserialize a response; on failure, fail the call and raise its error."""
        try:
            return self._route.parse(raw)
        except Exception as error:
            self._code = None  # the call may have finished with OK, which this error replaces
            self.fail(
                RpcStatus(grpc.StatusCode.INTERNAL, f"Exception deserializing response: {error}")
            )
            raise self.error() from error

    async def wait_done(self) -> None:
        """Wait for the call to finish; cancelling the waiter does not cancel the call."""
        while self._code is None:
            await self._wait_for_change()

    # --- grpc.aio's call ---

    def cancelled(self) -> bool:
        """Return whether the call was cancelled locally."""
        return self._is_cancelled

    def done(self) -> bool:
        """Return whether the call has finished."""
        return self._code is not None

    def time_remaining(self) -> float | None:
        """Return the seconds to the deadline; None without one."""
        if self.deadline is None:
            return None
        return max(0.0, self.deadline - self._route.loop.time())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Call back with this call once it has ended."""
        if self._code is not None:
            self._route.loop.call_soon(callback, self)
            return
        if self._callbacks is None:
            self._callbacks = []
        self._callbacks.append(callback)

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Wait for the response's headers and return them."""
        while self._headers is None and self._code is None:
            await self._wait_for_change()
        return metadata_of(self._headers or ())

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        """Wait for the call to finish and return the trailers."""
        await self.wait_done()
        return metadata_of(self._trailers)

    async def code(self) -> grpc.StatusCode:
        """Wait for the call to finish and return the status code."""
        await self.wait_done()
        return self._code or grpc.StatusCode.UNKNOWN

    async def details(self) -> str:
        """Wait for the call to finish and return the status message."""
        await self.wait_done()
        return self._details

    async def debug_error_string(self) -> str:
        """Return the same as `details`."""
        return await self.details()

    async def wait_for_connection(self) -> None:
        """Wait until the stream is open; raise the call's error if it has failed."""
        while self._stream is None and self._code is None:
            await self._wait_for_change()
        if self._code is not None and self._code is not OK:
            raise self.error()


class OneResponse(Call):
    """A call with one response: await it."""

    _done: asyncio.Future[None] | None = None
    _raw: bytes | None = None
    _reader: MessageReader | None = None

    def data_received(self, data: bytes) -> None:
        """Assemble the response message."""
        if self._code is not None:
            return
        if self._reader is None and self._raw is None:
            # Fast path: the chunk is exactly one uncompressed message within the size limit. A
            # message's prefix is a compression flag of one byte, and then the length.
            size = len(data) - PREFIX_BYTES
            if (
                size >= 0
                and data[0] == 0
                and int.from_bytes(data[1:PREFIX_BYTES], "big") == size <= self._route.receive_max
            ):
                self._raw = data[PREFIX_BYTES:]
                return
        try:
            if self._reader is None:
                encoding = dict(self._headers or ()).get(b"grpc-encoding", b"identity")
                self._reader = MessageReader("CLIENT", self._route.receive_max, encoding)
            if self._stream is not None:
                self._stream.consumed(len(data))  # flow control: lets the server send more
            for message in self._reader.feed(data):
                if self._raw is not None:
                    raise RpcStatus(grpc.StatusCode.INTERNAL, "Too many responses to one request")
                self._raw = message
        except RpcStatus as status:
            self.fail(status)

    def ended(self, code: grpc.StatusCode, details: str) -> None:
        """Treat an OK status without a response as an INTERNAL error."""
        if code is OK and self._raw is None:
            code = grpc.StatusCode.INTERNAL
            details = "Server sent a status and no response"
        super().ended(code, details)

    def finished(self) -> None:
        """Wake the task that awaits the response."""
        if self._done is not None and not self._done.done():
            self._done.set_result(None)

    def __await__(self) -> Generator[Any, None, Any]:
        """Wait for the response; cancelling the waiter cancels the call."""
        if self._code is None:
            if self._done is None:
                self._done = self._route.loop.create_future()
            try:
                yield from self._done
            except asyncio.CancelledError:
                self.cancel()
                raise
        if self._code is not OK:
            raise self.error()
        return self.parse_response(self._raw or b"")
