"""Simulated TCP between simulated processes: data arrives in order, late, in pieces, or never.

Packets between partitioned hosts are retransmitted until the partition heals, so the connection
stalls silently. A reset connection loses its in-flight data. A killed process closes its
connections; a host without power does not respond, and has no connection state when it returns.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from .processes import Process, ProcessLoop, current_process

DELAY_S = 0.000_3
"""The mean one-way latency."""

HIGH_WATER_BYTES = 64 << 10
"""The in-flight bytes at which `pause_writing` is called, as in asyncio's transports."""

RETRANSMIT_SHARE = 0.2
"""After a partition heals, retransmission takes up to this fraction of the partition's duration."""

_EOF = object()
_RESET = object()


class Tcp:
    """The network between hosts."""

    def __init__(self, rng: random.Random, loop: ProcessLoop) -> None:
        self.rng = rng
        self.loop = loop
        self._listeners: dict[tuple[str, int], Listener] = {}
        self._pipes: dict[_Pipe, None] = {}
        self._cut_since_s: dict[tuple[str, str], float] = {}
        self._off_since_s: dict[str, float] = {}
        self._slowness: dict[tuple[str, str], float] = {}

    # Faults.

    def cut(self, source: str, target: str) -> None:
        """Block traffic from one host to another, in that direction only."""
        self._cut_since_s.setdefault((source, target), self.loop.now_s())

    def heal(self) -> None:
        """Remove all partitions and slowdowns."""
        cut = self._cut_since_s
        self._cut_since_s = {}
        self._slowness.clear()
        for link, since_s in cut.items():
            self._resume(
                [pipe for pipe in self._pipes if (pipe.source, pipe.target) == link], since_s
            )

    def slow(self, source: str, target: str, factor: float) -> None:
        """Multiply the latency from one host to another."""
        self._slowness[source, target] = factor

    def reset(self, one: str, other: str) -> None:
        """Reset all connections between two hosts, dropping in-flight data."""
        for pipe in list(self._pipes):
            if {pipe.source, pipe.target} == {one, other}:
                pipe.receiver.fail_connection(ConnectionResetError())

    def power_off(self, host: str) -> None:
        """Make a host stop responding."""
        self._off_since_s[host] = self.loop.now_s()
        self._forget(host)

    def power_on(self, host: str) -> None:
        """Make a host respond again, without its old connections."""
        since_s = self._off_since_s.pop(host)
        self._resume([pipe for pipe in self._pipes if host in (pipe.source, pipe.target)], since_s)

    def close_all(self, host: str) -> None:
        """Close a host's connections, as the kernel does when its process is killed."""
        for end in self._forget(host):
            end.outgoing.put(_EOF)

    def _forget(self, host: str) -> list[SimTransport]:
        self._listeners = {
            address: listener for address, listener in self._listeners.items() if address[0] != host
        }
        ends = [pipe.receiver for pipe in self._pipes if pipe.target == host]
        for end in ends:
            end.is_dead = True
        return ends

    def _resume(self, pipes: list[_Pipe], since_s: float) -> None:
        lasted_s = self.loop.now_s() - since_s
        for pipe in pipes:
            pipe.pump_after(self.rng.uniform(0, lasted_s * RETRANSMIT_SHARE))

    # Connections.

    async def connect(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        process: Process | None,
    ) -> tuple[SimTransport, asyncio.BaseProtocol]:
        """Connect a process.

        Raises OSError without a listener; hangs if the host is unreachable.
        """
        assert process is not None, "who connects?"
        await self._transmit(process.host, host)
        listener = self._listeners.get((host, port))
        await self._transmit(host, process.host)
        if listener is None:
            raise ConnectionRefusedError(f"[Errno 111] nobody listens on {host}:{port}")
        client_protocol = factory()
        server_protocol = listener.factory()
        client = SimTransport(self, process, client_protocol)
        server = SimTransport(self, listener.process, server_protocol)
        client.join(server)
        server.join(client)
        listener.process.call_soon(server.begin)
        client.begin()
        return client, client_protocol

    def listen(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        process: Process | None,
    ) -> Listener:
        """Accept connections for a process."""
        assert process is not None, "who listens?"
        if (host, port) in self._listeners:
            raise OSError(98, f"{host}:{port} is in use")
        listener = self._listeners[host, port] = Listener(self, (host, port), process, factory)
        return listener

    def close(self, address: tuple[str, int]) -> None:
        """Stop listening at an address."""
        self._listeners.pop(address, None)

    async def _transmit(self, source: str, target: str) -> None:
        await asyncio.sleep(self.draw_delay_s(source, target))
        if not self.is_open(source, target):
            await self.loop.create_future()  # until the caller times out

    # Used by pipes.

    def is_open(self, source: str, target: str) -> bool:
        """Return whether packets currently get through."""
        off = self._off_since_s
        return source not in off and target not in off and (source, target) not in self._cut_since_s

    def draw_delay_s(self, source: str, target: str) -> float:
        """Return a random packet latency."""
        return self.rng.expovariate(1 / DELAY_S) * self._slowness.get((source, target), 1.0)

    def add(self, pipe: _Pipe) -> None:
        """Register a pipe."""
        self._pipes[pipe] = None

    def remove(self, pipe: _Pipe) -> None:
        """Unregister a pipe."""
        self._pipes.pop(pipe, None)


