"""A relay between a client and a server that a test can cut, freeze or break."""

import asyncio
from typing import Any, cast


class Relay:
    """A TCP proxy to a target address."""

    def __init__(self, target: str) -> None:
        host, _, port = target.rpartition(":")
        self._target = host, int(port)
        self._listener: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.sides: set[_Side] = set()
        self.connections = 0
        """The number of connections accepted so far."""

    @property
    def address(self) -> str:
        """The listen address."""
        assert self._listener is not None
        return f"127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"

    async def listen(self) -> None:
        """Listen on a free port."""
        loop = asyncio.get_running_loop()
        self._listener = await loop.create_server(lambda: _Side(self), "127.0.0.1", 0)

    def connect_upstream(self, side: _Side) -> None:
        """Open the upstream connection for an accepted client."""
        self.connections += 1
        task = asyncio.get_running_loop().create_task(self._connect_upstream(side))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect_upstream(self, side: _Side) -> None:
        loop = asyncio.get_running_loop()
        try:
            await loop.create_connection(lambda: _Side(self, side), *self._target)
        except OSError:
            side.transport.abort()

    def break_connections(self) -> None:
        """Reset all connections, so that each end sees its peer die."""
        for side in list(self.sides):
            side.transport.abort()

    def freeze(self) -> None:
        """Silently stop forwarding until `thaw`."""
        for side in self.sides:
            side.transport.pause_reading()

    def thaw(self) -> None:
        """Resume forwarding."""
        for side in self.sides:
            side.transport.resume_reading()

    async def close(self) -> None:
        """Stop listening and close all connections."""
        assert self._listener is not None
        self._listener.close()
        self.break_connections()
        while self._tasks:
            await asyncio.wait(self._tasks)
        self.break_connections()
        await self._listener.wait_closed()


class _Side(asyncio.Protocol):
    """The client or upstream half of a relayed connection."""

    transport: asyncio.Transport

    def __init__(self, relay: Relay, other: _Side | None = None) -> None:
        self._relay = relay
        self._other = other
        self._early: list[bytes] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Connect upstream for a client, or pair an upstream connection with its client."""
        self.transport = cast("asyncio.Transport", transport)
        self._relay.sides.add(self)
        if self._other is None:
            self._relay.connect_upstream(self)
        elif self._other.transport.is_closing():
            self.transport.abort()
        else:
            self._other._other = self
            self.transport.writelines(self._other._early)

    def data_received(self, data: bytes) -> None:
        """Forward the data, or buffer it until the upstream is connected."""
        if self._other is not None:
            self._other.transport.write(data)
        else:
            self._early.append(data)

    def pause_writing(self) -> None:
        """Apply backpressure to the other half."""
        if self._other is not None and not self._other.transport.is_closing():
            self._other.transport.pause_reading()

    def resume_writing(self) -> None:
        """Release the backpressure on the other half."""
        if self._other is not None and not self._other.transport.is_closing():
            self._other.transport.resume_reading()

    def eof_received(self) -> None:
        """Close the transport; half-close is not supported."""

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the other half too."""
        self._relay.sides.discard(self)
        if self._other is not None and not self._other.transport.is_closing():
            if exc is None:
                self._other.transport.close()
            else:
                self._other.transport.abort()
