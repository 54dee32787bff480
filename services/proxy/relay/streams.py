"""Copies data both ways between the two sides of each relayed TCP connection.

EOF, resets and backpressure pass through in both directions. Events are edge-triggered: if reading
stops after READS_MAX reads, the data that is left causes no further event. Such a side is
*unfinished*, and the engine comes back to it.

These invariants are asserted, since a relay that breaks one corrupts a stream silently:

- Bytes and EOF keep their order. A side's unsent bytes are either `pending` or in its pipe, and
  nothing more is read from its peer until they are written.
- Two sides are each other's peers, and close together.
- A descriptor belongs to one side. Sockets are therefore closed only at the end of a turn: a number
  must not be reused while events for its former owner are still in the batch.
"""

import asyncio
import os
import socket
import struct
from collections.abc import Mapping
from enum import Enum
from mmap import mmap

from pybernetes.logs import get_logger

from ..core.load import Load
from .pipes import PIPE_BYTES, Pipes
from .sides import Side

BUFFER_BYTES = 256 << 10
"""The buffer that all connections share; also the most that is held for one stalled reader."""

BULK_BYTES = 64 << 10
"""A read of this size switches to splice(2); a splice of under a quarter of it switches back."""

READS_MAX = 8
"""Maximum reads from one socket per event loop iteration, for fairness."""

MORE = int(socket.MSG_MORE)
"""Send flag for the last bytes of a stream, so that they share a packet with the FIN."""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER is on, with a timeout of 0
_SPLICE_FLAGS = os.SPLICE_F_NONBLOCK | os.SPLICE_F_MOVE

log = get_logger("engine")


class DataAge(Enum):
    """How long ago a side was sent the data that it has not responded to."""

    NEW = "since the last check"
    OLD = "before the last check"


_NEW = DataAge.NEW  # looking up an enum's member would slow down every copy


