"""The proxy that outlived its supervisor, as in an upgrade.

It keeps serving until its successor has its listening sockets (`services/proxy/relay/handover.py`).
One that cannot pass them on, because it is hung or of an earlier release, is killed.
"""

import select
import socket
import struct
from typing import Final

from pybernetes.component.supervision import CHECK_INTERVAL_S, HUNG_IDLE_CHECKS
from pybernetes.linux.files import socket_address
from pybernetes.linux.pids import thread_states

from . import run_dir
from .plan import HANDOVER_SOCKET
from .spec import ClusterSpec

PROXY: Final = "proxy"
OLD_PROXY: Final = "proxy-old"
"""The old proxy's name in the run directory once it has a successor. There is at most one."""
NAMES: Final = (PROXY, OLD_PROXY)
CONNECT_TIMEOUT_S: Final = 5.0
BUSY_CHECKS: Final = 45
"""How long to wait for a proxy that uses the CPU or waits for it. The supervisor is blocked."""
UCRED: Final = struct.Struct("=3i")


def begin_handover(spec: ClusterSpec) -> socket.socket | None:
    """Prepare for a new proxy; return its connection to the serving proxy, if any. Blocks."""
    if living := _living(spec):
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            _request_handover(spec, connection, living)
        except OSError as error:
            connection.close()
            print(f"{PROXY}: no handover ({error}); open connections break", flush=True)
        else:
            return connection
    run_dir.end(living, 0)
    return None


def _living(spec: ClusterSpec) -> set[int]:
    return {pid for name in NAMES if (pid := run_dir.pid_of(spec.run, name))}


def _request_handover(spec: ClusterSpec, connection: socket.socket, living: set[int]) -> None:
    """Return once the serving proxy has closed its status port. Raises OSError."""
    connection.settimeout(CONNECT_TIMEOUT_S)
    with socket_address(spec.run / HANDOVER_SOCKET) as address:
        connection.connect(address)
    peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.size)
    pid, _, _ = UCRED.unpack(peer)
    run_dir.end(living - {pid}, 0)  # the other proxy has not taken over yet, or is draining
    run_dir.write_pid(spec.run, OLD_PROXY, pid)
    _wait_for_response(connection, pid)
    if not connection.recv(1, socket.MSG_PEEK):
        raise ConnectionResetError("it has exited")


def _wait_for_response(connection: socket.socket, pid: int) -> None:
    """Raise TimeoutError if the proxy is hung."""
    poll = select.poll()
    idle_checks = 0
    poll.register(connection, select.POLLIN)
    for _ in range(BUSY_CHECKS):
        if poll.poll(CHECK_INTERVAL_S * 1000):
            return
        idle_checks = 0 if thread_states(pid) & {"R", "D"} else idle_checks + 1
        if idle_checks >= HUNG_IDLE_CHECKS:
            break
    raise TimeoutError("it is hung")


def kill(spec: ClusterSpec) -> None:
    """Kill all remaining proxies, including a draining one."""
    run_dir.end(_living(spec), 0)
    run_dir.forget(spec.run, OLD_PROXY)
