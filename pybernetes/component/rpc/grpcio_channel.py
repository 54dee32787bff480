"""A grpc.aio channel that follows renewed certificates and CAs; a plain one cannot."""

import asyncio
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, Self

import grpc

CALL_KINDS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
"""The methods of a channel with which a generated stub creates its four kinds of calls."""

Pem = tuple[bytes, ...]
"""The content of the TLS files."""


class RenewingChannel:
    """Opens a new channel when a TLS file changes. Calls in flight finish on the old one."""

    def __init__(
        self, read_pem: Callable[[], Pem], open_channel: Callable[[Pem], grpc.aio.Channel]
    ) -> None:
        self._read_pem = read_pem
        self._open_channel = open_channel
        self._pem = read_pem()
        self._current = open_channel(self._pem)
        self._call_counts = {self._current: 0}
        """Calls in flight, by open channel."""
        self._closing_tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def __getattr__(self, name: str) -> Any:
        """Return a method factory for generated stubs, or the current channel's attribute."""
        if name in CALL_KINDS:
            return partial(self._make_stub_method, name)
        return getattr(self._refresh_channel(), name)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Close all channels; calls in flight have `grace` seconds to finish."""
        self._is_closed = True
        for channel in self._call_counts:
            await channel.close(grace)
        if self._closing_tasks:
            await asyncio.wait(self._closing_tasks)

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

        def call(*arguments: Any, **options: Any) -> Any:
            channel = self._refresh_channel()
            started_call = method_on(channel)(*arguments, **options)
            self._call_counts[channel] += 1
            started_call.add_done_callback(lambda _: self._on_call_done(channel))
            return started_call

        return call

    def _refresh_channel(self) -> grpc.aio.Channel:
        """Return the current channel, after replacing it if a TLS file has changed."""
        if self._is_closed:
            return self._current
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
