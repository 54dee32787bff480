"""The TCP relay: accepts clients, pairs them with backends, and dispatches socket events.

All sockets are in one epoll, which the asyncio loop watches. The handling of one batch of its
events is a *turn*.

The aim is that neither end notices the relay. A connection passes through four parts:

1. `handshakes` holds the client's SYN.
2. `dialer` connects to a backend. The client is then accepted, and the two sides are paired.
3. `streams` copies the data, and passes EOF, resets and backpressure on.
4. `silences` passes it on when an end stops answering.

The first and the last need the network's `Wire`.

Differs: without it, the kernel completes the client's handshake first, so a refusal by the
backend reaches the client as a reset. The kernel also answers keepalive probes.
"""

import asyncio
import select
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.logs import get_logger

from ..core.balancer import Balancer
from ..core.failures import Failure
from ..core.load import Load
from ..core.table import Backend
from . import syn_filters
from .cuts import Judge, set_cut
from .deadlines import Deadlines
from .dialer import CHECK_S, Dialer
from .handshakes import Handshakes
from .sides import BalancerOf, Dial, Listener, Side
from .silences import Silences
from .sockets import HOST, Network, Place, has_been_connected, keep_alive
from .streams import Streams
from .wire import close_silently_later

EVENTS_MAX = 128
ACCEPTS_MAX = 64
ACCEPT_PAUSE_S = 0.1
"""How long a listener pauses when out of descriptors or memory; clients wait in the backlog."""

IN = select.EPOLLIN
OUT = select.EPOLLOUT
RDHUP = select.EPOLLRDHUP
ERR = select.EPOLLERR
HUP = select.EPOLLHUP
STREAM_EVENTS = IN | OUT | RDHUP | select.EPOLLET
READ_EVENTS = IN | RDHUP | HUP | ERR

log = get_logger("engine")


