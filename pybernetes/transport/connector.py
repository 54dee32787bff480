"""Keeps a gRPC channel connected to one of its servers, which are called targets.

The connector is IDLE until a call waits for a connection. It is then CONNECTING: it tries the
targets in order, and the first to respond makes it READY. If none does, it backs off in
TRANSIENT_FAILURE. When the connection is lost or starts to drain, it is IDLE again. A draining
connection gets no new calls, but stays open for those in flight. SHUTDOWN is final.

When a ping is overdue, the connector probes the other targets, and drops the silent connection only
if one of them responds.

Failover needs short timeouts, which would only harm a channel with one server. So a connection
starts with the long timeouts of `CLIENT_LIMITS`, and gets the channel's own `Limits` once there is
another target. Only limits for failover set `suspect_s`, the time after which a ping is overdue.
"""

import asyncio
import ssl
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol

import grpc

from .http2_client import ClientConnection
from .limits import CERTIFICATE_CHECK_S, CLIENT_LIMITS, Limits
from .targets import STAGGER_S, Targets
from .tcp import end_when_unacknowledged

BACKOFF_MIN_S: Final = 0.1
BACKOFF_MAX_S: Final = 1.0
"""The maximum reconnect backoff, so that a restarted service is found within a second."""

CLOSE_TIMEOUT_S: Final = 1.0
"""Time to flush the last bytes to a peer that may not be reading."""

State = grpc.ChannelConnectivity


class Waiter(Protocol):
    """A call that needs a connection."""

    wait_for_ready: bool

    def on_connected(self, connection: ClientConnection) -> None:
        """Proceed on this connection."""

    def on_unavailable(self, details: str) -> None:
        """Fail because no connection can be established."""


def _limits_without_failover(limits: Limits) -> Limits:
    """Return the limits for a connection that has no other server to fail over to."""
    if limits.suspect_s is None:  # these limits are not for failover
        return limits
    if limits.keepalive_s:
        return CLIENT_LIMITS
    return replace(CLIENT_LIMITS, keepalive_s=None)  # pings stay disabled


