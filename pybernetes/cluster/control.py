"""The control socket, on which a supervisor reports to `pybernetes up` and `status`.

The supervisor calls `listen`, and sends its clients a line of JSON for each new status. Clients
read these with `statuses`.
"""

import errno
import os
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any

import orjson

from pybernetes.linux.files import socket_address
from pybernetes.linux.pids import wait_gone
from pybernetes.linux.presence import exists

from . import fault_record, forks, run_dir
from .spec import ClusterError, ClusterSpec, save

Status = dict[str, Any]
"""One line of JSON from the supervisor, as `children.Processes.encode` writes it."""
SOCKET = "control.sock"
BUFFER_BYTES = 208 << 10
"""The send buffer's size, as on Linux. The 8 KiB of macOS are too few for many nodes."""
EXIT_S = 0.5
"""How long after closing its sockets a killed supervisor may take to exit."""


def listen(spec: ClusterSpec) -> socket.socket:
    """Return the supervisor's listening control socket. Raises ClusterError, OSError."""
    control = socket.socket(socket.AF_UNIX)
    try:
        if spec.is_loopback_only:
            _remove_stale(spec)
        with _address(spec) as address:
            control.bind(address)
        # On macOS, accepted connections inherit this size.
        control.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
        control.listen(64)
    except OSError as error:
        control.close()
        if error.errno != errno.EADDRINUSE:
            raise
        raise ClusterError(f"{spec.data_dir}: this cluster is already running") from error
    return control


def _address(spec: ClusterSpec, uid: int | None = None) -> AbstractContextManager[str]:
    """Return a context manager that gives the address of the control socket.

    Normally that is an abstract Unix socket. A host that is `is_loopback_only` has no abstract
    sockets either, so a socket file is used there.
    """
    if spec.is_loopback_only:
        return socket_address(spec.run / SOCKET)
    return nullcontext(spec.control_address if uid is None else spec.control_address_of(uid))


def _remove_stale(spec: ClusterSpec) -> None:
    """Delete the socket file that a dead supervisor has left behind."""
    with socket.socket(socket.AF_UNIX) as probe, _address(spec) as address:
        if probe.connect_ex(address) == errno.ECONNREFUSED and not run_dir.supervisor_pid(spec.run):
            os.unlink(address)


def statuses(spec: ClusterSpec, timeout_s: float, *, uid: int | None = None) -> Iterator[Status]:
    """Yield the supervisor's status updates until it exits. Raises ClusterError on timeout.

    `uid` is the user who runs the supervisor, if that is not the current one.
    """
    deadline_s = time.monotonic() + timeout_s
    waiting_for = "the supervisor"
    with socket.socket(socket.AF_UNIX) as control:
        control.settimeout(timeout_s)
        try:
            with _address(spec, uid) as address:
                control.connect(address)
        except OSError as error:
            # The supervisor has just exited, or runs in another network namespace.
            raise ClusterError(
                f"{spec.data_dir}: cannot reach the supervisor: {error.strerror or error}"
            ) from error
        buffer = b""
        while True:
            control.settimeout(max(0.01, deadline_s - time.monotonic()))
            try:
                chunk = control.recv(65536)
            except TimeoutError as error:
                raise ClusterError(
                    f"not ready after {timeout_s:.0f} s, still waiting for {waiting_for};"
                    f" logs are in {spec.logs}"
                ) from error
            except ConnectionResetError:  # the supervisor exited before it sent a status
                return
            if not chunk:
                return
            *lines, buffer = (buffer + chunk).split(b"\n")
            for line in lines:
                status = orjson.loads(line)
                waiting_for = ", ".join(unready(spec, status)) or "nothing"
                yield status


@contextmanager
def reporting_signal(supervisor: int) -> Iterator[None]:
    """Replace the block's ClusterError with one that names the signal that killed the supervisor.

    If no signal has killed it, the original error is raised. `supervisor` is a PID. This works only
    in the supervisor's parent, which can read its exit status.
    """
    try:
        yield
    except ClusterError as error:
        if wait_gone(supervisor, EXIT_S):
            with suppress(ChildProcessError):
                if (code := forks.wait(supervisor)) < 0:
                    raise ClusterError(f"the supervisor was {forks.describe_exit(code)}") from error
        raise


def change_spec(spec: ClusterSpec, supervisor: int) -> None:
    """Save a running cluster's spec, and have its supervisor apply it. Raises ClusterError."""
    if not exists(spec.data_dir / "cluster.json"):  # saving it would revive half a cluster
        raise ClusterError(f"{spec.data_dir}: this cluster has been deleted")
    save(spec)
    try:
        os.kill(supervisor, signal.SIGUSR1)
    except ProcessLookupError:
        raise ClusterError("the supervisor has exited; run this command again") from None


def nodes(spec: ClusterSpec, timeout_s: float) -> int:
    """Return the number of running node agents, which may differ from the spec."""
    # Only the first status is read. If the supervisor exits without one, the spec's number is used.
    for status in statuses(spec, timeout_s):
        return sum(process["name"].startswith("node-") for process in status["processes"])
    return spec.nodes


def unready(spec: ClusterSpec, status: Status) -> list[str]:
    """Return the processes and nodes that keep a cluster from being ready."""
    processes = status["processes"]
    cut_off = fault_record.cut_off_agents(spec)
    unready_processes = [
        process["name"]
        for process in processes
        if process["state"] != "ready" and process["name"] not in cut_off
    ]
    wanted_nodes = [f"node-{i}" for i in range(1, spec.nodes + 1)]
    settled_nodes = {*status["nodes_ready"], *cut_off}
    unready_nodes = [f"{node} to be Ready" for node in wanted_nodes if node not in settled_nodes]
    agents = [process["name"] for process in processes if process["name"].startswith("node-")]
    # With the autoscaler, further node agents are expected.
    surplus = [] if spec.max_nodes else [node for node in agents if node not in wanted_nodes]
    return [*unready_processes, *unready_nodes, *(f"{node} to stop" for node in surplus)]
