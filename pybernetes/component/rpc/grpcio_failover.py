"""A grpc.aio channel that fails over between servers.

A plain channel accepts only a fixed list of addresses, and verifies every server's certificate
against the same name. This one opens a plain channel for each server that it tries.

Connection attempts start STAGGER_S apart, in the order of `Targets`, and the first server that
connects is used.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any

import grpc

from pybernetes.transport.targets import STAGGER_S, Targets

from .connections import connection_of, renew
from .grpcio_channel import CALL_KINDS
from .grpcio_waiting import POLL_S, WaitingCalls

State = grpc.ChannelConnectivity

KEEPALIVE_S = 1.0
KEEPALIVE_TIMEOUT_S = 2.0
"""grpc.aio has one timeout for unanswered pings and unacknowledged data."""


class FailoverChannel(AbstractAsyncContextManager["FailoverChannel"]):
    """Sends calls to the first server that responds, until its connection is lost."""

    def __init__(self, targets: Targets, open_channel: Callable[[str], grpc.aio.Channel]) -> None:
        self._targets = targets
        self._open_channel = open_channel
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._chosen_address: str | None = None
        """The server in use; None until one is chosen."""
        self._choice_lock = asyncio.Lock()
        self._waiting_calls = WaitingCalls(self._wait_for_server, lambda: targets.file_error)

    def __getattr__(self, name: str) -> Any:
        """Return the method factories that generated stubs use, such as `unary_unary`."""
        if name not in CALL_KINDS:
            raise AttributeError(name)

        def make_stub_method(*method_arguments: Any, **serializers: Any) -> Callable[..., Any]:
            def method_on(channel: grpc.aio.Channel) -> Any:
                return getattr(channel, name)(*method_arguments, **serializers)

            return partial(self._call, method_on)

        return make_stub_method

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Close all channels; calls in flight have `grace` seconds to finish."""
        await self._waiting_calls.cancel()
        for channel in self._channels.values():
            await channel.close(grace)

    async def channel_ready(self) -> None:
        """Wait until there is a connection."""
        await self._wait_for_server()

    @property
    def connection(self) -> object | None:
        """The plain channel that takes new calls; None until a server is chosen."""
        channel = self._connected_channel()
        return None if channel is None else connection_of(channel)

    def renew(self) -> None:
        """Read the TLS files before the next call."""
        for channel in self._channels.values():
            renew(channel)

    def fail_over(self) -> None:
        """Send new calls to another server, if one responds.

        Does nothing if there is only one server, or if the current one was chosen just now.
        """
        if self._chosen_address is not None and self._targets.may_switch():
            self._targets.record_failure(self._chosen_address)
            self._chosen_address = None

    def _connected_channel(self) -> grpc.aio.Channel | None:
        """Return the channel of the server in use. If it is not connected, drop that choice."""
        if self._chosen_address is not None:
            channel = self._channels[self._chosen_address]
            if channel.get_state() is State.READY:
                return channel
            self._chosen_address = None  # lost, or replaced because of new certificates
        return None

    async def _wait_for_server(self) -> grpc.aio.Channel:
        """Wait until a server is connected, and return its channel."""
        async with self._choice_lock:
            loop = asyncio.get_running_loop()
            while (channel := self._connected_channel()) is None:
                # A round lasts until every address has had its head start, plus one more interval.
                # The next round reads the addresses again.
                addresses = self._targets.in_order()
                started_s = loop.time()
                round_ends_s = started_s + STAGGER_S * (len(addresses) + 1)
                while self._chosen_address is None and loop.time() < round_ends_s:
                    self._chosen_address = self._first_connected(addresses, loop.time() - started_s)
                    if self._chosen_address is None:
                        await asyncio.sleep(POLL_S)
            return channel

    def _first_connected(self, addresses: list[str], waited_s: float) -> str | None:
        """Start connecting, and return the first address that is connected, or None.

        An address gets a head start of STAGGER_S over the next one, unless it has failed.
        """
        for address in addresses:
            if address not in self._channels:
                self._channels[address] = self._open_channel(address)
            state = self._channels[address].get_state(try_to_connect=True)
            if state is State.READY:
                self._targets.record_connection()
                return address
            if state is not State.TRANSIENT_FAILURE:
                # Deduct this address's head start. If that is not over, try no further address.
                waited_s -= STAGGER_S
                if waited_s < 0:
                    break
        return None

    def _call(
        self, method_on: Callable[[grpc.aio.Channel], Any], *request: Any, **options: Any
    ) -> Any:
        """Make a call on the server in use, or return one that first waits for a server.

        `method_on` returns the stub's method on a plain channel.
        """
        # The plain channel must not wait for its server, which may never recover.
        wait_for_ready = bool(options.pop("wait_for_ready", None))
        if (channel := self._connected_channel()) is not None:
            return method_on(channel)(*request, **options)
        timeout_s = options.pop("timeout", None)

        def start_call(chosen_channel: grpc.aio.Channel, timeout: float | None) -> Any:
            return method_on(chosen_channel)(*request, timeout=timeout, **options)

        return self._waiting_calls.add(start_call, timeout_s, wait_for_ready=wait_for_ready)