class Listener:
    """The result of `create_server`."""

    def __init__(
        self,
        tcp: Tcp,
        address: tuple[str, int],
        process: Process,
        factory: Callable[[], asyncio.BaseProtocol],
    ) -> None:
        self.process = process
        self.factory = factory
        self._tcp = tcp
        self._address = address

    def close(self) -> None:
        """Stop accepting connections."""
        if not self.process.has_exited:
            self._tcp.close(self._address)


class _Pipe:
    """One direction of a connection: an ordered queue of in-flight data."""

    def __init__(self, tcp: Tcp, sender: SimTransport, receiver: SimTransport) -> None:
        self.source = sender.process.host
        self.target = receiver.process.host
        self.receiver = receiver
        self.bytes = 0
        self._tcp = tcp
        self._sender = sender
        self._queue: deque[tuple[float, Any]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        tcp.add(self)

    def put(self, item: Any) -> None:
        """Send bytes, an EOF or a reset."""
        if isinstance(item, bytes):
            self.bytes += len(item)
        due_s = self._tcp.loop.now_s() + self._tcp.draw_delay_s(self.source, self.target)
        if self._queue:
            due_s = max(due_s, self._queue[-1][0])
        self._queue.append((due_s, item))
        if self._timer is None:
            self._arm(due_s)

    def drop(self) -> None:
        """Drop the in-flight data."""
        self._queue.clear()
        self.bytes = 0

    def pump_after(self, delay_s: float) -> None:
        """Resume delivery after a delay."""
        self._arm(self._tcp.loop.now_s() + delay_s)

    def pump(self) -> None:
        """Deliver the data that is due, if the link is open."""
        self._timer = None
        if not self._queue or not self._tcp.is_open(self.source, self.target):
            return
        if self.receiver.is_dead:  # the host has lost this connection's state
            self.drop()
            if not self._sender.is_dead:
                self.receiver.outgoing.put(_RESET)
            return
        if self.receiver.is_paused:
            return
        now_s = self._tcp.loop.now_s()
        received = bytearray()
        while self._queue and self._queue[0][0] <= now_s and isinstance(self._queue[0][1], bytes):
            received += self._queue.popleft()[1]
        if received:
            self._deliver(bytes(received))
        elif self._queue[0][0] <= now_s:
            self.receiver.deliver_end(self._queue.popleft()[1])
        if self._queue:
            self._arm(max(self._queue[0][0], now_s))

    def _deliver(self, data: bytes) -> None:
        self.bytes -= len(data)
        cut = self._tcp.rng.randint(1, len(data)) if self._tcp.rng.random() < 0.2 else len(data)
        for chunk in (data[:cut], data[cut:]):
            if chunk:
                self.receiver.take(chunk)
        self._sender.drained(self.bytes)

    def _arm(self, when_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._tcp.loop.call_true_at(when_s, self.pump)


class SimTransport(asyncio.Transport):
    """One end of a connection."""

    def __init__(self, tcp: Tcp, process: Process, protocol: asyncio.BaseProtocol) -> None:
        self._names: dict[str, Any] = {"sockname": (process.host, 0)}
        super().__init__(self._names)
        self.process = process
        self.is_dead = False
        self.is_paused = False
        self.outgoing: _Pipe
        self._tcp = tcp
        self._protocol: Any = protocol
        self._is_closing = False
        self._is_lost = False
        self._is_full = False
        self._peer: SimTransport

    def join(self, peer: SimTransport) -> None:
        """Pair this transport with its peer."""
        self._peer = peer
        self._names["peername"] = (peer.process.host, 0)
        self.outgoing = _Pipe(self._tcp, self, peer)

    def begin(self) -> None:
        """Call the protocol's `connection_made`."""
        if not self._is_lost:
            self._protocol.connection_made(self)

    # The asyncio.Transport interface.

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes; ignored after closing."""
        if self._is_closing or self.is_dead or not data:
            return
        self.outgoing.put(bytes(data))
        if not self._is_full and self.outgoing.bytes > HIGH_WATER_BYTES:
            self._is_full = True
            self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.outgoing.put(_EOF)

    def close(self) -> None:
        """Close after the in-flight data has been sent."""
        if not self._is_closing:
            self._is_closing = True
            if not self.is_dead:
                self.outgoing.put(_EOF)
            self._lose(None)

    def abort(self) -> None:
        """Reset the connection, dropping in-flight data."""
        if not self._is_lost:
            self._is_closing = True
            if not self.is_dead:
                self.outgoing.drop()
                self.outgoing.put(_RESET)
            self._lose(None)

    def is_closing(self) -> bool:
        return self._is_closing or self.is_dead

    def get_write_buffer_size(self) -> int:
        """Return the number of in-flight bytes."""
        return self.outgoing.bytes

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignore the limits; HIGH_WATER_BYTES always applies."""

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False
        self._peer.outgoing.pump_after(0.0)

    def is_reading(self) -> bool:
        return not self.is_paused

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol  # type: ignore[no-any-return]

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    # Called by the network.

    def take(self, data: bytes) -> None:
        """Pass received data to the protocol."""
        self.process.call_soon(self._receive, data)

    def deliver_end(self, end: object) -> None:
        """Handle an EOF or a reset from the peer."""
        if end is _RESET:
            self.fail_connection(ConnectionResetError())
        else:
            self.process.call_soon(self._receive_eof)

    def fail_connection(self, error: OSError) -> None:
        """Fail the connection with an error."""
        self._is_closing = True
        self.outgoing.drop()
        self._lose(error)

    def drained(self, remaining: int) -> None:
        """Resume writing once the in-flight data is below the low-water mark."""
        if self._is_full and remaining <= HIGH_WATER_BYTES // 4:
            self._is_full = False
            self.process.call_soon(self._protocol.resume_writing)

    def _receive(self, data: bytes) -> None:
        if not self._is_lost:
            self._protocol.data_received(data)

    def _receive_eof(self) -> None:
        if not self._is_lost and not self._protocol.eof_received():
            self.close()

    def _lose(self, error: OSError | None) -> None:
        if not self._is_lost:
            self._is_lost = True
            self.process.call_soon(self._protocol.connection_lost, error)
            if self._peer._is_lost or self._peer.is_dead:
                for pipe in (self.outgoing, self._peer.outgoing):
                    self._tcp.remove(pipe)


class TcpLoop(ProcessLoop):
    """An event loop with simulated TCP connections."""

    tcp: Tcp

    async def create_server(  # type: ignore[override]
        self, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int, **options: object
    ) -> Listener:
        """Listen as the running process."""
        _assert_no_options(options)
        return self.tcp.listen(factory, host, port, current_process())

    async def create_connection(  # type: ignore[override]
        self, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int, **options: object
    ) -> tuple[SimTransport, asyncio.BaseProtocol]:
        """Connect as the running process."""
        _assert_no_options(options)
        return await self.tcp.connect(factory, host, port, current_process())


def _assert_no_options(options: Mapping[str, object]) -> None:
    unsupported = {name: value for name, value in options.items() if value is not None}
    assert not unsupported, f"not simulated: {unsupported}"
