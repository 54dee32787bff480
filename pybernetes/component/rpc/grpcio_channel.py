"""A grpc.aio channel that follows renewed certificates and CAs; a plain one cannot."""

import asyncio
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import lru_cache, partial
from typing import Any

import grpc

from pybernetes.transport.limits import CERTIFICATE_CHECK_S

from .grpcio_waiting import POLL_S, WaitingCalls

CALL_KINDS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
"""The methods of a channel with which a generated stub creates its four kinds of calls."""

Pem = tuple[bytes, ...]
"""The content of the TLS files."""


class RenewingChannel(AbstractAsyncContextManager["RenewingChannel"]):
    """Opens a new channel when a TLS file changes.

    Calls in flight finish on the old one. Calls that wait for a connection start on the new one.
    """

    def __init__(
        self, read_pem: Callable[[], Pem], open_channel: Callable[[Pem], grpc.aio.Channel]
    ) -> None:
        self._read_pem = read_pem
        self._open_channel = open_channel
        self._pem = read_pem()
        self._next_check_s = 0.0
        """When the TLS files are due to be read again."""
        self._current = open_channel(self._pem)
        self._call_counts = {self._current: 0}
        """Calls in flight, by open channel."""
        self._closing_tasks: set[asyncio.Task[None]] = set()
        self._waiting_calls = WaitingCalls(self._wait_for_connection)
        self._polling_lock = asyncio.Lock()
        """Lets one waiting call poll for all."""
        self._is_closed = False

    def __getattr__(self, name: str) -> Any:
        """Return a method factory for generated stubs, or the current channel's attribute."""
        if name in CALL_KINDS:
            return partial(self._make_stub_method, name)
        return getattr(self._refresh_channel(), name)

    @property
    def connection(self) -> grpc.aio.Channel:
        """The plain channel that takes new calls."""
        return self._refresh_channel()

    def renew(self) -> None:
        """Read the TLS files before the next call."""
        self._next_check_s = 0.0

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Close all channels; calls in flight have `grace` seconds to finish."""
        self._is_closed = True
        await self._waiting_calls.cancel()
        for channel in self._call_counts:
            await channel.close(grace)
        if self._closing_tasks:
            await asyncio.wait(self._closing_tasks)

    async def channel_ready(self) -> None:
        """Wait until there is a connection."""
        await self._wait_for_connection()

    async def _wait_for_connection(self) -> grpc.aio.Channel:
        """Wait until the channel of the newest TLS files can take calls, and return it."""
        async with self._polling_lock:
            while True:
                self.renew()
                channel = self._refresh_channel()
                if not self._is_connecting(channel):
                    return channel
                await asyncio.sleep(POLL_S)

    def _is_connecting(self, channel: grpc.aio.Channel) -> bool:
        """Return whether an open channel lacks a connection. An idle one starts to connect."""
        if self._is_closed:
            return False
        return channel.get_state(try_to_connect=True) is not grpc.ChannelConnectivity.READY

    def _make_stub_method(
        self, kind: str, *method_arguments: Any, **serializers: Any
    ) -> Callable[..., Any]:
        """Return a stub's method, which makes each call on the channel that is current then.

        A stub asks for it as in `channel.unary_unary("/pkg.Service/Get", request_serializer=...)`.
        `kind` is then "unary_unary".
        """

        @lru_cache(maxsize=1)
        def method_on(channel: grpc.aio.Channel) -> Any:
            return getattr(channel, kind)(*method_arguments, **serializers)

        def call_on(arguments: tuple[Any, ...], channel: grpc.aio.Channel, **options: Any) -> Any:
            started_call = method_on(channel)(*arguments, **options)
            self._call_counts[channel] += 1
            started_call.add_done_callback(lambda _: self._on_call_done(channel))
            return started_call

        def call(
            *arguments: Any,
            timeout: float | None = None,
            wait_for_ready: bool | None = None,
            **options: Any,
        ) -> Any:
            # The plain channel never gets `wait_for_ready`: its certificate may expire meanwhile.
            channel = self._refresh_channel()
            if wait_for_ready and self._is_connecting(channel):
                start_call = partial(call_on, arguments, **options)
                return self._waiting_calls.add(start_call, timeout, wait_for_ready=True)
            return call_on(arguments, channel, timeout=timeout, **options)

        return call

    def _refresh_channel(self) -> grpc.aio.Channel:
        """Return the current channel, after replacing it if a TLS file has changed."""
        now_s = time.monotonic()
        if self._is_closed or now_s < self._next_check_s:
            return self._current
        self._next_check_s = now_s + CERTIFICATE_CHECK_S
        pem = self._read_pem()
        if pem != self._pem:
            old = self._current
            self._current = self._open_channel(pem)
            self._pem = pem
            self._call_counts[self._current] = 0
            self._close_if_unused(old)
        return self._current

    def _on_call_done(self, channel: grpc.aio.Channel) -> None:
        self._call_counts[channel] -= 1
        self._close_if_unused(channel)

    def _close_if_unused(self, channel: grpc.aio.Channel) -> None:
        if channel is not self._current and not self._call_counts[channel] and not self._is_closed:
            del self._call_counts[channel]
            task = asyncio.get_running_loop().create_task(channel.close(None))
            self._closing_tasks.add(task)
            task.add_done_callback(self._closing_tasks.discard)
