"""The context that a gRPC handler gets with each call, compatible with grpc.aio's.

Its subclass in `server_call.py` connects it to the stream, and runs the handler.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

import grpc

from .http2 import ServerStream
from .inbox import Inbox
from .messages import UNCOMPRESSED, pack_prefix, too_large
from .metadata import Pairs, from_headers, to_headers
from .methods import Method
from .peer import Peer, auth_context, peer_name
from .status import OK, encode_details

RESPONSE_HEADERS = ((b":status", b"200"), (b"content-type", b"application/grpc"))
OK_TRAILERS = ((b"grpc-status", b"0"),)
FINISHED = "RPC already finished."
SMALL_BYTES = 16 << 10
"""A message up to this size is joined with gRPC's length prefix and sent in one write."""


class Context:
    """A handler's view of one call. Implements `grpc.aio.ServicerContext`.

    Initial values are class attributes, because setting them per call takes time.
    """

    _status_code: grpc.StatusCode | None = None
    _status_details = ""
    _trailing_metadata: Sequence[tuple[str, Any]] = ()
    _request_metadata: tuple[tuple[str, Any], ...] | None = None
    _deadline: float | None = None
    _deadline_timer: asyncio.TimerHandle | None = None
    _done_callbacks: list[Callable[[Any], None]] | None = None
    _has_aborted = False
    _request_inbox: Inbox | None = None  # None for a method with a single request
    _drained: asyncio.Future[None] | None = None  # resolved when a blocked `write` may go on
    _has_sent_headers = False
    _is_finished = False
    _is_cancelled = False

    # The subclass sets these, and also the deadline, the inbox and `_is_cancelled`.
    _stream: ServerStream
    _method: Method
    _send_max: int
    _loop: asyncio.AbstractEventLoop

    # --- messages ---

    async def read(self) -> Any:
        """Return the next request of a stream, or `grpc.aio.EOF` after the last.

        One task reads at a time.
        """
        if self._request_inbox is None:
            raise grpc.aio.UsageError(
                "a unary request cannot be read: it was passed to the handler"
            )
        message = await self._request_inbox.get(self._stream)
        if message is not None:
            return self._method.parse(message)
        if self._is_cancelled:
            raise asyncio.CancelledError
        return grpc.aio.EOF

    def __aiter__(self) -> Context:
        """Let a streaming handler iterate its requests."""
        return self

    async def __anext__(self) -> Any:
        """Return the next request."""
        message = await self.read()
        if message is grpc.aio.EOF:
            raise StopAsyncIteration
        return message

    async def write(self, message: Any) -> None:
        """Send one response; wait while the stream's send buffer is full."""
        if self._is_finished:
            raise grpc.aio.UsageError(FINISHED)
        self._send_message(self._method.format(message))
        stream = self._stream
        while not stream.is_writable and stream.is_open:
            if self._drained is None:
                self._drained = self._loop.create_future()
            # The future is shared, so a cancelled writer must not cancel it.
            await asyncio.shield(self._drained)

    async def send_initial_metadata(self, initial_metadata: Pairs) -> None:
        """Send the response's headers now."""
        if self._has_sent_headers:
            raise grpc.aio.UsageError("Initial metadata already sent")
        self._send_headers(to_headers(initial_metadata))

    def _send_headers(self, extra: Sequence[tuple[bytes, bytes]] = ()) -> None:
        self._has_sent_headers = True
        self._stream.respond((*RESPONSE_HEADERS, *extra))

    def _send_message(self, raw: Any) -> None:
        """Queue one message, given as bytes or chunks; raise RpcStatus if it is too large."""
        is_chunked = type(raw) is list or type(raw) is tuple
        chunks = raw if is_chunked else (raw,)
        size = sum(map(len, raw)) if is_chunked else len(raw)
        if size > self._send_max:
            raise too_large("SERVER", "Sent", size, self._send_max)
        if not self._has_sent_headers:
            self._send_headers()
        stream = self._stream
        head = pack_prefix(UNCOMPRESSED, size)
        if size <= SMALL_BYTES:
            stream.send(b"".join((head, *chunks)) if is_chunked else head + raw)
            return
        stream.send(head)
        for chunk in chunks:
            stream.send(chunk)

    # --- status ---

    async def abort(
        self, code: grpc.StatusCode, details: str = "", trailing_metadata: Pairs = ()
    ) -> NoReturn:
        """End the call with this status; raises in the handler, always."""
        if self._has_aborted:
            raise grpc.aio.UsageError("Abort already called!")
        self._has_aborted = True
        if trailing_metadata:
            self.set_trailing_metadata(trailing_metadata)
        self._status_code = grpc.StatusCode.UNKNOWN if code is OK else code
        self._status_details = details or self._status_details
        self._send_status()
        raise grpc.aio.AbortError("Locally aborted.")

    async def abort_with_status(self, status: Any) -> NoReturn:
        """End the call with a `grpc.Status`."""
        await self.abort(status.code, status.details, status.trailing_metadata)

    def set_code(self, code: grpc.StatusCode) -> None:
        """Set the status code of a call that is not aborted."""
        self._status_code = code

    def set_details(self, details: str) -> None:
        """Set the status message."""
        self._status_details = details

    def set_trailing_metadata(self, trailing_metadata: Pairs) -> None:
        """Set the trailing metadata; raise ValueError if it is invalid."""
        pairs = tuple(trailing_metadata)
        to_headers(pairs)  # only to validate them
        self._trailing_metadata = pairs

    def code(self) -> grpc.StatusCode | None:
        """Return the status code set so far."""
        return self._status_code

    def details(self) -> str:
        """Return the status message set so far."""
        return self._status_details

    def trailing_metadata(self) -> Sequence[tuple[str, Any]]:
        """Return the trailing metadata set so far."""
        return self._trailing_metadata

    def _send_status(self) -> None:
        """Send the status and finish the call."""
        if self._is_finished:
            return
        code = OK if self._status_code is None else self._status_code
        code_number, _code_name = code.value
        trailers = [(b"grpc-status", b"%d" % code_number)]
        if self._status_details:
            trailers.append((b"grpc-message", encode_details(self._status_details)))
        trailers += to_headers(self._trailing_metadata)
        if self._has_sent_headers:
            self._stream.trailers(trailers)
        else:
            # gRPC's "Trailers-Only" response: headers and status in one block.
            self._stream.respond((*RESPONSE_HEADERS, *trailers), end=True)
        self._clean_up()

    def _clean_up(self) -> None:
        """Mark the call as finished, and wake its reader, writer and callbacks."""
        self._is_finished = True
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
            self._deadline_timer = None
        if self._request_inbox is not None:
            self._request_inbox.end()
        self._wake_writer()
        callbacks = self._done_callbacks
        self._done_callbacks = None
        for callback in callbacks or ():
            self._loop.call_soon(callback, self)

    def _wake_writer(self) -> None:
        if self._drained is not None:
            self._drained.set_result(None)
            self._drained = None

    # --- call properties ---

    @property
    def tls_peer(self) -> Peer:
        """The client's connection; grpc.aio has no such property."""
        return self._stream.peer

    @property
    def raw_headers(self) -> Sequence[tuple[bytes, bytes]]:
        """The request's headers, not decoded; grpc.aio has no such property."""
        return self._stream.headers

    def invocation_metadata(self) -> tuple[tuple[str, Any], ...]:
        """Return the caller's metadata, in order."""
        if self._request_metadata is None:
            self._request_metadata = from_headers(self._stream.headers)
        return self._request_metadata

    def auth_context(self) -> Mapping[str, list[bytes]]:
        """Return the caller's TLS authentication properties."""
        return auth_context(self._stream.peer)

    def peer(self) -> str:
        """Return the caller's address."""
        return peer_name(self._stream.peer)

    def peer_identities(self) -> list[bytes] | None:
        """Return the caller's names."""
        key = self.peer_identity_key()
        return None if key is None else self.auth_context()[key]

    def peer_identity_key(self) -> str | None:
        """Return which property of `auth_context` names the caller."""
        properties = self.auth_context()
        names = ("x509_subject_alternative_name", "x509_common_name")
        return next((name for name in names if name in properties), None)

    def time_remaining(self) -> float | None:
        """Return the seconds left to the call's deadline; None without one."""
        return None if self._deadline is None else max(0.0, self._deadline - self._loop.time())

    def cancelled(self) -> bool:
        """Return whether the client, the deadline or server shutdown cancelled the call."""
        return self._is_cancelled

    def done(self) -> bool:
        """Return whether the call has finished."""
        return self._is_finished

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Call back with this context once the call has ended."""
        if self._done_callbacks is None:
            self._done_callbacks = []
        self._done_callbacks.append(callback)

    def set_compression(self, compression: grpc.Compression) -> None:
        """Do nothing: responses are never compressed."""

    def disable_next_message_compression(self) -> None:
        """Do nothing: nothing is compressed."""
