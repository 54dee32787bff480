"""The client of the Batches service, which carries many small unary calls on one gRPC stream.

A call uses the stream while it is open. Otherwise it is made as a plain gRPC call, and asks
`Batcher.run` to open the stream. So no call waits for the stream, and a server without the service
needs no special case. When the stream breaks, its calls fail as they would on a broken connection:
they may have taken effect.

A call is also a plain one while the stream's outbox is full. HTTP/2's flow control then holds it
back, and nothing of it remains after its deadline.

A stream stays on one connection, which the server closes when the CA of its client certificate is
removed. So when the certificate is replaced, the stream finishes its calls, and a new one opens.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.tasks import TaskGroup, until_tick_s
from pybernetes.transport.limits import CERTIFICATE_CHECK_S
from pybernetes.transport.status import CODES

from ...tls import TlsFiles, key_pair
from ..channel import renew
from .outbox import Outbox

REQUEST_BYTES_MAX = 16 << 10
"""A larger request is a plain call. It would gain little, and delay the small ones behind it."""

REOPEN_S = 1.0
"""The pause after a stream has ended."""

UNSUPPORTED_S = 600.0
"""The pause if the server lacks the service; it may be upgraded."""

Response = TypeVar("Response")


class Batcher:
    """The batched calls of one channel."""

    def __init__(self, channel: grpc.aio.Channel, tls: TlsFiles | None) -> None:
        """`tls` is what the channel was dialled with."""
        self._channel = channel
        self._key_pair = None if tls is None else key_pair(tls.cert, tls.key)
        self._stream: _Stream | None = None
        self._stream_wanted = asyncio.Event()

    def method(
        self, name: str, parse: Callable[[bytes], Response]
    ) -> Callable[..., Awaitable[Response]]:
        """Return a function that calls a method with an encoded request and a `timeout`.

        Like a stub's method, it raises AioRpcError.
        """
        call_plainly: Any = self._channel.unary_unary(name)

        async def call(request: bytes, *, timeout: float) -> Response:
            if self._stream is None or not self._stream.is_open:
                self._stream_wanted.set()
            elif len(request) <= REQUEST_BYTES_MAX and self._stream.has_room:
                return parse(await self._stream.call(name, request, timeout))
            return parse(await call_plainly(request, timeout=timeout))

        return call

    async def run(self) -> None:
        """Open the stream whenever calls are made without it, until cancelled."""
        while True:
            await self._stream_wanted.wait()
            stream = _Stream()
            self._stream = stream
            await self._run_until_renewal(stream)
            await asyncio.sleep(UNSUPPORTED_S if stream.is_unsupported else REOPEN_S)
            self._stream_wanted.clear()

    async def _run_until_renewal(self, stream: "_Stream") -> None:
        """Run a stream until it ends, or until the client certificate is replaced."""
        credentials = self._read_credentials()
        async with TaskGroup() as tasks:
            running = tasks.create_task(stream.run(self._channel))
            while not running.done() and self._read_credentials() == credentials:
                await asyncio.wait([running], timeout=until_tick_s(CERTIFICATE_CHECK_S))
            await stream.drain()
            running.cancel()
        if self._read_credentials() != credentials:
            renew(self._channel)  # reconnect, or the next stream could use the old connection

    def _read_credentials(self) -> tuple[bytes, bytes] | None:
        """Return the client's current certificate and key."""
        return None if self._key_pair is None else self._key_pair.newest()


class _Stream:
    """One gRPC stream of batches, and the calls on it that still wait for their results."""

    def __init__(self) -> None:
        self.is_open = False
        self.is_unsupported = False
        self._loop = asyncio.get_running_loop()
        self._ids = itertools.count(1)
        self._outbox = Outbox[pb.Call]()
        """The calls not yet sent. `take` waits for some, and returns them as one batch."""
        self._result_futures: dict[int, asyncio.Future[pb.Result]] = {}
        self._server_time_s = 0.0
        """The server's clock when it sent its last message."""
        self._clock_offset_s = 0.0
        """The server's clock minus ours. It is too large by at most the duration of a call."""

    @property
    def has_room(self) -> bool:
        """Whether the server reads fast enough for the stream to take another call."""
        return not self._outbox.is_full

    async def call(self, method: str, request: bytes, timeout_s: float) -> bytes:
        """Make one call and return its encoded response. Raises AioRpcError."""
        started_s = self._loop.time()
        deadline_s = started_s + timeout_s + self._clock_offset_s  # by the server's clock
        call_id = next(self._ids)
        future: asyncio.Future[pb.Result] = self._loop.create_future()
        self._result_futures[call_id] = future
        call = pb.Call(id=call_id, method=method, request=request, deadline_s=deadline_s)
        self._outbox.put(call, len(request))
        try:
            async with asyncio.timeout(timeout_s):
                result = await future
        except TimeoutError:
            raise _rpc_error(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
        finally:
            del self._result_futures[call_id]
            if future.cancelled():  # by the timeout or the caller; tell the server to stop
                self._outbox.put(pb.Call(id=call_id, is_cancellation=True), size_bytes=0)
        # The result's batch has just set `_server_time_s`, which gives a fresh estimate.
        self._clock_offset_s = self._server_time_s - started_s
        if result.code:
            raise _rpc_error(CODES[result.code], result.details)
        return result.response

    async def run(self, channel: grpc.aio.Channel) -> None:
        """Open the stream, and return when it ends."""
        exchange = pb_grpc.BatchesStub(channel).Exchange()
        details = "the stream of batches has ended"
        async with TaskGroup() as tasks:
            sender = tasks.create_task(self._send_calls(exchange))
            try:
                await self._receive_results(exchange)
            except grpc.aio.AioRpcError as error:
                details = error.details() or details
                self.is_unsupported = error.code() is grpc.StatusCode.UNIMPLEMENTED
            finally:
                sender.cancel()
                exchange.cancel()
                self._fail_calls(details)

    async def drain(self) -> None:
        """Take no more calls, and wait until each has a result or has timed out."""
        self.is_open = False
        if self._result_futures:
            await asyncio.wait(self._result_futures.values())

    async def _send_calls(self, exchange: Any) -> None:
        try:
            while True:
                await exchange.write(pb.Calls(calls=await self._outbox.take()))
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            self.is_open = False  # reading fails too, which ends the stream

    async def _receive_results(self, exchange: Any) -> None:
        opened_s = self._loop.time()
        greeting = await exchange.read()  # the server's first message tells its time
        if greeting is grpc.aio.EOF:
            return
        self._clock_offset_s = greeting.now_s - opened_s
        self.is_open = True
        while (batch := await exchange.read()) is not grpc.aio.EOF:
            self._server_time_s = batch.now_s
            for result in batch.results:
                self._deliver(result)

    def _deliver(self, result: pb.Result) -> None:
        future = self._result_futures.get(result.id)
        if future is not None and not future.done():  # otherwise its caller has given up
            future.set_result(result)

    def _fail_calls(self, details: str) -> None:
        self.is_open = False
        # The calls fail with UNAVAILABLE, whatever status ended the stream. A caller could mistake
        # another status for the server's answer to its own request.
        unavailable, _ = grpc.StatusCode.UNAVAILABLE.value
        for call_id in self._result_futures:
            self._deliver(pb.Result(id=call_id, code=unavailable, details=details))


def _rpc_error(code: grpc.StatusCode, details: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details)
