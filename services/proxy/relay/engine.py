"""The TCP relay: accepts clients, connects them to backends, and dispatches socket events.

A relayed connection has two *sides*, the client's socket and the backend's. Once both are
connected, `streams` copies the data. All sockets are in one epoll, which the asyncio loop watches;
the handling of one batch of its events is a *turn*.

`streams.pump(side)` relays what a side has received to the other side, its `peer`. What a side
cannot send yet waits in its `pending` buffer or in a pipe (`piped_bytes`), until `streams.flush`.
Closing or resetting a side removes it from `_sides` and sets its `peer` to None. Its socket stays
open until `streams.close_sockets`, which also sets `streams.idle` when no side is left.

A listener's *chooser* picks the backend for each client. `Load` counts the open connections of each
backend, and `Outliers` ejects backends that fail. Nothing is read from a client before a backend
has accepted the connection, so a backend that refuses or times out is replaced transparently.

Differs from kube-proxy: the kernel completes the client's handshake first, so a refusal by every
backend reaches the client as a reset.
"""

import asyncio
import errno
import os
import select
import socket
from collections import deque
from collections.abc import Iterator

from pybernetes.logs import get_logger

from ..core.balancer import Load
from ..core.outliers import Outliers
from .sides import Chooser, ChooserOf, Listener, Side
from .sockets import HOST, Network, keep_alive
from .streams import Streams

CONNECT_TIMEOUT_S = 1.0
"""The connect timeout if another healthy backend is available."""

CONNECT_TIMEOUT_MAX_S = 10.0
"""The connect timeout otherwise: SYNs are resent after 1, 3 and 7 s, and a backlog can drain."""

TRIES_MAX = 5
"""Maximum number of backends tried per connection."""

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

_EXHAUSTION_ERRNOS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_LOCAL_ERRNOS = _EXHAUSTION_ERRNOS | {errno.EADDRNOTAVAIL, errno.EADDRINUSE, errno.EAGAIN}
"""Connect errors that are this host's fault, and so do not count against the backend."""

log = get_logger("engine")


