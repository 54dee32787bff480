"""The four kinds of client-side gRPC calls: one or many requests, with one or many responses."""

import asyncio
from collections.abc import AsyncIterable, Iterable
from typing import Any

import grpc

from .call import FINISHED, HALF_CLOSED, Call, ChannelMethod, Headers, OneResponse
from .inbox import Inbox
from .messages import MessageReader
from .status import OK, RpcStatus

Requests = AsyncIterable[Any] | Iterable[Any]


class ManyResponses(Call):
    """A call with many responses: iterate it, or `read` it."""

    def __init__(self, method: ChannelMethod, *arguments: Any) -> None:
        self._inbox = Inbox(method.loop, MessageReader("CLIENT", method.receive_max))
        super().__init__(method, *arguments)

    def headers_received(self, headers: Headers) -> None:
        """Record the response's compression algorithm."""
        self._inbox.encoding = dict(headers).get(b"grpc-encoding", b"identity")
        super().headers_received(headers)

    def data_received(self, data: bytes) -> None:
        """Buffer responses until they are read."""
        stream = self._stream
        if stream is None:
            return
        try:
            self._inbox.feed(data, stream)
        except RpcStatus as status:
            self.fail(status)

    def on_server_status(self, code: grpc.StatusCode, details: str) -> None:
        """Treat an OK status in the middle of a message as an INTERNAL error."""
        if code is OK and self._inbox.pending_bytes:
            code = grpc.StatusCode.INTERNAL
            details = "Incomplete gRPC frame"
        super().on_server_status(code, details)

    def on_finished(self) -> None:
        """Signal the end of the stream to the reader."""
        super().on_finished()
        self._inbox.end()

    async def read(self) -> Any:
        """Return the next response, or `grpc.aio.EOF` after the last; raise if the call failed.

        Cancelling the reader cancels the call.
        """
        if self._is_cancelled:
            raise self.error()
        try:
            raw = await self._inbox.get(self)  # calls `consumed`; None at the end of the stream
        except asyncio.CancelledError:
            self.cancel()
            raise
        if self._is_cancelled:
            raise self.error()
        if raw is not None:
            return self.parse_response(raw)
        if self._final_code is not OK:
            raise self.error()
        return grpc.aio.EOF

    def consumed(self, size: int) -> None:
        """Replenish the flow-control window by the bytes that were read."""
        if self._stream is not None:
            self._stream.consumed(size)

    def __aiter__(self) -> ManyResponses:
        """Iterate the responses."""
        return self

    async def __anext__(self) -> Any:
        """Return the next response."""
        response = await self.read()
        if response is grpc.aio.EOF:
            raise StopAsyncIteration
        return response


class ManyRequests(Call):
    """A call with many requests: given as an iterable, or written one by one."""

    _drained: asyncio.Future[None] | None = None
    """Resolved when a full send buffer has room again."""
    _sender_task: asyncio.Task[None] | None = None
    _has_done_writing = False

    def feed(self, requests: Requests) -> None:
        """Send all of the requests in a task, then half-close."""
        self._sender_task = self._method.run(self._send_all(requests))

    async def _send_all(self, requests: Requests) -> None:
        try:
            if isinstance(requests, AsyncIterable):
                async for request in requests:
                    await self._send_request(request)
            else:
                for request in requests:
                    await self._send_request(request)
            await self.done_writing()
        except asyncio.InvalidStateError, grpc.RpcError:
            return  # the call has finished and reports its own status
        except Exception as error:
            self.fail(RpcStatus(grpc.StatusCode.UNKNOWN, f"requests failed: {error!r}"))

    async def write(self, request: Any) -> None:
        """Send one request; wait while the stream's send buffer is full."""
        if self._sender_task is not None:
            raise grpc.aio.UsageError("requests were given as an iterable")
        try:
            await self._send_request(request)
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def _send_request(self, request: Any) -> None:
        if self._final_code is not None:
            if self._final_code is OK or self._is_cancelled:
                raise asyncio.InvalidStateError(FINISHED)
            raise self.error()
        if self._has_done_writing:
            raise asyncio.InvalidStateError(HALF_CLOSED)
        stream = self._stream
        if stream is None:
            await self.wait_for_connection()
            stream = self._stream
            if stream is None:
                raise asyncio.InvalidStateError(FINISHED)
        self._may_retry = False  # streamed requests cannot be sent again
        frame = self.frame_request(request)
        if self._final_code is not None:  # the request was too large, which has failed the call
            raise self.error()
        stream.send(frame)
        while not stream.is_writable and self._final_code is None:
            if self._drained is None:
                self._drained = self._method.loop.create_future()
            await asyncio.shield(self._drained)

    async def done_writing(self) -> None:
        """Half-close the stream; nothing can be written afterwards."""
        if self._final_code is not None or self._has_done_writing:
            return
        self._has_done_writing = True
        if self._stream is None:
            await self.wait_for_connection()
        if self._stream is not None:
            self._stream.send(b"", end=True)

    def writable(self) -> None:
        """Wake a blocked writer."""
        if self._drained is not None:
            self._drained.set_result(None)
            self._drained = None

    def on_finished(self) -> None:
        """Wake a blocked writer and stop the request iterator."""
        super().on_finished()
        self.writable()
        if self._sender_task is not None:
            self._sender_task.cancel()


class UnaryUnaryCall(OneResponse):
    """One request, one response."""

    def __init__(self, request: Any, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._framed_request = self.frame_request(request)

    def body(self) -> bytes | None:
        """Return the whole request."""
        return self._framed_request


class UnaryStreamCall(ManyResponses):
    """One request, many responses."""

    def __init__(self, request: Any, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._framed_request = self.frame_request(request)

    def body(self) -> bytes | None:
        """Return the whole request."""
        return self._framed_request


class StreamUnaryCall(ManyRequests, OneResponse):
    """Many requests, one response."""


class StreamStreamCall(ManyRequests, ManyResponses):
    """Many requests, many responses."""
