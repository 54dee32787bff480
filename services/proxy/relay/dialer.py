"""Connects to a backend for each client of the TCP relay.

A `Dial` makes one attempt after another, for as long as its balancer offers backends. A strict
balancer offers one. An attempt ends in one of three ways:

- The backend accepts, and the dial succeeds.
- The connect fails. The backend is ejected, and the next attempt begins.
- The backend is silent for CONNECT_TIMEOUT_S while a healthy one is untried, which counts as a
  failure. Without such an alternative, the attempt goes on. A node fault ejects no backend.

Nothing is read from the client meanwhile, so it does not notice a change of backend.
"""

import asyncio
import errno
import os
import socket
from collections.abc import Callable
from typing import Final, Protocol

from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.logs import get_logger

from ..core.balancer import Load
from ..core.failures import Failure
from ..core.outliers import Outliers
from ..core.table import Backend
from .cuts import set_cut
from .deadlines import Deadlines
from .sides import Dial, Side
from .sockets import Network
from .streams import Streams

CONNECT_TIMEOUT_S: Final = 1.0
"""The connect timeout if another healthy backend is available."""
REPORT_SILENCE_S: Final = 1.5
"""An attempt that lasts longer is reported. Its SYN has been resent by then, after 1 s."""
CONNECT_TIMEOUT_MAX_S: Final = 10.0
"""The connect timeout of a client that is accepted already, and so has no timeout of its own.

SYNs are resent after 1, 3 and 7 s, and a backlog can drain meanwhile.
"""
HANDSHAKE_TIMEOUT_S: Final = 5.0
"""How long a backend's connection waits for its client to complete the handshake."""

TRIES_MAX: Final = 5
"""Maximum number of backends tried per connection."""

NO_BACKEND: Final = errno.ENOENT
"""The error of a dial whose client may reach no backend."""
_LOCAL_ERRNOS: Final = EXHAUSTION_ERRNOS | {errno.EADDRNOTAVAIL, errno.EADDRINUSE, errno.EAGAIN}
"""Connect errors that are this host's fault, and so do not count against the backend."""

log = get_logger("dialer")


class Owner(Protocol):
    """What the dialer needs from the engine."""

    network: Network
    report_failure: Callable[[Failure], None]

    def watch_events(self, side: Side) -> None:
        """Start to dispatch the events of a socket."""

    def on_dial_failed(self, dial: Dial, error_number: int) -> None:
        """Pass the error of the last attempt on to the client."""

    def call_later(self, delay_s: float, work: Callable[[], None]) -> asyncio.TimerHandle:
        """Schedule work that may close sides."""