class Engine:
    """The TCP relay. `run` is its task; `open` and `close` add and remove listening sockets."""

    def __init__(
        self,
        load: Load,
        outliers: Outliers,
        *,
        connect_timeout_s: float = CONNECT_TIMEOUT_S,
        network: Network = HOST,
    ) -> None:
        self.network = network
        self._loop = asyncio.get_running_loop()
        self._load = load
        self._outliers = outliers
        self._connect_timeout_s = connect_timeout_s
        self._epoll = select.epoll()
        self._listeners: dict[int, Listener] = {}
        self._streams = Streams(load)
        self._sides = self._streams.sides
        self._connect_deadlines: deque[tuple[float, Side]] = deque()  # the earliest first
        self._connect_timer: asyncio.TimerHandle | None = None
        self._next_turn: asyncio.Handle | None = None
        self._crashed: asyncio.Future[None] = self._loop.create_future()

    @property
    def connections(self) -> int:
        """The number of open client and backend sockets."""
        return len(self._sides)

    def choosers(self) -> Iterator[Chooser]:
        """Yield the chooser of each open connection."""
        return (side.chooser for side in self._sides.values() if side.chooser is not None)

    async def run(self) -> None:
        """Serve until cancelled; every connection is reset then."""
        self._loop.add_reader(self._epoll.fileno(), self._turn)
        try:
            await self._crashed
        finally:
            self._loop.remove_reader(self._epoll.fileno())
            self._stop()

    def open(self, sock: socket.socket, chooser: Chooser) -> None:
        """Take ownership of a non-blocking listening socket and accept its connections."""
        self.open_transparent(sock, lambda _: chooser)

    def open_transparent(self, sock: socket.socket, chooser_of: ChooserOf) -> None:
        """Like `open`, but call `chooser_of` with each accepted socket to get its chooser."""
        self._listeners[sock.fileno()] = Listener(sock, chooser_of)
        self._epoll.register(sock.fileno(), IN)

    def close(self, sock: socket.socket) -> None:
        """Accept pending connections, then stop listening; established ones stay open."""
        if (listener := self._listeners.get(sock.fileno())) is None:
            return  # `drain` has closed it already
        self._accept(listener)
        self._close_listener(sock)
        self._streams.close_sockets()

    async def drain(self) -> None:
        """Stop listening everywhere and return once the last connection has ended."""
        for listener in list(self._listeners.values()):
            self.close(listener.sock)
        await self._streams.idle.wait()

    # -- event dispatch

    def _turn(self) -> None:
        """Handle all ready events. An exception here fails the task, and so the process."""
        if self._crashed.done() or self._epoll.closed:
            return
        try:
            if self._next_turn is not None:
                self._next_turn.cancel()
                self._next_turn = None
            for fd, events in self._epoll.poll(0, EVENTS_MAX):
                self._dispatch(fd, events)
            # Sides that stopped with data left to read get no new event, as epoll is
            # edge-triggered.
            if self._streams.unfinished:
                unfinished = self._streams.unfinished
                self._streams.unfinished = {}
                for side in unfinished:
                    self._streams.pump(side, until_empty=True)
            self._streams.close_sockets()
            if self._streams.unfinished:
                self._next_turn = self._loop.call_soon(self._turn)
        except Exception as error:
            self._crashed.set_exception(error)

    def _dispatch(self, fd: int, events: int) -> None:
        """Handle the events of one socket: a listener, a connecting backend, or an open side."""
        side = self._sides.get(fd)
        if side is None:
            listener = self._listeners.get(fd)
            if listener is not None:
                self._accept(listener)
            return
        if not side.is_connected:
            if events & (ERR | HUP):
                error_number = side.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                self._on_connect_failed(side, error_number)
                return
            if not events & OUT:
                return
            self._on_connected(side)
        # Before EOF, the read below reports an error, after the buffered data. After EOF, nothing
        # reads the socket any more.
        if events & ERR and side.is_at_eof:
            self._streams.reset(side)
            return
        if events & OUT and (side.pending is not None or side.piped_bytes):
            self._streams.flush(side)
        if events & (IN | RDHUP | HUP | ERR):
            side.is_ending = (events & (RDHUP | ERR)) == RDHUP  # a FIN, and no error
            self._streams.pump(side, until_empty=bool(events & (RDHUP | HUP | ERR)))

    # -- connection setup

    def _accept(self, listener: Listener) -> None:
        for _ in range(ACCEPTS_MAX):
            try:
                sock, (client_ip, _) = listener.sock.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in _EXHAUSTION_ERRNOS:
                    self._pause_accepting(listener, error)
                    return
                continue  # the client has already disconnected; see accept(2)
            sock.setblocking(False)
            client = Side(sock, sock.fileno())
            self._sides[client.fd] = client
            client.chooser = listener.chooser_of(sock)
            client.client_ip = client_ip
            self._streams.idle.clear()
            self._connect(client)

    def _pause_accepting(self, listener: Listener, error: OSError) -> None:
        log.error("cannot accept", error=str(error), sockets=len(self._sides))
        fd = listener.sock.fileno()
        self._epoll.modify(fd, 0)

        def resume() -> None:
            if self._listeners.get(fd) is listener:
                self._epoll.modify(fd, IN)

        self._loop.call_later(ACCEPT_PAUSE_S, resume)

    def _connect(self, client: Side) -> None:
        """Try the next backend, or reset the client if there is none."""
        client.peer = None
        assert client.chooser is not None
        now_s = self._loop.time()
        backend = None
        if len(client.tried) < TRIES_MAX:
            backend = self.network.pick(client.chooser, client.client_ip, now_s, client.tried)
            if backend is None:  # as a last resort, retry a backend that was only slow
                backend = client.timed_out
                client.timed_out = None
        if backend is None:
            self._streams.reset(client)
            return
        client.tried += (backend,)
        try:
            sock = self.network.socket_to(backend.address, client.client_ip, socket.SOCK_STREAM)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Delay the handshake's final ACK until `_on_connected`, to piggyback it on the client's
            # first bytes.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        except OSError as error:
            log.error("cannot connect", error=str(error), sockets=len(self._sides))
            self._streams.reset(client)
            return
        backend_side = Side(sock, sock.fileno())
        self._sides[backend_side.fd] = backend_side
        backend_side.is_connected = False
        backend_side.backend = backend
        backend_side.started_s = now_s
        backend_side.peer = client
        client.peer = backend_side
        self._load.opened(backend)
        error_number = sock.connect_ex(backend)
        if error_number not in (0, errno.EINPROGRESS):
            self._on_connect_failed(backend_side, error_number)
            return
        self._epoll.register(backend_side.fd, STREAM_EVENTS)
        self._connect_deadlines.append((now_s + self._connect_timeout_s, backend_side))
        if self._connect_timer is None:
            self._connect_timer = self._loop.call_later(
                self._connect_timeout_s, self._on_connect_timer
            )

    def _on_connected(self, backend_side: Side) -> None:
        """Start relaying, now that the backend has accepted the connection."""
        client = backend_side.peer
        assert client is not None
        assert backend_side.backend is not None
        backend_side.is_connected = True
        self._outliers.record_success(backend_side.backend)
        self._streams.copy(client, backend_side, until_empty=False)
        if backend_side.peer is not None:  # the copy has not ended the connection
            backend_side.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            self._epoll.register(client.fd, STREAM_EVENTS)  # fires at once if data is waiting

    def _on_connect_failed(self, backend_side: Side, error_number: int) -> None:
        """Give up on a backend, and try the next."""
        client = backend_side.peer
        backend = backend_side.backend
        assert client is not None
        assert backend is not None
        self._streams.close_side(backend_side)
        if error_number not in _LOCAL_ERRNOS:
            self._outliers.record_failure(backend, self._loop.time())
        log.debug(
            "backend refused",
            backend=f"{backend.address}:{backend.port}",
            error=os.strerror(error_number),
        )
        self._connect(client)

    def _on_connect_timer(self) -> None:
        self._connect_timer = None
        try:
            self._time_out_connects()
        except Exception as error:
            self._crashed.set_exception(error)

    def _time_out_connects(self) -> None:
        """Fail over from backends whose connect has timed out."""
        now_s = self._loop.time()
        deadlines = self._connect_deadlines
        while deadlines:
            deadline_s, backend_side = deadlines[0]
            is_still_connecting = backend_side.peer is not None and not backend_side.is_connected
            if is_still_connecting and now_s < deadline_s:
                break
            deadlines.popleft()
            if backend_side.peer is None:  # the connection has ended
                continue
            if backend_side.is_connected:
                # Keepalive is enabled only here, since most connections end before it matters.
                keep_alive(backend_side.sock)
            elif self._has_alternative(backend_side.peer, now_s):
                backend_side.peer.timed_out = backend_side.backend
                self._on_connect_failed(backend_side, errno.ETIMEDOUT)
            elif now_s - backend_side.started_s >= CONNECT_TIMEOUT_MAX_S:
                self._on_connect_failed(backend_side, errno.ETIMEDOUT)
            else:
                deadlines.append((now_s + self._connect_timeout_s, backend_side))
        if deadlines and self._connect_timer is None:
            next_deadline_s, _ = deadlines[0]
            self._connect_timer = self._loop.call_later(
                next_deadline_s - now_s, self._on_connect_timer
            )
        self._streams.close_sockets()

    def _has_alternative(self, client: Side, now_s: float) -> bool:
        """Return whether a waiting client has an untried backend that is not ejected."""
        assert client.chooser is not None
        other = self.network.pick(client.chooser, client.client_ip, now_s, client.tried)
        return other is not None and not self._outliers.is_ejected(other, now_s)

    # -- shutdown

    def _close_listener(self, sock: socket.socket) -> None:
        del self._listeners[sock.fileno()]
        self._epoll.unregister(sock.fileno())
        sock.close()

    def _stop(self) -> None:
        """Close every descriptor."""
        for listener in list(self._listeners.values()):
            self._close_listener(listener.sock)
        for side in list(self._sides.values()):
            self._streams.reset(side)
        self._streams.close_sockets()
        for timer in (self._connect_timer, self._next_turn):
            if timer is not None:
                timer.cancel()
        self._streams.pipes.close()
        self._epoll.close()
