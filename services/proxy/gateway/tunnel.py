"""Copies bytes both ways between two connections: WebSockets and TLSRoutes.

A tunnel has two ends, which are connected one after the other. If the first receives data or EOF
before the second is connected, it keeps that and stops reading, and the second catches up in
`connection_made`. From then on, an end with a full write buffer pauses the other's reading.
"""

import asyncio
from collections.abc import Callable
from time import monotonic
from typing import cast

from . import tcp
from .peers import Connection


class Tunnel:
    """A pair of ends, each attached to a transport as its protocol."""

    def __init__(
        self,
        connections: set[Connection],
        on_closed: Callable[[], None],
        *,
        idle_s: float,
        stall_s: float,
        on_idle: Callable[[], None] = lambda: None,
    ) -> None:
        """Add the tunnel to the server's `connections`, where it stays until it is closed.

        It is aborted after `idle_s` seconds without data (0 for no limit), or after `stall_s`
        seconds if it is closing and cannot flush its buffers. The first case calls `on_idle`.
        """
        self.client = End(self)
        self.backend = End(self)
        self.client.other = self.backend
        self.backend.other = self.client
        self.active_s = monotonic()
        """The monotonic time of the last activity."""
        self._connections = connections
        self._on_closed = on_closed
        self._on_idle = on_idle
        self._idle_s = idle_s
        self._stall_s = stall_s
        self.is_closing = False
        connections.add(self)

    def close(self) -> None:
        """Close both ends after flushing their buffers."""
        self.is_closing = True
        for end in (self.client, self.backend):
            if end.transport is not None and not end.transport.is_closing():
                end.transport.close()
        # An end that is still connected calls `close` again, from its `connection_lost`.
        if self.client.transport is None and self.backend.transport is None:
            self._forget()

    def check(self, now_s: float) -> None:
        """Abort the tunnel if it has timed out. The server calls this periodically."""
        limit_s = self._stall_s if self.is_closing else self._idle_s
        if limit_s and now_s - self.active_s > limit_s:
            if not self.is_closing:
                self._on_idle()
            self.abort()

    def drain(self) -> None:
        """Do nothing: only the peers know when a tunnel is idle."""

    def abort(self) -> None:
        self.is_closing = True
        for end in (self.client, self.backend):
            if end.transport is not None:
                end.transport.abort()
        self._forget()

    def _forget(self) -> None:
        if self in self._connections:
            self._connections.remove(self)
            self._on_closed()


class End(asyncio.Protocol):
    """One connection of a tunnel."""

    other: End

    def __init__(self, tunnel: Tunnel) -> None:
        self.transport: asyncio.Transport | None = None
        self._tunnel = tunnel
        self._early_data = b""
        """Data received before the other end was connected."""
        self._has_received_eof = False

    def adopt(self, transport: asyncio.Transport, received: bytes) -> None:
        """Take over a connection from another protocol, which has already read `received`."""
        transport.set_protocol(self)
        transport.resume_reading()
        self.connection_made(transport)
        if received:
            self.data_received(received)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Flush the data that the other end has received so far."""
        self.transport = cast("asyncio.Transport", transport)
        other = self.other
        # The other end stopped reading when it received early data.
        if other._early_data and other.transport is not None and not other._has_received_eof:
            other.transport.resume_reading()
        early = other._early_data
        other._early_data = b""
        if early:
            self.transport.write(early)
        if self._tunnel.is_closing:
            self._tunnel.close()
        elif other._has_received_eof:
            other.eof_received()

    def data_received(self, data: bytes) -> None:
        """Forward to the other end."""
        self._tunnel.active_s = monotonic()
        target = self.other.transport
        if target is not None:
            if not target.is_closing():
                target.write(data)
        elif self.transport is not None:
            self._early_data += data
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """Pass on a half-close if both connections allow it (TLS does not); otherwise close both.

        The result tells asyncio whether to keep this connection open for writing.
        """
        self._has_received_eof = True
        transport = self.transport
        target = self.other.transport
        stays_open = transport is not None and transport.can_write_eof()
        if target is not None and not target.is_closing():
            if stays_open and target.can_write_eof() and not self.other._has_received_eof:
                tcp.half_close(target)
            else:
                self._tunnel.close()
        return stays_open

    def pause_writing(self) -> None:
        """Stop reading from the other end."""
        if (source := self._readable_source()) is not None:
            source.pause_reading()

    def resume_writing(self) -> None:
        """Resume reading from the other end."""
        if (source := self._readable_source()) is not None:
            source.resume_reading()

    def _readable_source(self) -> asyncio.Transport | None:
        """Return the other end's transport, or None if nothing more can be read from it."""
        source = self.other.transport
        if source is None or source.is_closing() or self.other._has_received_eof:
            return None
        return source

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the other end, too."""
        self.transport = None
        self._tunnel.active_s = monotonic()
        self._tunnel.close()