class Streams:
    """The open sides of all connections. Data flows from a side `src` to its peer `dst`."""

    def __init__(self, load: Load) -> None:
        self._sides: dict[int, Side] = {}
        self.sides: Mapping[int, Side] = self._sides
        """The open sides, by file descriptor."""
        self._unfinished: dict[Side, None] = {}  # an ordered set
        self._awaited: dict[Side, DataAge] = {}
        """The sides that were sent data and have sent none since, for `Silences` to check."""
        self._pipes = Pipes()
        self._idle = asyncio.Event()  # set while there are no sides
        self._idle.set()
        self._load = load
        self._to_close: list[socket.socket] = []
        self._buffer = memoryview(mmap(-1, BUFFER_BYTES))  # pages are allocated on first use

    def add(self, side: Side) -> None:
        """Register a side."""
        assert side.fd not in self._sides, f"descriptor {side.fd} belongs to another side"
        self._sides[side.fd] = side
        self._idle.clear()

    async def wait_until_idle(self) -> None:
        """Return once no side is open."""
        await self._idle.wait()

    def close(self) -> None:
        """Reset every connection, and close every descriptor."""
        for side in list(self._sides.values()):
            self.reset(side)
        self.close_sockets()
        self._pipes.close()

    # -- sides that owe a response

    @property
    def has_awaited(self) -> bool:
        """Whether a side was sent data, and has sent none since."""
        return bool(self._awaited)

    def take_awaited(self) -> dict[Side, DataAge]:
        """Return and forget those sides. Some may have closed."""
        awaited = self._awaited
        self._awaited = {}
        return awaited

    def keep_awaiting(self, side: Side) -> None:
        """Put a side from `take_awaited` back, for the next check."""
        self._awaited[side] = DataAge.OLD

    # -- data transfer

    def pump(self, src: Side, *, until_empty: bool) -> None:
        """Relay data from `src` to its peer, unless the peer cannot take any now.

        Copying stops after a read of less than BULK_BYTES, unless `until_empty` is set.
        """
        dst = src.peer
        if dst is None or src.is_at_eof or dst.pending is not None:
            return
        assert dst.peer is src, "the peer has closed alone, or has another peer"
        if src.is_bulk or dst.piped_bytes:
            self._splice(src, dst)
        else:
            self.copy(src, dst, until_empty=until_empty)

    def pump_unfinished(self) -> bool:
        """Relay more data from the unfinished sides; return whether any is still unfinished."""
        if self._unfinished:
            unfinished = self._unfinished
            self._unfinished = {}
            for side in unfinished:
                self.pump(side, until_empty=True)
        return bool(self._unfinished)

    def copy(self, src: Side, dst: Side, *, until_empty: bool) -> None:
        """Relay data through the shared buffer. What `dst` does not take becomes its `pending`."""
        assert dst.pending is None, "new bytes would overtake pending ones"
        assert not dst.piped_bytes, "new bytes would overtake those in the pipe"
        buffer = self._buffer
        for _ in range(READS_MAX):
            try:
                received = src.sock.recv_into(buffer)
            except BlockingIOError:
                return
            except OSError:
                self.reset(src)
                return
            if not received:
                self._relay_eof(src, dst)
                return
            try:
                sent = dst.sock.send(buffer[:received], MORE if src.has_received_fin else 0)
            except BlockingIOError:
                sent = 0
            except OSError:
                self._on_write_error(dst, src)
                return
            self._awaited.pop(src, None)
            if dst.is_on_wire:
                self._awaited[dst] = _NEW
            if sent < received:
                dst.pending = memoryview(bytes(buffer[sent:received]))
                return
            if received >= BULK_BYTES:
                src.is_bulk = True
                self._splice(src, dst)
                return
            if not until_empty:
                return
        self._unfinished[src] = None

    def _splice(self, src: Side, dst: Side) -> None:
        """Relay data with zero-copy splice(2). A pipe is held only while it contains data."""
        pipe = dst.pipe or self._pipes.take()
        if pipe is None:  # no descriptors are left, so retry later by copying
            src.is_bulk = False
            self._unfinished[src] = None
            return
        piped_bytes = dst.piped_bytes
        dst.pipe = pipe
        read_fd, write_fd = pipe
        for _ in range(READS_MAX):
            if not piped_bytes:
                try:
                    piped_bytes = os.splice(src.fd, write_fd, PIPE_BYTES, flags=_SPLICE_FLAGS)
                except BlockingIOError:
                    break
                except OSError:
                    self.reset(src)
                    return
                if not piped_bytes:
                    self._release_pipe(dst)
                    self._relay_eof(src, dst)
                    return
                src.is_bulk = piped_bytes >= BULK_BYTES // 4
            while piped_bytes:
                try:
                    piped_bytes -= os.splice(read_fd, dst.fd, piped_bytes, flags=_SPLICE_FLAGS)
                except BlockingIOError:
                    dst.piped_bytes = piped_bytes
                    return
                except OSError:
                    dst.piped_bytes = piped_bytes
                    self._on_write_error(dst, src)
                    return
            dst.piped_bytes = 0
        else:  # READS_MAX is reached, and `src` may have more data
            self._unfinished[src] = None
        self._release_pipe(dst)

    def flush(self, dst: Side) -> None:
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
        self.pump(src, until_empty=True)

    # -- connection teardown

    def _relay_eof(self, src: Side, dst: Side) -> None:
        """Pass on EOF to `dst`, after all of the data from `src` was written."""
        assert dst.pending is None, "EOF would overtake pending bytes"
        assert not dst.piped_bytes, "EOF would overtake the bytes in the pipe"
        src.is_at_eof = True
        dst.is_shut_down = True
        if dst.is_at_eof and src.is_shut_down:  # the other direction has ended too
            self.close_connection(src)
            return
        try:
            dst.sock.shutdown(socket.SHUT_WR)
        except OSError:
            self.reset(dst)

    def _on_write_error(self, side: Side, peer: Side) -> None:
        """Reset a connection after a failed write to `side`.

        First, what `side` has already sent is relayed to `peer`, which would have received it over
        a direct connection too.
        """
        if not side.is_at_eof and peer.pending is None and not peer.piped_bytes:
            for _ in range(READS_MAX):
                try:
                    received = side.sock.recv_into(self._buffer)
                    if not received or peer.sock.send(self._buffer[:received]) < received:
                        break
                except OSError:
                    break  # no more data, or the peer is closed too
        self.reset(side)

    def reset(self, side: Side) -> None:
        """Abort both sides: each sees a connection reset."""
        for end in (side, side.peer):
            if end is not None:
                try:
                    end.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                except OSError as error:
                    log.debug("cannot reset", error=str(error))
        self.close_connection(side)

    def close_connection(self, side: Side) -> None:
        """Unregister a side and its peer; their sockets close at the end of the turn."""
        for end in (side, side.peer):
            if end is not None:
                self._close_side(end)

    def _close_side(self, side: Side) -> None:
        if self._sides.get(side.fd) is not side:
            return
        del self._sides[side.fd]
        self._to_close.append(side.sock)
        self._release_pipe(side)
        side.peer = None
        side.pending = None
        if side.backend is not None:
            self._load.closed(side.backend)

    def close_sockets(self) -> None:
        """Close the sockets of the sides that were unregistered in this turn."""
        if self._to_close:
            for sock in self._to_close:
                sock.close()
            self._to_close.clear()
        if not self._sides:
            self._idle.set()

    def _release_pipe(self, side: Side) -> None:
        if side.pipe is not None:
            self._pipes.give(side.pipe, is_empty=not side.piped_bytes)
            side.pipe = None
            side.piped_bytes = 0