class Connector:
    """Holds at most one usable connection, and the calls waiting for it."""

    def __init__(
        self,
        targets: Targets,
        tls: Callable[[], ssl.SSLContext] | None,
        server_name: str | None,
        limits: Limits = CLIENT_LIMITS,
    ) -> None:
        """`tls` returns the current TLS context; None means plain text.

        When it returns another context, new calls get a new connection, because servers reject
        requests on a connection whose client certificate has expired.
        """
        self._limits = limits
        self._targets = targets
        self._get_tls = tls
        self._newest_context: ssl.SSLContext | None = None
        self._certificate_check_at = 0.0
        self._server_name = server_name
        self._current: ClientConnection | None = None
        """The connection for new calls."""
        self._target_by_connection: dict[ClientConnection, str] = {}
        """The target of every open connection, including the draining ones."""
        self._waiters: dict[Waiter, None] = {}
        """The calls that wait for a connection, as an ordered set."""
        self._connect_task: asyncio.Task[None] | None = None
        self._probes: dict[ClientConnection, asyncio.Task[None]] = {}
        """Tasks that probe other servers, keyed by the unresponsive connection."""
        self._state = State.IDLE
        self._state_changed: asyncio.Event | None = None
        self._backoff_s = BACKOFF_MIN_S
        self._retry_at = 0.0
        self._last_error = ""

    @property
    def state(self) -> grpc.ChannelConnectivity:
        """The connectivity state, as in grpc.aio."""
        return self._state

    @property
    def connection(self) -> ClientConnection | None:
        """The connection, if one is ready for requests and has the current certificate."""
        if self._get_tls is not None and (now := time.monotonic()) >= self._certificate_check_at:
            self._certificate_check_at = now + CERTIFICATE_CHECK_S
            if self._current is not None and self._get_tls() is not self._newest_context:
                self._close_draining_connections()
                self.renew()
        connection = self._current
        return connection if connection is not None and connection.is_usable else None

    def add_waiter(self, waiter: Waiter) -> None:
        """Give the waiter a connection as soon as there is one, or fail it."""
        connection = self.connection
        if connection is not None:
            waiter.on_connected(connection)
            return
        loop = asyncio.get_running_loop()
        is_backing_off = self._state is State.TRANSIENT_FAILURE and loop.time() < self._retry_at
        if is_backing_off and not waiter.wait_for_ready:
            waiter.on_unavailable(self._last_error)
            return
        self._waiters[waiter] = None
        if self._connect_task is None:
            self._connect_task = loop.create_task(self._connect_for_waiters(loop))
            self._connect_task.add_done_callback(self._on_task_done)

    def remove_waiter(self, waiter: Waiter) -> None:
        """Remove a waiter, if it is still queued."""
        self._waiters.pop(waiter, None)

    def renew(self) -> None:
        """Make the next call open a new connection; calls in flight finish on the old one."""
        connection = self._current
        if connection is not None:
            self._on_draining(connection)
            connection.leave()  # it closes after its last open request

    def fail_over(self) -> None:
        """Send new calls to another server, if one responds."""
        if self._current is not None and self._targets.may_switch():
            self._targets.record_failure(self._target_by_connection[self._current])
            self.renew()

    def _close_draining_connections(self) -> None:
        """Close all connections but the current one, when the certificate is replaced.

        Those were already draining, but a long watch can keep such a connection open indefinitely.
        """
        for connection in list(self._target_by_connection):
            if connection is not self._current:
                connection.close_reason = "the connection's client certificate was replaced twice"
                connection.close()

    async def state_changed(self) -> None:
        """Wait for the state's next change."""
        if self._state_changed is None:
            self._state_changed = asyncio.Event()
        await self._state_changed.wait()

    async def close(self, grace: float | None) -> None:
        """Close all connections, even if cancelled; calls have `grace` seconds to finish."""
        self._set_state(State.SHUTDOWN)
        try:
            await self._close_gracefully(grace)
        finally:
            for connection in list(self._target_by_connection):
                connection.abort()
        await self._wait_all_closed(CLOSE_TIMEOUT_S)

    async def _close_gracefully(self, grace: float | None) -> None:
        for task in filter(None, [self._connect_task, *self._probes.values()]):
            task.cancel()
            await asyncio.wait([task])
        for waiter in list(self._waiters):
            waiter.on_unavailable("Channel is closed.")
        self._waiters.clear()
        for connection in list(self._target_by_connection):
            connection.leave()
        await self._wait_all_closed(grace or 0.0)
        for connection in list(self._target_by_connection):
            for stream in connection.streams:
                cancel: Any = getattr(stream.handler, "cancel", None)
                if cancel is not None:
                    cancel()
            connection.flush()
            connection.close()
        await self._wait_all_closed(CLOSE_TIMEOUT_S)

    async def _wait_all_closed(self, timeout_s: float) -> None:
        """Wait until all connections have closed, or the timeout expires."""
        deadline = asyncio.get_running_loop().time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                while self._target_by_connection:
                    await self.state_changed()
        except TimeoutError:
            return

    # --- connecting ---

    async def _connect_for_waiters(self, loop: asyncio.AbstractEventLoop) -> None:
        """Try all targets, retrying with backoff while there are waiters."""
        while self._waiters:
            self._set_state(State.CONNECTING)
            connection = await self._connect_to_any(loop, self._targets.in_order())
            if connection is not None:
                self._backoff_s = BACKOFF_MIN_S
                self._current = connection
                self._targets.record_connection()
                self._set_state(State.READY)
                waiters = list(self._waiters)
                self._waiters = {}
                for waiter in waiters:
                    waiter.on_connected(connection)
                continue
            delay_s = self._backoff_s
            self._backoff_s = min(BACKOFF_MAX_S, 2 * delay_s)
            self._retry_at = loop.time() + delay_s
            self._set_state(State.TRANSIENT_FAILURE)
            for waiter in [waiter for waiter in self._waiters if not waiter.wait_for_ready]:
                del self._waiters[waiter]
                waiter.on_unavailable(self._last_error)
            if self._waiters:
                await asyncio.sleep(delay_s)
        # Clear this now: a waiter that arrives before the done callback runs needs a new task.
        self._connect_task = None

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        """Forget a finished task, and raise its exception so that the event loop logs it."""
        if self._connect_task is task:
            self._connect_task = None
        if not task.cancelled():
            task.result()

    async def _connect_to_any(
        self, loop: asyncio.AbstractEventLoop, targets: list[str]
    ) -> ClientConnection | None:
        """Try the targets in order; one that is slow to respond does not hold up the next."""
        self._last_error = self._targets.file_error  # usually ""
        if len(targets) == 1:
            return await self._try_target(loop, targets[0])
        attempts: list[asyncio.Task[ClientConnection | None]] = []
        winner: ClientConnection | None = None
        try:
            while winner is None and (targets or not all(task.done() for task in attempts)):
                if targets:
                    attempts.append(loop.create_task(self._try_target(loop, targets.pop(0))))
                # Start the next attempt when one has failed, or after STAGGER_S at the latest.
                await asyncio.wait(
                    [task for task in attempts if not task.done()],
                    timeout=STAGGER_S if targets else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                connections = (task.result() for task in attempts if task.done())
                winner = next(filter(None, connections), None)  # a failed attempt returns None
        finally:
            # Cancel the attempts that still run, and close every connection but the winner.
            for attempt in attempts:
                was_running = attempt.cancel()
                connection = None if was_running else attempt.result()
                if connection is not None and connection is not winner:
                    connection.close()
        return winner if winner is not None and winner.is_usable else None

    async def _try_target(
        self, loop: asyncio.AbstractEventLoop, target: str
    ) -> ClientConnection | None:
        """Connect to one target; on failure, note the reason in `_last_error` and return None."""
        try:
            async with asyncio.timeout(self._limits.connect_timeout_s):
                return await self._open_connection(loop, target)
        except TimeoutError:
            reason = "no response"
        except OSError as error:  # includes ssl.SSLError and ConnectionError
            reason = error.strerror or str(error) or type(error).__name__
        except UnicodeError:
            reason = "invalid host name"
        self._last_error = f"failed to connect to all addresses; last error: {target}: {reason}"
        return None

    async def _open_connection(
        self, loop: asyncio.AbstractEventLoop, target: str
    ) -> ClientConnection:
        """Connect to one target and wait for its SETTINGS."""
        ready: asyncio.Future[None] = loop.create_future()

        def on_lost(connection: ClientConnection) -> None:
            if not ready.done():
                ready.set_exception(ConnectionError(connection.close_reason))
                ready.exception()  # stops asyncio from logging it if `ready` is never awaited
            self._on_lost(connection)

        def on_ready(connection: ClientConnection) -> None:
            if not ready.done():
                ready.set_result(None)

        connection = ClientConnection(
            _limits_without_failover(self._limits),
            on_ready=on_ready,
            on_lost=on_lost,
            on_goaway=self._on_draining,
            on_silent=self._on_unresponsive,
        )
        transport: asyncio.BaseTransport
        self._newest_context = self._get_tls() if self._get_tls else None
        if target.startswith("unix:"):
            transport, _ = await loop.create_unix_connection(
                lambda: connection,
                target.removeprefix("unix:").removeprefix("//"),
                ssl=self._newest_context,
                server_hostname=(self._server_name or "localhost") if self._get_tls else None,
            )
        else:
            host, _, port = target.rpartition(":")
            host = host.strip("[]")
            transport, _ = await loop.create_connection(
                lambda: connection,
                host,
                int(port),
                ssl=self._newest_context,
                server_hostname=(self._server_name or host) if self._get_tls else None,
            )
            connection.before_tick = partial(self._apply_failover_limits, connection, transport)
            connection.before_tick()
        self._target_by_connection[connection] = target
        try:
            await ready
        except asyncio.CancelledError:  # another server was faster, or the attempt timed out
            transport.abort()
            raise
        if not connection.is_usable:
            transport.abort()
        elif connection.limits.suspect_s is not None:
            connection.restart_keepalive()  # or the first ping would wait for the handshake timeout
        return connection

    def _apply_failover_limits(
        self, connection: ClientConnection, transport: asyncio.BaseTransport
    ) -> None:
        """Apply the limits for failover once there is another server.

        This is checked repeatedly, because the targets may come from a file that changes.
        """
        if connection.limits is not self._limits and len(self._targets.in_order()) > 1:
            connection.limits = self._limits
            if self._limits.unacknowledged_s is not None:
                end_when_unacknowledged(transport, self._limits.unacknowledged_s)

    # --- connection callbacks ---

    def authority(self, connection: ClientConnection) -> str:
        """Return the `:authority` for requests on this connection."""
        if self._server_name is not None:
            return self._server_name
        target = self._target_by_connection.get(connection, "localhost")
        return "localhost" if target.startswith("unix:") else target

    def _on_unresponsive(self, connection: ClientConnection) -> None:
        """Probe other servers when a ping is overdue: the peer is frozen or busy."""
        if connection not in self._probes and self._state is not State.SHUTDOWN:
            probe = connection.loop.create_task(self._probe(connection))
            self._probes[connection] = probe
            probe.add_done_callback(lambda _: self._on_task_done(self._probes.pop(connection)))

    async def _probe(self, silent: ClientConnection) -> None:
        """Abort an unresponsive connection, but only if another server responds first."""
        target = self._target_by_connection.get(silent)
        others = [address for address in self._targets.in_order() if address != target]
        other = await self._connect_to_any(silent.loop, others)
        if other is not None:
            other.close()
            if silent.is_silent:
                silent.abort()

    def _on_draining(self, connection: ClientConnection) -> None:
        """Stop using a draining connection; the next call opens a new one."""
        if connection is self._current:
            self._current = None
            self._set_state(State.IDLE)

    def _on_lost(self, connection: ClientConnection) -> None:
        """Remove a closed connection; its target is tried last for a while."""
        target = self._target_by_connection.pop(connection, None)
        if connection is self._current:
            self._current = None
            self._set_state(State.IDLE)
            if target is not None:
                self._targets.record_failure(target)
        elif self._state is State.SHUTDOWN:
            self._wake_observers()  # `_wait_all_closed` is one

    def _set_state(self, state: grpc.ChannelConnectivity) -> None:
        if self._state is not State.SHUTDOWN:
            self._state = state
        self._wake_observers()

    def _wake_observers(self) -> None:
        if self._state_changed is not None:
            self._state_changed.set()
            self._state_changed = None