class Engine:
    """The TCP relay. `run` is its task; `open` and `close` add and remove listening sockets."""

    def __init__(self, *, check_s: float = CHECK_S, network: Network = HOST) -> None:
        self.network = network
        self.load = Load()
        """The open connections of each backend, to which UDP and the gateway add theirs."""
        self.failed_backends: set[Backend] = set()
        """The backends that have failed their last client. They are shown, but not avoided."""
        self.report_failure: Callable[[Failure], None] = lambda failure: None
        """A hook that is called for each connection that fails."""
        self._loop = asyncio.get_running_loop()
        self._epoll = select.epoll()
        self._listeners: dict[int, Listener] = {}
        self._streams = Streams(self.load)
        self._sides = self._streams.sides
        self._dialer = Dialer(self, self._streams, check_s)
        # Most connections are over before their first check, and need no watching.
        self._new_connections = Deadlines(check_s, self._watch_ends, self.call_later)
        self._handshakes: Handshakes | None = None
        self.silences: Silences | None = None
        if network.wire is not None:
            self._handshakes = Handshakes(network, self._dialer)
            self.silences = Silences(network.wire, self._streams, self.call_later)
            self._epoll.register(network.wire.fileno(), IN)
        self._next_turn: asyncio.Handle | None = None
        self._crashed: asyncio.Future[None] = self._loop.create_future()

    @property
    def connections(self) -> int:
        """The number of open client and backend sockets."""
        return len(self._sides)

    def sides(self) -> list[Side]:
        """Return the open client and backend sockets."""
        return list(self._sides.values())

    def balancers(self) -> Iterator[Balancer]:
        """Yield the balancer of each open connection."""
        return (side.balancer for side in self._sides.values() if side.balancer is not None)

    async def run(self) -> None:
        """Serve until cancelled; every connection is reset then."""
        self._loop.add_reader(self._epoll.fileno(), self.turn)
        try:
            await self._crashed
        finally:
            self._loop.remove_reader(self._epoll.fileno())
            self._stop()

    # -- listeners

    def listen(self, place: Place) -> socket.socket:
        """Return a listening socket for `open`, which needs the same place. Raises OSError."""
        handshakes = self._handshakes
        holds_syns = handshakes is not None and not handshakes.are_listeners_shared
        if holds_syns and self.network.is_wire_at(place):
            return self.network.listen(place, prepare=syn_filters.drop_new_syns)
        return self.network.listen(place)

    def open(self, sock: socket.socket, balancer: Balancer, place: Place | None = None) -> None:
        """Take ownership of a non-blocking listening socket and accept its connections."""
        self.open_transparent(sock, lambda _: balancer, place)

    def open_transparent(
        self, sock: socket.socket, balancer_of: BalancerOf, place: Place | None = None
    ) -> None:
        """Like `open`, but call `balancer_of` for each connection."""
        listener = Listener(sock, balancer_of)
        listener.fixed_client_ip = "" if place is None else place.fixed_client_ip
        self._listeners[sock.fileno()] = listener
        self._epoll.register(sock.fileno(), IN)
        if self._handshakes is not None and place is not None and self.network.is_wire_at(place):
            listener.address = (place.address, place.port)
            self._handshakes.add(listener)

    def close(self, sock: socket.socket) -> None:
        """Accept pending connections, then stop listening; established ones stay open."""
        if (listener := self._listeners.get(sock.fileno())) is None:
            return  # `drain` has closed it already
        self._accept(listener)
        if self._handshakes is not None and listener.address is not None:
            self._handshakes.remove(listener)
        self._close_listener(sock)
        self._streams.close_sockets()

    def share_listeners(self, are_shared: bool) -> None:
        """Say whether another proxy accepts from the same listening sockets, as in a handover."""
        if self._handshakes is not None:
            self._handshakes.share_listeners(are_shared)
            self._streams.close_sockets()

    async def drain(self) -> None:
        """Stop listening everywhere and return once the last connection has ended."""
        for listener in list(self._listeners.values()):
            self.close(listener.sock)
        await self._streams.wait_until_idle()

    # -- node faults

    def holds_syns_of(self, sock: socket.socket) -> bool:
        """Return whether a socket is one of the relay's listeners, and the wire sees its SYNs."""
        listener = self._listeners.get(sock.fileno())
        return listener is not None and listener.address is not None

    def forget_connections(self, node_ips: Collection[str]) -> None:
        """End the connections through the ports of some nodes, as their reboot would.

        Neither end is told. Each gets a reset when it next sends a packet, or at once if the wire
        does not reach it.
        """
        for client in self.sides():
            backend_side = client.peer
            if client.balancer is None or backend_side is None:
                continue
            if client.balancer.route.front.address not in node_ips:
                continue
            for side in (client, backend_side):
                if side.is_on_wire:
                    with suppress(OSError):  # it has ended already
                        close_silently_later(side.sock)
            self._streams.reset(client)
        self._streams.close_sockets()

    def review_cuts(self, judge: Judge | None) -> None:
        """Cut the open connections that `judge` calls cut, and heal the others."""
        for side in self.sides():
            if side.backend is not None:  # a client's side follows its backend's
                self._review_cut(side, side.backend, judge)

    def _review_cut(self, backend_side: Side, backend: Backend, judge: Judge | None) -> None:
        is_cut = False
        if judge is not None:
            origin = backend_side.dial or backend_side.peer
            assert origin is not None
            assert origin.balancer is not None
            front = origin.balancer.route.front
            is_cut = judge.is_path_cut(origin.client_ip, front, backend)
            if not is_cut:
                judge.let_through(backend_side.sock, origin.client_ip, front, backend)
        if is_cut != backend_side.is_cut:
            self._set_cut(backend_side, is_cut)

    def _set_cut(self, backend_side: Side, is_cut: bool) -> None:
        """Cut or heal an attempt to connect, or both sides of an open connection."""
        if backend_side.dial is not None:
            backend_side.dial.started_s = self._loop.time()  # its timeout does not count a fault
            backend_side.dial.was_cut = True
            set_cut(backend_side, is_cut)
            return
        assert backend_side.peer is not None
        sides = (backend_side, backend_side.peer)
        if self.silences is not None and is_cut:
            for side in sides:
                self.silences.before_cut(side)
        for side in sides:
            set_cut(side, is_cut)
        if self.silences is not None and not is_cut:
            for side in sides:
                self.silences.after_cut(side)

    # -- event dispatch

    def call_later(self, delay_s: float, work: Callable[[], None]) -> asyncio.TimerHandle:
        """Schedule work as a turn of its own. It is skipped once the engine has stopped."""
        return self._loop.call_later(delay_s, self._run_turn, work)

    def watch_events(self, side: Side) -> None:
        """Start to dispatch the events of a socket. Data that is waiting causes one at once."""
        self._epoll.register(side.fd, STREAM_EVENTS)

    def turn(self) -> None:
        """Handle the events that are waiting."""
        self._run_turn(self._handle_events)

    def _run_turn(self, work: Callable[[], None]) -> None:
        """Do work that may close sides. An exception here fails the task, and so the process."""
        if self._crashed.done() or self._epoll.closed:
            return
        try:
            work()
            self._streams.close_sockets()
        except Exception as error:
            self._crashed.set_exception(error)

    def _handle_events(self) -> None:
        if self._next_turn is not None:
            self._next_turn.cancel()
            self._next_turn = None
        for fd, events in self._epoll.poll(0, EVENTS_MAX):
            self._dispatch(fd, events)
        has_unfinished = self._streams.pump_unfinished()
        if has_unfinished:
            self._next_turn = self._loop.call_soon(self.turn)
        if self._streams.has_awaited:
            assert self.silences is not None
            self.silences.check_soon()

    def _dispatch(self, fd: int, events: int) -> None:
        """Handle the events of one socket: a side, a listener, or the wire."""
        side = self._sides.get(fd)
        if side is None:
            if (listener := self._listeners.get(fd)) is not None:
                self._accept(listener)
            elif self._handshakes is not None and fd == self._handshakes.fd:
                self._handshakes.read_syns()
            return
        if side.dial is not None:
            self._on_dial_events(side.dial, side, events)
            if side.peer is None:
                return
        if side.doubt is not None and events & READ_EVENTS:
            assert self.silences is not None
            self.silences.on_event(side, is_error=bool(events & ERR))
        # Before EOF, the read below reports an error, after the buffered data. After EOF, nothing
        # reads the socket any more.
        if events & ERR and side.is_at_eof:
            self._streams.reset(side)
            return
        if events & OUT and (side.pending is not None or side.piped_bytes):
            self._streams.flush(side)
        if events & READ_EVENTS:
            side.has_received_fin = (events & (RDHUP | ERR)) == RDHUP  # a FIN, and no error
            self._streams.pump(side, until_empty=bool(events & (RDHUP | HUP | ERR)))

    # -- connection setup

    def _accept(self, listener: Listener) -> None:
        handshakes = self._handshakes
        if handshakes is not None and handshakes.holds(listener):
            # A retransmitted SYN would start a second dial if it were read after the accept.
            handshakes.read_syns()
        for _ in range(ACCEPTS_MAX):
            try:
                sock, address = listener.sock.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in EXHAUSTION_ERRNOS:
                    self._pause_accepting(listener, error)
                    return
                continue  # the client has already disconnected; see accept(2)
            sock.setblocking(False)
            client = Side(sock, sock.fileno(), listener.address is not None)
            self._streams.add(client)
            dial = None if handshakes is None else handshakes.take(listener, address)
            if dial is not None:
                dial.client = client
                if dial.is_connected:
                    self._pair(dial)
            elif (balancer := listener.balancer_of(sock)) is not None:
                client_ip = listener.fixed_client_ip or address[0]
                self._dialer.connect(Dial(listener, balancer, balancer.route, client_ip, client))
            else:
                self._streams.reset(client)

    def _pause_accepting(self, listener: Listener, error: OSError) -> None:
        log.error("cannot accept", error=str(error), sockets=len(self._sides))
        fd = listener.sock.fileno()
        self._epoll.modify(fd, 0)

        def resume() -> None:
            if self._listeners.get(fd) is listener:
                self._epoll.modify(fd, IN)

        self._loop.call_later(ACCEPT_PAUSE_S, resume)

    def _on_dial_events(self, dial: Dial, backend_side: Side, events: int) -> None:
        """Handle the events of a backend's side that is not paired yet."""
        if not dial.is_connected:
            # A backend that has accepted and then reset is no failed dial: its reset is relayed.
            if events & (ERR | HUP) and not has_been_connected(backend_side.sock):
                error_number = backend_side.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                self._dialer.on_connect_failed(dial, error_number)
                return
            if not events & OUT:
                return
            self._dialer.on_connected(dial)
            if self._handshakes is not None:
                self._handshakes.on_connected(dial)
        if dial.client is not None:
            self._pair(dial)
        elif events & READ_EVENTS:
            dial.has_early_events = True

    def _pair(self, dial: Dial) -> None:
        """Start relaying, now that both the client and the backend are connected."""
        client = dial.client
        backend_side = dial.backend_side
        assert client is not None
        assert backend_side is not None
        assert dial.is_connected
        assert client.peer is None, "the client has a backend already"
        backend_side.dial = None
        backend_side.peer = client
        client.peer = backend_side
        client.balancer = dial.balancer
        client.client_ip = dial.client_ip
        if backend_side.is_cut:
            set_cut(client, True)
        self._streams.copy(client, backend_side, until_empty=False)
        if backend_side.peer is None:  # the copy has ended the connection
            return
        backend_side.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        self.watch_events(client)
        self._new_connections.add(backend_side)
        if dial.has_early_events:
            self._epoll.modify(backend_side.fd, STREAM_EVENTS)  # reports them again

    def on_dial_failed(self, dial: Dial, error_number: int) -> None:
        """Pass the error of a dial on to the client."""
        if dial.client is not None:
            self._streams.reset(dial.client)
        if self._handshakes is not None:
            self._handshakes.on_failed(dial, error_number)

    def _watch_ends(self, backend_side: Side) -> None:
        """Start to look for dead ends of a connection, if it is still open."""
        if backend_side.peer is None:
            return
        for side in (backend_side, backend_side.peer):
            if side.is_on_wire:
                assert self.silences is not None
                self.silences.watch(side)
            elif not side.is_cut:
                keep_alive(side.sock)

    # -- shutdown

    def _close_listener(self, sock: socket.socket) -> None:
        del self._listeners[sock.fileno()]
        self._epoll.unregister(sock.fileno())
        sock.close()

    def _stop(self) -> None:
        """Close every descriptor."""
        for listener in list(self._listeners.values()):
            self._close_listener(listener.sock)
        self._streams.close()
        if self._next_turn is not None:
            self._next_turn.cancel()
        self._epoll.close()
