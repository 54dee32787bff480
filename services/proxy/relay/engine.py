"""The TCP data path: copies both ways for all connections, on one epoll inside the asyncio loop.

Rules of this file:
- Edge-triggered: a socket that is left before EAGAIN must be revisited, through `_unfinished`.
- Nothing is read from a client before a backend has accepted the connection, so a backend that
  refuses or times out is replaced transparently.
- EOF, resets and backpressure pass through in both directions. Unsent bytes for one side
  (`pending`, or bytes in a pipe) stop reading from the other.
- Sockets are closed only at the end of a turn: a descriptor number must not be reused while events
  for its former owner are still in the batch.

Differs: the kernel completes the client's handshake first, so a refusal by every backend reaches
the client as a reset.
"""

import asyncio
import errno
import os
import select
import socket
import struct
from collections import deque
from collections.abc import Iterator
from mmap import mmap

from pybernetes.logs import get_logger

from ..core.balancer import Load
from ..core.outliers import Outliers
from .pipes import PIPE_BYTES, Pipes
from .sides import Chooser, ChooserOf, Listener, Side
from .sockets import HOST, Network, keep_alive

CONNECT_TIMEOUT_S = 1.0
"""The connect timeout if another healthy backend is available."""

CONNECT_TIMEOUT_MAX_S = 10.0
"""The connect timeout otherwise: SYNs are resent after 1, 3 and 7 s, and a backlog can drain."""

TRIES_MAX = 5
"""Maximum number of backends tried per connection."""

BUFFER_BYTES = 256 << 10
"""The buffer that all connections share; also the most that is held for one stalled reader."""

BULK_BYTES = 64 << 10
"""A read of this size switches to splice(2); a splice of under a quarter of it switches back."""

ROUNDS_MAX = 8
"""Maximum reads from one socket per event loop iteration, for fairness."""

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

