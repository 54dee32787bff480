"""Replaces a Service proxy that has outlived its supervisor, as in an upgrade.

The old proxy keeps serving until it has handed its listening sockets over to the new one
(`services/proxy/relay/handover.py`). It is killed if it cannot do that, because it is hung or of an
earlier release.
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
"""How many CHECK_INTERVAL_S to wait for a busy proxy. The supervisor is blocked meanwhile."""
UCRED: Final = struct.Struct("=3i")
"""The result of SO_PEERCRED: pid, uid and gid."""


def begin_handover(spec: ClusterSpec) -> socket.socket | None:
    """Prepare for a new proxy, and return a connection to the old one for it to use. Blocks.

    Returns None if no proxy runs, or if the old one cannot hand over and has been killed.
    """
    if proxy_pids := _running_proxies(spec):
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            _request_handover(spec, connection, proxy_pids)
        except OSError as error:
            connection.close()
            print(f"{PROXY}: no handover ({error}); open connections break", flush=True)
        else:
            return connection
    run_dir.end(proxy_pids, grace_s=0)
    return None


def _running_proxies(spec: ClusterSpec) -> set[int]:
    return {pid for name in NAMES if (pid := run_dir.pid_of(spec.run, name))}


def _request_handover(spec: ClusterSpec, connection: socket.socket, proxy_pids: set[int]) -> None:
    """Ask the serving proxy for a handover, and wait for its response. Raises OSError.

    Connecting is the request. The proxy responds once it has closed its status port. The response
    is left unread for the new proxy.
    """
    connection.settimeout(CONNECT_TIMEOUT_S)
    with socket_address(spec.run / HANDOVER_SOCKET) as address:
        connection.connect(address)
    peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.size)
    pid, _, _ = UCRED.unpack(peer)
    # Kill any other proxy: it has not taken over yet, or is draining after an earlier handover.
    run_dir.end(proxy_pids - {pid}, grace_s=0)
    run_dir.write_pid(spec.run, OLD_PROXY, pid)
    _wait_for_response(connection, pid)
    if not connection.recv(1, socket.MSG_PEEK):
        raise ConnectionResetError("it has exited")


def _wait_for_response(connection: socket.socket, pid: int) -> None:
    """Wait until the connection is readable. Raises TimeoutError if the proxy is hung."""
    poll = select.poll()
    idle_checks = 0
    poll.register(connection, select.POLLIN)
    for _ in range(BUSY_CHECKS):
        if poll.poll(CHECK_INTERVAL_S * 1000):
            return
        is_busy = thread_states(pid) & {"R", "D"}  # runnable, or waiting for the disk
        idle_checks = 0 if is_busy else idle_checks + 1
        if idle_checks >= HUNG_IDLE_CHECKS:
            break
    raise TimeoutError("it is hung")


def kill(spec: ClusterSpec) -> None:
    """Kill all remaining proxies, including a draining one."""
    run_dir.end(_running_proxies(spec), grace_s=0)
    run_dir.forget(spec.run, OLD_PROXY)
