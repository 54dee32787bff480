"""Reaches a container's process by the PID that Docker or a CRI runtime reports.

That PID may be of another machine or PID namespace, or reused since. So each use opens /proc/PID,
which then stays bound to that one process, and checks that its cgroup has the container's ID.
"""

import ctypes
import errno
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from pybernetes.linux.libc import libc
from pybernetes.machinery.host_restrictions import Restriction

from ..core.pods.observed import ContainerRun

PIDFD_SEND_SIGNAL: Final = 424
"""Number of the system call, on every architecture."""
PIDFD_SIGNAL_PROCESS_GROUP: Final = 4


def with_verified_pid(run: ContainerRun, container_id: str) -> ContainerRun:
    """Return a container's reported state (`run`) unchanged if its PID is the container's.

    Otherwise clear the PID.
    """
    with suppress(ProcessLookupError), _open_process(run.pid, container_id):
        return run
    return replace(run, pid=0)


@contextmanager
def network_namespace(pid: int, container_id: str) -> Iterator[Path]:
    """Yield a path of the container's network namespace. Raises ProcessLookupError."""
    with _open_process(pid, container_id) as process:
        yield Path(f"/proc/self/fd/{process}/ns/net")


def send_signal(pid: int, container_id: str, number: int, *, to_group: bool = False) -> None:
    """Signal a container's process, or the group that it leads. Raises ProcessLookupError."""
    with _open_process(pid, container_id) as process:
        flags = PIDFD_SIGNAL_PROCESS_GROUP if to_group else 0
        if libc.syscall(PIDFD_SEND_SIGNAL, process, number, None, flags) == 0:
            return
        code = ctypes.get_errno()
        if code != errno.EINVAL or not to_group:
            raise OSError(code, os.strerror(code))
        os.killpg(pid, number)  # Linux before 6.9 lacks the flag


@contextmanager
def _open_process(pid: int, container_id: str) -> Iterator[int]:
    """Yield a descriptor of /proc/PID. Raises ProcessLookupError unless it is the container's."""
    with ExitStack() as stack:
        try:
            process = os.open(f"/proc/{pid}", os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, process)
            cgroups = Path(f"/proc/self/fd/{process}/cgroup").read_bytes()
        except FileNotFoundError, ProcessLookupError:
            cgroups = b""
        if container_id.encode() not in cgroups:
            raise _not_found(pid, container_id)
        yield process


def _not_found(pid: int, container_id: str) -> ProcessLookupError:
    cause = (
        f"PID {pid} is not a process of container {container_id[:12]}: it has exited, or the"
        " engine runs on another machine or in another PID namespace"
    )
    fix = "run the node in the engine's PID namespace, or use `pybernetes up --runtime process`"
    return ProcessLookupError(str(Restriction(cause, fix)))