class Dialer:
    """Runs the attempts of all dials."""

    def __init__(
        self, owner: Owner, streams: Streams, load: Load, outliers: Outliers, timeout_s: float
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._owner = owner
        self._streams = streams
        self._load = load
        self._outliers = outliers
        self._deadlines = Deadlines(timeout_s, self._on_deadline, owner.call_later)

    def connect(self, dial: Dial, last_error: int = NO_BACKEND) -> None:
        """Begin the next attempt, or fail with `last_error` if no backend is left."""
        assert dial.backend_side is None, "the previous attempt still runs"
        network = self._owner.network
        now_s = self._loop.time()
        backend = None
        if len(dial.tried) < TRIES_MAX:
            backend = network.pick(dial.balancer, dial.client_ip, now_s, dial.tried)
            if backend is None:  # as a last resort, retry a backend that was only slow
                backend = dial.timed_out
                dial.timed_out = None
        if backend is None:
            self._fail(dial, last_error)
            return
        dial.tried += (backend,)
        try:
            source_ip = network.source_ip(dial.balancer, dial.client_ip)
            sock = network.socket_to(backend.address, source_ip, socket.SOCK_STREAM)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Delay the handshake's final ACK until the sides are paired, to piggyback it on the
            # client's first bytes.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        except OSError as error:
            log.error("cannot connect", error=str(error), sockets=len(self._streams.sides))
            self._fail(dial, error.errno or errno.EIO)
            return
        side = Side(sock, sock.fileno(), network.is_on_wire(backend.address))
        side.backend = backend
        side.dial = dial
        if (judge := network.judge) is not None:
            if judge.is_path_cut(dial.client_ip, dial.route.front, backend):
                set_cut(side, True)  # so the backend is silent
                dial.record_cut()
            else:
                judge.let_through(sock, dial.client_ip, dial.route.front, backend)
        dial.backend_side = side
        dial.started_s = now_s
        dial.served_count = dial.balancer.served_count
        self._streams.add(side)
        self._load.opened(backend)
        error_number = sock.connect_ex(backend)
        if error_number not in (0, errno.EINPROGRESS):
            self.on_connect_failed(dial, error_number)
            return
        self._owner.watch_events(side)
        self._deadlines.add(side)

    def on_connected(self, dial: Dial) -> None:
        """Record that the backend of the current attempt has accepted."""
        backend = dial.tried[-1]
        dial.is_connected = True
        dial.balancer.record_served(dial.client_ip, backend)
        if dial.client is None:
            dial.connected_s = self._loop.time()
        if not self._outliers and not dial.first_error:  # the usual case: nothing is failing
            return
        self._outliers.record_success(backend)
        if dial.first_error:
            # A backend that accepts as the last resort was only slow.
            if backend != dial.tried[0]:
                self._report(dial, dial.tried[0], dial.first_error, is_hidden=True)
        elif avoided := dial.balancer.avoided_backend(dial.client_ip, self._loop.time()):
            self._report(dial, avoided, 0, is_hidden=True)

    def on_connect_failed(self, dial: Dial, error_number: int) -> None:
        """Give up on the backend of the current attempt, and try the next."""
        backend = dial.tried[-1]
        assert dial.backend_side is not None
        is_cut = dial.backend_side.is_cut
        self.cancel(dial)
        # The destinations of the egress relay are not Services' backends. Nothing would ever
        # remove them from the outliers.
        if error_number not in _LOCAL_ERRNOS and dial.route.service:
            if not is_cut:  # other clients may well reach the backend
                self._outliers.record_failure(backend, self._loop.time())
            if len(dial.tried) == 1 and not _is_merely_busy(dial, error_number):
                dial.first_error = error_number
        log.debug(
            "backend refused",
            backend=f"{backend.address}:{backend.port}",
            error=os.strerror(error_number),
        )
        self.connect(dial, error_number)

    def cancel(self, dial: Dial) -> None:
        """End the current attempt. A backend that has accepted already sees a reset."""
        if (side := dial.backend_side) is not None:
            dial.backend_side = None
            side.dial = None
            self._streams.reset(side)

    def _fail(self, dial: Dial, error_number: int) -> None:
        if dial.first_error:
            self._report(dial, dial.tried[0], dial.first_error, is_hidden=False)
        self._owner.on_dial_failed(dial, error_number)

    def _report(self, dial: Dial, backend: Backend, error_number: int, *, is_hidden: bool) -> None:
        if not dial.is_reported:
            dial.is_reported = True
            failure = Failure(dial.route, backend, error_number, is_hidden, is_cut=dial.was_cut)
            self._owner.report_failure(failure)

    def _on_deadline(self, side: Side) -> None:
        """Look at an attempt that began, or was last looked at, a timeout ago."""
        if side.dial is not None:
            self._check_attempt(side.dial, self._loop.time())
        if side.dial is not None:  # the attempt goes on
            self._deadlines.add(side)

    def _check_attempt(self, dial: Dial, now_s: float) -> None:
        """End an attempt that has waited too long for its backend or its client."""
        assert dial.backend_side is not None
        waited_s = now_s - dial.started_s
        is_overdue = waited_s >= CONNECT_TIMEOUT_MAX_S and not dial.backend_side.is_cut
        if dial.is_connected:
            if now_s - dial.connected_s >= HANDSHAKE_TIMEOUT_S:  # the client is gone, or forged
                self.cancel(dial)
                self._owner.on_dial_failed(dial, errno.ETIMEDOUT)
        elif self._should_try_another(dial, now_s):
            dial.timed_out = dial.tried[-1]
            self.on_connect_failed(dial, errno.ETIMEDOUT)
        elif dial.client is not None and is_overdue:
            self.on_connect_failed(dial, errno.ETIMEDOUT)
        elif waited_s >= REPORT_SILENCE_S and not _is_merely_busy(dial, errno.ETIMEDOUT):
            self._report(dial, dial.tried[0], dial.first_error or errno.ETIMEDOUT, is_hidden=False)

    def _should_try_another(self, dial: Dial, now_s: float) -> bool:
        """Return whether to give up on a silent backend."""
        if len(dial.tried) >= TRIES_MAX and dial.client is not None:
            return False  # the client would be reset; a held SYN is resent, and begins a new dial
        excluded = self._owner.network.excluded(dial.client_ip, dial.tried)
        return dial.balancer.has_alternative(dial.client_ip, now_s, excluded)


def _is_merely_busy(dial: Dial, error_number: int) -> bool:
    """Return whether a backend that has ignored a SYN has accepted others since.

    Its backlog was full for a moment. On Kubernetes, that delays a connection, but fails none.
    """
    has_served = dial.balancer.has_served_since(dial.tried[-1], dial.served_count)
    return error_number == errno.ETIMEDOUT and has_served