MORE = int(socket.MSG_MORE)
"""Send flag for the last bytes of a stream, so that they share a packet with the FIN."""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_SPLICE_FLAGS = os.SPLICE_F_NONBLOCK | os.SPLICE_F_MOVE
_EXHAUSTED = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_LOCAL_ERRORS = _EXHAUSTED | {errno.EADDRNOTAVAIL, errno.EADDRINUSE, errno.EAGAIN}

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
        self._sides: dict[int, Side] = {}
        self._connecting: deque[tuple[float, Side]] = deque()
        self._connect_timer: asyncio.TimerHandle | None = None
        self._unfinished: dict[Side, None] = {}
        self._next_turn: asyncio.Handle | None = None
        self._to_close: list[socket.socket] = []
        self._pipes = Pipes()
        self._view = memoryview(mmap(-1, BUFFER_BYTES))  # pages are allocated on first use
        self._idle = asyncio.Event()
        self._idle.set()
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
        """As `open`, with a chooser for each connection."""
        self._listeners[sock.fileno()] = Listener(sock, chooser_of)
        self._epoll.register(sock.fileno(), IN)

    def close(self, sock: socket.socket) -> None:
        """Accept pending connections, then stop listening; established ones stay open."""
        if (listener := self._listeners.get(sock.fileno())) is None:
            return  # a drain has closed it, and the routing table still changes
        self._accept(listener)
        self._close_listener(sock)
        self._close_sockets()

    async def drain(self) -> None:
        """Stop listening everywhere and return once the last connection has ended."""
        for listener in list(self._listeners.values()):
            self.close(listener.sock)
        await self._idle.wait()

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
            if self._unfinished:
                unfinished = self._unfinished
                self._unfinished = {}
                for side in unfinished:
                    self._pump(side, until_empty=True)
            self._close_sockets()
            if self._unfinished:
                self._next_turn = self._loop.call_soon(self._turn)
        except Exception as error:
            self._crashed.set_exception(error)

    def _dispatch(self, fd: int, events: int) -> None:
        side = self._sides.get(fd)
        if side is None:
            listener = self._listeners.get(fd)
            if listener is not None:
                self._accept(listener)
            return
        if not side.up:
            if events & (ERR | HUP):
                self._refused(side, side.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
                return
            if not events & OUT:
                return
            self._connected(side)
        if events & ERR and side.eof:
            self._reset(side)  # otherwise a read reports the error, after the buffered data
            return
        if events & OUT and (side.pending is not None or side.piped):
            self._flush(side)
        if events & (IN | RDHUP | HUP | ERR):
            side.is_ending = events & (RDHUP | ERR) == RDHUP
            self._pump(side, until_empty=bool(events & (RDHUP | HUP | ERR)))

    # -- connection setup

    def _accept(self, listener: Listener) -> None:
        for _ in range(ACCEPTS_MAX):
            try:
                sock, (client_ip, _) = listener.sock.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in _EXHAUSTED:
                    self._pause(listener, error)
                    return
                continue  # the client has already disconnected; see accept(2)
            sock.setblocking(False)
            side = self._sides[sock.fileno()] = Side(sock, sock.fileno())
            side.chooser = listener.chooser_of(sock)
            side.client_ip = client_ip
            self._idle.clear()
            self._connect(side)

    def _pause(self, listener: Listener, error: OSError) -> None:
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
            if backend is None:
                backend = client.timed_out
                client.timed_out = None
        if backend is None:
            self._reset(client)
            return
        client.tried += (backend,)
        try:
            sock = self.network.socket_to(backend.address, client.client_ip, socket.SOCK_STREAM)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Delay the handshake's final ACK until `_connected`, to piggyback it on the client's
            # first bytes.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        except OSError as error:
            log.error("cannot connect", error=str(error), sockets=len(self._sides))
            self._reset(client)
            return
        side = self._sides[sock.fileno()] = Side(sock, sock.fileno())
        side.up = False
        side.backend = backend
        side.started_s = now_s
        side.peer, client.peer = client, side
        self._load.opened(backend)
        code = sock.connect_ex(backend)
        if code not in (0, errno.EINPROGRESS):
            self._refused(side, code)
            return
        self._epoll.register(side.fd, STREAM_EVENTS)
        self._connecting.append((now_s + self._connect_timeout_s, side))
        if self._connect_timer is None:
            self._connect_timer = self._loop.call_later(self._connect_timeout_s, self._expire)

    def _connected(self, side: Side) -> None:
        client = side.peer
        assert client is not None
        assert side.backend is not None
        side.up = True
        self._outliers.record_success(side.backend)
        self._copy(client, side, until_empty=False)
        if side.peer is not None:
            side.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            self._epoll.register(client.fd, STREAM_EVENTS)  # fires at once if data is waiting

    def _refused(self, side: Side, code: int) -> None:
        client = side.peer
        backend = side.backend
        assert client is not None
        assert backend is not None
        self._close_side(side)
        if code not in _LOCAL_ERRORS:
            self._outliers.record_failure(backend, self._loop.time())
        log.debug(
            "backend refused", backend=f"{backend.address}:{backend.port}", error=os.strerror(code)
        )
        self._connect(client)

    def _expire(self) -> None:
        self._connect_timer = None
        try:
            self._time_out_connects()
        except Exception as error:
            self._crashed.set_exception(error)

    def _time_out_connects(self) -> None:
        """Fail over from backends whose connect has timed out."""
        now_s = self._loop.time()
        waiting = self._connecting
        while waiting and (waiting[0][0] <= now_s or waiting[0][1].up or not waiting[0][1].peer):
            _, side = waiting.popleft()
            if side.peer is None:
                continue
            if side.up:
                # enabled lazily: most connections end before keepalive matters
                keep_alive(side.sock)
            elif self._has_alternative(side.peer, now_s):
                side.peer.timed_out = side.backend
                self._refused(side, errno.ETIMEDOUT)
            elif now_s - side.started_s >= CONNECT_TIMEOUT_MAX_S:
                self._refused(side, errno.ETIMEDOUT)
            else:
                waiting.append((now_s + self._connect_timeout_s, side))
        if waiting and self._connect_timer is None:
            self._connect_timer = self._loop.call_later(waiting[0][0] - now_s, self._expire)
        self._close_sockets()

    def _has_alternative(self, client: Side, now_s: float) -> bool:
        """Return whether a waiting client has an untried backend that is not ejected."""
        assert client.chooser is not None
        other = self.network.pick(client.chooser, client.client_ip, now_s, client.tried)
        return other is not None and not self._outliers.is_ejected(other, now_s)

    # -- data transfer

    def _pump(self, src: Side, *, until_empty: bool) -> None:
        """Relay data from `src` to its peer; stop at a short read, unless `until_empty`."""
        dst = src.peer
        if dst is None or not dst.up or src.eof or dst.pending is not None:
            return
        if src.bulk or dst.piped:
            self._splice(src, dst)
        else:
            self._copy(src, dst, until_empty=until_empty)

    def _copy(self, src: Side, dst: Side, *, until_empty: bool) -> None:
        view = self._view
        for _ in range(ROUNDS_MAX):
            try:
                received = src.sock.recv_into(view)
            except BlockingIOError:
                return
            except OSError:
                self._reset(src)
                return
            if not received:
                self._finish(src, dst)
                return
            try:
                sent = dst.sock.send(view[:received], MORE if src.is_ending else 0)
            except BlockingIOError:
                sent = 0
            except OSError:
                self._on_write_error(dst, src)
                return
            if sent < received:
                dst.pending = memoryview(bytes(view[sent:received]))
                return
            if received >= BULK_BYTES:
                src.bulk = True
                self._splice(src, dst)
                return
            if not until_empty:
                return
        self._unfinished[src] = None

    def _splice(self, src: Side, dst: Side) -> None:
        """Relay data with zero-copy splice(2). A pipe is held only while it contains data."""
        pipe = dst.pipe or self._pipes.take()
        if pipe is None:  # no descriptors left
            src.bulk = False
            self._unfinished[src] = None
            return
        piped = dst.piped
        reader, writer = dst.pipe = pipe
        for _ in range(ROUNDS_MAX):
            if not piped:
                try:
                    piped = os.splice(src.fd, writer, PIPE_BYTES, flags=_SPLICE_FLAGS)
                except BlockingIOError:
                    break
                except OSError:
                    self._reset(src)
                    return
                if not piped:
                    self._release(dst)
                    self._finish(src, dst)
                    return
                src.bulk = piped >= BULK_BYTES // 4
            while piped:
                try:
                    piped -= os.splice(reader, dst.fd, piped, flags=_SPLICE_FLAGS)
                except BlockingIOError:
                    dst.piped = piped
                    return
                except OSError:
                    dst.piped = piped
                    self._on_write_error(dst, src)
                    return
            dst.piped = 0
        else:
            self._unfinished[src] = None
        self._release(dst)

    def _flush(self, dst: Side) -> None:
        """Write the unsent bytes, then resume reading."""
        src = dst.peer
        if src is None:
            return
        if dst.pending is not None:
            try:
                sent = dst.sock.send(dst.pending)
            except BlockingIOError:
                return
            except OSError:
                self._on_write_error(dst, src)
                return
            dst.pending = dst.pending[sent:] or None
        self._pump(src, until_empty=True)

    # -- connection teardown

    def _finish(self, src: Side, dst: Side) -> None:
        """Pass on EOF to `dst`, after all of the data from `src` was written."""
        src.eof = dst.shut = True
        if dst.eof and src.shut:
            self._close_side(src)
            self._close_side(dst)
            return
        try:
            dst.sock.shutdown(socket.SHUT_WR)
        except OSError:
            self._reset(dst)

    def _on_write_error(self, side: Side, peer: Side) -> None:
        """After a failed write to `side`, relay its unread data, as a kernel would, then reset."""
        if not side.eof and peer.pending is None and not peer.piped:
            for _ in range(ROUNDS_MAX):
                try:
                    received = side.sock.recv_into(self._view)
                    if not received or peer.sock.send(self._view[:received]) < received:
                        break
                except OSError:
                    break  # no more data, or the peer is closed too
        self._reset(side)

    def _reset(self, side: Side) -> None:
        """Abort both sides: each sees a connection reset."""
        for each in (side, side.peer):
            if each is not None:
                try:
                    each.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                except OSError as error:
                    log.debug("cannot reset", error=str(error))
                self._close_side(each)

    def _close_side(self, side: Side) -> None:
        """Unregister one side; its socket closes at the end of the turn."""
        if self._sides.get(side.fd) is not side:
            return
        del self._sides[side.fd]
        self._to_close.append(side.sock)
        self._release(side)
        side.peer = side.pending = None
        if side.backend is not None:
            self._load.closed(side.backend)

    def _close_sockets(self) -> None:
        if self._to_close:
            for sock in self._to_close:
                sock.close()
            self._to_close.clear()
        if not self._sides:
            self._idle.set()

    def _close_listener(self, sock: socket.socket) -> None:
        del self._listeners[sock.fileno()]
        self._epoll.unregister(sock.fileno())
        sock.close()

    def _stop(self) -> None:
        """Close every descriptor."""
        for listener in list(self._listeners.values()):
            self._close_listener(listener.sock)
        for side in list(self._sides.values()):
            self._reset(side)
        self._close_sockets()
        for timer in (self._connect_timer, self._next_turn):
            if timer is not None:
                timer.cancel()
        self._pipes.close()
        self._epoll.close()

    def _release(self, side: Side) -> None:
        if side.pipe is not None:
            self._pipes.give(side.pipe, is_empty=not side.piped)
            side.pipe = None
            side.piped = 0
