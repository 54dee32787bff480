"""Connects to a backend for each client of the TCP relay.

A `Dial` makes one attempt, at one backend, as with kube-proxy. The backend accepts, the connect
fails, or the backend stays silent. The client gets the same outcome, and a failure is reported.
"""

import asyncio
import errno
import socket
from collections.abc import Callable
from typing import Final, Protocol

from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.logs import get_logger

from ..core.failures import Failure
from ..core.load import Load
from ..core.table import Backend
from .cuts import set_cut
from .deadlines import Deadlines
from .sides import Dial, Side
from .sockets import Network
from .streams import Streams

CHECK_S: Final = 1.0
"""The interval in which an attempt is checked against the limits below."""
REPORT_SILENCE_S: Final = 1.5
"""An attempt that lasts longer is reported. Its SYN has been resent by then, after 1 s."""
CONNECT_TIMEOUT_S: Final = 10.0
"""The connect timeout of a client that is accepted already, and so has no timeout of its own.

SYNs are resent after 1, 3 and 7 s, and a backlog can drain meanwhile.
"""
HANDSHAKE_TIMEOUT_S: Final = 5.0
"""How long a backend's connection waits for its client to complete the handshake."""

SYNS_MAX: Final = 7
"""How often a Linux client sends its SYN before it gives up."""

NO_BACKEND: Final = errno.ENOENT
"""The error of a dial whose client may reach no backend."""
_LOCAL_ERRNOS: Final = EXHAUSTION_ERRNOS | {errno.EADDRNOTAVAIL, errno.EADDRINUSE, errno.EAGAIN}
"""Connect errors that are this host's fault, and so do not count against the backend."""

log = get_logger("dialer")


class Owner(Protocol):
    """What the dialer needs from the engine."""

    network: Network
    load: Load
    failed_backends: set[Backend]
    report_failure: Callable[[Failure], None]

    def watch_events(self, side: Side) -> None:
        """Start to dispatch the events of a socket."""

    def on_dial_failed(self, dial: Dial, error_number: int) -> None:
        """Pass the error of a dial on to the client."""

    def call_later(self, delay_s: float, work: Callable[[], None]) -> asyncio.TimerHandle:
        """Schedule work that may close sides."""


class Dialer:
    """Runs the attempts of all dials."""

    def __init__(self, owner: Owner, streams: Streams, check_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._owner = owner
        self._streams = streams
        self._deadlines = Deadlines(check_s, self._on_deadline, owner.call_later)

    def connect(self, dial: Dial) -> None:
        """Begin a dial's attempt."""
        assert dial.backend_side is None, "the attempt runs already"
        network = self._owner.network
        now_s = self._loop.time()
        backend = self._pick(dial, now_s)
        if backend is None:
            self._owner.on_dial_failed(dial, NO_BACKEND)
            return
        try:
            source_ip = network.source_ip(dial.route, dial.client_ip)
            sock = network.socket_to(backend.address, source_ip, socket.SOCK_STREAM)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Delay the handshake's final ACK until the sides are paired, to piggyback it on the
            # client's first bytes.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        except OSError as error:
            log.error("cannot connect", error=str(error), sockets=len(self._streams.sides))
            self._owner.on_dial_failed(dial, error.errno or errno.EIO)
            return
        side = Side(sock, sock.fileno(), network.is_on_wire(backend.address))
        side.backend = backend
        side.dial = dial
        if (judge := network.judge) is not None:
            if judge.is_path_cut(dial.client_ip, dial.route.front, backend):
                set_cut(side, True)  # so the backend is silent
                dial.was_cut = True
            else:
                judge.let_through(sock, dial.client_ip, dial.route.front, backend)
        dial.backend_side = side
        dial.started_s = now_s
        dial.served_count = dial.balancer.served_count
        self._streams.add(side)
        self._owner.load.opened(backend)
        error_number = sock.connect_ex(backend)
        if error_number not in (0, errno.EINPROGRESS):
            self.on_connect_failed(dial, error_number)
            return
        self._owner.watch_events(side)
        self._deadlines.add(side)

    def _pick(self, dial: Dial, now_s: float) -> Backend | None:
        """Return a dial's backend; None if the client's SYN would be dropped or refused.

        If a NetworkPolicy denies the chosen backend, the client resends its SYN, which gets another
        choice. A client that is accepted already resends nothing, so it gets all choices at once.
        """
        for _ in range(1 if dial.client is None else SYNS_MAX):
            if backend := self._owner.network.pick(dial.balancer, dial.client_ip, now_s):
                return backend
        return None

    def on_connected(self, dial: Dial) -> None:
        """Record that the backend has accepted."""
        backend = _backend_of(dial)
        dial.is_connected = True
        dial.balancer.record_served(backend)
        if dial.client is None:
            dial.connected_s = self._loop.time()
        self._owner.failed_backends.discard(backend)

    def on_connect_failed(self, dial: Dial, error_number: int) -> None:
        """End a dial whose backend has not accepted, and pass the error on to the client."""
        if error_number not in _LOCAL_ERRNOS:
            self._report(dial, error_number)
        self.cancel(dial)
        self._owner.on_dial_failed(dial, error_number)

    def cancel(self, dial: Dial) -> None:
        """End a dial's attempt. A backend that has accepted already sees a reset."""
        if (side := dial.backend_side) is not None:
            dial.backend_side = None
            side.dial = None
            self._streams.reset(side)

    def _report(self, dial: Dial, error_number: int) -> None:
        """Report the failure of a dial's backend, but only once."""
        # The destinations of the egress relay are not Services' backends.
        if dial.is_reported or not dial.route.service or _is_merely_busy(dial, error_number):
            return
        dial.is_reported = True
        backend = _backend_of(dial)
        if not dial.was_cut and backend in dial.balancer.route.backends:
            self._owner.failed_backends.add(backend)
        self._owner.report_failure(Failure(dial.route, backend, error_number, is_cut=dial.was_cut))

    def _on_deadline(self, side: Side) -> None:
        """Look at an attempt that began, or was last looked at, an interval ago."""
        if side.dial is not None:
            self._check_attempt(side.dial, self._loop.time())
        if side.dial is not None:  # the attempt goes on
            self._deadlines.add(side)

    def _check_attempt(self, dial: Dial, now_s: float) -> None:
        """End an attempt that has waited too long for its backend or its client."""
        assert dial.backend_side is not None
        waited_s = now_s - dial.started_s
        is_overdue = waited_s >= CONNECT_TIMEOUT_S and not dial.backend_side.is_cut
        if dial.is_connected:
            if now_s - dial.connected_s >= HANDSHAKE_TIMEOUT_S:  # the client is gone, or forged
                self.cancel(dial)
                self._owner.on_dial_failed(dial, errno.ETIMEDOUT)
        elif dial.client is not None and is_overdue:
            self.on_connect_failed(dial, errno.ETIMEDOUT)
        elif waited_s >= REPORT_SILENCE_S:
            self._report(dial, errno.ETIMEDOUT)


def _backend_of(dial: Dial) -> Backend:
    """Return the backend of a dial whose attempt runs."""
    assert dial.backend_side is not None
    assert dial.backend_side.backend is not None
    return dial.backend_side.backend


def _is_merely_busy(dial: Dial, error_number: int) -> bool:
    """Return whether a backend that has ignored a SYN has accepted others since.

    Its backlog was full for a moment. On Kubernetes, that delays a connection, but fails none.
    """
    has_served = dial.balancer.has_served_since(_backend_of(dial), dial.served_count)
    return error_number == errno.ETIMEDOUT and has_served
