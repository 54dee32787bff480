"""Faults for a running cluster: kill, pause and resume a process, or fill the disk."""

import errno
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

from pybernetes.cluster import fault_record, forks, run_dir
from pybernetes.cluster.local_nodes import agents_of
from pybernetes.cluster.plan import processes
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import Kind
from pybernetes.linux.files import allocate
from pybernetes.linux.pids import wait_gone

from .. import activity

SUPERVISOR = "supervisor"
PYBERNETES = (sys.executable, "-m", "pybernetes")
DISK_BYTES_MAX = 8 * 2**30
"""The largest file system that may be filled. A larger one probably has other users."""
RESTART_TIMEOUT_S = 10.0
POLL_S = 0.01
FILL_STEP_BYTES = 64 * 2**20


class NotRunning(ClusterError):
    """The process is down at the moment."""


class Paused(ClusterError):
    """The process is part of a fault that only its originator should end."""


def targets(spec: ClusterSpec) -> list[str]:
    """Return the names of a cluster's processes."""
    return [*(process.name for process in processes(spec)), SUPERVISOR]


def check_target(spec: ClusterSpec, name: str) -> None:
    """Raise ClusterError unless the cluster has a process of this name."""
    if name not in targets(spec):
        names = ", ".join(f'"{target}"' for target in targets(spec))
        raise ClusterError(f'Unsupported value: "{name}": the processes of this cluster: {names}')


def check_node_is_up(spec: ClusterSpec, name: str) -> None:
    """Raise Paused if a process is the agent of a stopped or paused node."""
    for fault in fault_record.read(spec).faults:
        if fault.kind is not Kind.ISOLATE and name in agents_of(spec, fault.nodes):
            raise Paused(fault.describe())


def check_not_paused(spec: ClusterSpec, name: str) -> None:
    """Raise Paused if a process is paused, or its node is stopped or paused."""
    check_node_is_up(spec, name)
    if run_dir.pause_marker(spec.run, name).exists():
        raise Paused(f"{name} is paused")


def wait_running(spec: ClusterSpec, name: str) -> None:
    """Wait briefly for a service that is being restarted. Raises ClusterError."""
    check_target(spec, name)
    deadline_s = time.monotonic() + RESTART_TIMEOUT_S
    while not _pid(spec, name) and name != SUPERVISOR and time.monotonic() < deadline_s:
        time.sleep(POLL_S)  # the new process writes its pid file


def kill(spec: ClusterSpec, name: str) -> int:
    """Send SIGKILL; return the pid once the process is gone. Raises ClusterError."""
    pid = _send_signal(spec, name, signal.SIGKILL)
    wait_gone(pid, run_dir.KILL_TIMEOUT_S)
    return pid


def freeze(spec: ClusterSpec, name: str) -> int:
    """Send SIGSTOP; return the pid. The supervisor restarts a service that stays frozen."""
    return _send_signal(spec, name, signal.SIGSTOP)


def pause(spec: ClusterSpec, name: str) -> int:
    """Freeze a process until `resume`, however long that takes; return its pid."""
    pid = freeze(spec, name)
    run_dir.pause_marker(spec.run, name).touch()
    return pid


def thaw(spec: ClusterSpec, name: str) -> None:
    """Let a frozen or paused process continue, if it still exists."""
    with suppress(NotRunning):
        _send_signal(spec, name, signal.SIGCONT)
    run_dir.pause_marker(spec.run, name).unlink(missing_ok=True)


def resume(spec: ClusterSpec, name: str, command: Sequence[str] = PYBERNETES) -> None:
    """Thaw a process; replace the supervisor if it was killed. Raises ClusterError.

    `command` is how to run `pybernetes`.
    """
    thaw(spec, name)
    if name == SUPERVISOR and run_dir.supervisor_pid(spec.run) is None:
        run("up", f"--data-dir={spec.data_dir}", command=command)


def run(
    *arguments: str,
    command: Sequence[str] = PYBERNETES,
    meanwhile: Callable[[], object] = lambda: None,
) -> str:
    """Run a command of `pybernetes`, call `meanwhile` once it has started, and return its output.

    Raises ClusterError with the command's message.
    """
    with subprocess.Popen(
        [*command, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, errors="replace"
    ) as process:
        try:
            meanwhile()
            stdout, stderr = process.communicate()
        finally:
            process.kill()  # if this thread was interrupted
    if process.returncode != 0:
        stderr = activity.REPORT.sub("", stderr)  # removes the progress lines
        exit_message = (
            f"`pybernetes {arguments[0]}` failed: {forks.describe_exit(process.returncode)}"
        )
        is_explained = process.returncode > 0 and stderr.strip()
        raise ClusterError(stderr.strip() if is_explained else f"{stderr}{exit_message}")
    return stdout


def _send_signal(spec: ClusterSpec, name: str, signal_number: int) -> int:
    check_target(spec, name)
    if pid := _pid(spec, name):
        with suppress(ProcessLookupError):
            if name == "apiserver" and signal_number != signal.SIGKILL:
                os.killpg(pid, signal_number)  # its workers pause and continue with it
            else:
                os.kill(pid, signal_number)
            return pid
    raise NotRunning(f"{name} is not running")


def _pid(spec: ClusterSpec, name: str) -> int | None:
    """Return a process's PID, or None. The supervisor is whoever locks the run directory."""
    return (
        run_dir.supervisor_pid(spec.run) if name == SUPERVISOR else run_dir.pid_of(spec.run, name)
    )


def check_disk(directory: Path) -> None:
    """Raise ClusterError unless the directory is on a small file system other than the root."""
    stat = os.statvfs(directory)
    is_root_file_system = directory.stat().st_dev == os.stat("/").st_dev
    if is_root_file_system or stat.f_blocks * stat.f_frsize > DISK_BYTES_MAX:
        raise ClusterError(
            f"{directory}: the disk fault needs a dedicated file system of at most"
            f" {DISK_BYTES_MAX >> 30} GiB: mount one (mount -t tmpfs -o size=2G tmpfs DIR) and"
            " create the cluster with --data-dir DIR/cluster"
        )


class DiskFiller:
    """Fills a disk with an unlinked file, which is freed on exit even if this process is killed."""

    def __init__(self, directory: Path) -> None:
        check_disk(directory)
        self._file = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115

    def fill(self) -> None:
        """Allocate all free space, halving the step until not even one block fits."""
        descriptor = self._file.fileno()
        stat = os.fstatvfs(descriptor)
        step = min(stat.f_bfree * stat.f_frsize, FILL_STEP_BYTES)
        while step >= stat.f_frsize:
            try:
                allocate(descriptor, os.fstat(descriptor).st_size, step)
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
                step //= 2

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()
