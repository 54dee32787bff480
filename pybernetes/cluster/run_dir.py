"""The pid files and the lock in a cluster's run directory.

The supervisor holds the lock, and writes its pid into the lock file. A second line has its *phase*
of stopping, and its pid again. Each `run` parameter is the run directory.

A pid file holds the pid and the start time, so that a reused pid is never mistaken for the process.
"""

import errno
import fcntl
import os
import signal
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import product
from pathlib import Path

from pybernetes.linux import process_table
from pybernetes.linux.pids import start_time, wait_gone

from . import titles
from .errors import ClusterError

LINE_BYTES = 32
"""The fixed size of a pid file."""
STOPPING = "stopping"
"""The phase while the supervisor stops the cluster."""
STOPPED = "stopped"
"""The phase once the supervisor has nothing left to clean up."""
KILL_TIMEOUT_S = 60.0
DISCARD_PODS = "discard-pods"
"""The name of the marker file that `discard_pods` creates. It exists until the next start."""

_lock_descriptors: list[int] = []
"""This process's lock descriptors, which must stay open until it exits."""


def lock(run: Path) -> None:
    """Acquire the cluster's lock for the life of this process.

    Raises ClusterError if it is held.
    """
    run.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(run / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    while True:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError as error:
            # `supervisor_pid` tests the lock by taking it for a moment. If no supervisor holds the
            # lock, we have only collided with such a test in another process, and try again.
            if supervisor_pid(run) is not None:
                os.close(descriptor)
                raise ClusterError(f"{run.parent}: this cluster is already running") from error
    _overwrite(descriptor, str(os.getpid()))
    _overwrite(descriptor, "", number=1)
    _lock_descriptors.append(descriptor)


def _overwrite(descriptor: int, line: str, number: int = 0) -> None:
    """Overwrite a line of a file, padded to a fixed size. This works even on a full disk."""
    os.pwrite(descriptor, f"{line:<{LINE_BYTES - 1}}\n".encode(), number * LINE_BYTES)


def announce_stop() -> None:
    """In the supervisor: tell `up` to wait for its exit, instead of using the cluster."""
    _write_phase(STOPPING)


def announce_stopped() -> None:
    """In the supervisor: tell `down` that it does not have to repeat the cleanup."""
    _write_phase(STOPPED)


def is_stopping(run: Path) -> bool:
    """Return whether the last supervisor has announced its stop."""
    return _read_phase(run) in (STOPPING, STOPPED)


def _write_phase(phase: str) -> None:
    for descriptor in _lock_descriptors:
        with suppress(OSError):  # a read-only disk must not prevent the stop
            _overwrite(descriptor, f"{phase} {os.getpid()}", number=1)


def _read_phase(run: Path) -> str:
    """Return the last supervisor's phase; "" if it has announced none."""
    try:
        text = (run / "lock").read_text()
    except FileNotFoundError:
        return ""
    supervisor = text[:LINE_BYTES].strip()
    phase, _, writer = text[LINE_BYTES:].strip().partition(" ")
    # A supervisor of an older release leaves its predecessor's second line.
    return phase if writer == supervisor else ""


def is_lock_deleted() -> bool:
    """Return whether this process holds a lock file that has been deleted, not just moved."""
    try:
        return any(os.fstat(descriptor).st_nlink == 0 for descriptor in _lock_descriptors)
    except OSError as error:
        return error.errno == errno.ESTALE  # another NFS client has deleted it


def close_inherited_lock() -> None:
    """Close a fork's copies of the lock descriptors. The parent keeps the lock."""
    for descriptor in _lock_descriptors:
        os.close(descriptor)
    _lock_descriptors.clear()


def supervisor_pid(run: Path) -> int | None:
    """Return the pid of the supervisor that holds the lock, or None.

    For a cluster in Docker, the forwarder on the host holds it instead.
    """
    try:
        descriptor = os.open(run / "lock", os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return int(os.pread(descriptor, LINE_BYTES, 0) or b"0")
    finally:
        os.close(descriptor)
    return None


def write_pid(run: Path, name: str, pid: int) -> None:
    """Write the pid file of the process `name`. Raises OSError."""
    started = start_time(pid)
    if started is not None:
        descriptor = os.open(run / f"{name}.pid", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            _overwrite(descriptor, f"{pid} {started}")
        finally:
            os.close(descriptor)


def forget(run: Path, name: str) -> None:
    """Delete the pid file of the process `name`."""
    remove_marker(run / f"{name}.pid")


def remove_marker(file: Path) -> None:
    """Delete a file if it exists. A failure, as on a read-only disk, is logged and not raised."""
    try:
        if file.exists():
            file.unlink()
    except OSError as error:
        print(f"cannot delete {file}: {error.strerror}")


def pid_of(run: Path, name: str) -> int | None:
    """Return the pid of the process `name`; None if it does not run."""
    try:
        pid, _, started = (run / f"{name}.pid").read_text().strip().partition(" ")
    except FileNotFoundError:
        return None
    return int(pid) if pid.isdigit() and start_time(int(pid)) == started else None


def running_pids(run: Path) -> dict[str, int]:
    """Return the pids of the recorded processes that still run, by name."""
    pids = {file.stem: pid_of(run, file.stem) for file in sorted(run.glob("*.pid"))}
    return {name: pid for name, pid in pids.items() if pid is not None}


def end(pids: Iterable[int], grace_s: float) -> None:
    """Stop processes, even frozen ones: SIGTERM, then SIGKILL after `grace_s` (at once if 0)."""
    graceful_signals = (signal.SIGTERM, signal.SIGCONT) if grace_s else ()
    survivors = _signal_and_wait(set(pids), graceful_signals, grace_s)
    _signal_and_wait(survivors, (signal.SIGKILL,), KILL_TIMEOUT_S)


def _signal_and_wait(pids: set[int], signals: Iterable[int], wait_s: float) -> set[int]:
    """Send signals; return the processes that have not exited after `wait_s`."""
    for pid, signal_number in product(pids, signals):
        with suppress(ProcessLookupError):
            os.kill(pid, signal_number)
    until_s = time.monotonic() + wait_s
    return {pid for pid in pids if not wait_gone(pid, until_s - time.monotonic())}


def end_supervisor(run: Path, supervisor: int | None, grace_s: float) -> bool:
    """Stop the supervisor; return whether it has stopped its services and cleaned up."""
    if not supervisor:
        return False
    end([supervisor], grace_s)
    return _read_phase(run) == STOPPED and not any(run.glob("*.pid"))


def terminate_all(run: Path, grace_s: float) -> None:
    """Stop every process that a killed supervisor left behind, and delete the pid files."""
    end(running_pids(run).values(), grace_s)
    for file in run.glob("*.pid"):
        file.unlink(missing_ok=True)


def pause_marker(run: Path, name: str) -> Path:
    """Return the file that tells the supervisor not to restart a frozen process."""
    return run / f"{name}.paused"


def discard_pods(run: Path) -> None:
    """Leave a marker that the pods are not needed again.

    The process that stops the cluster then kills and removes them, which is quicker than stopping
    them gracefully.
    """
    with suppress(OSError):  # without the marker, as on a full disk, the pods are stopped and kept
        (run / DISCARD_PODS).touch()


def supervised() -> set[Path]:
    """Return the data directories of all supervisors on this machine."""
    found = map(titles.in_command, process_table.arguments().values())
    return {title.data_dir for title in found if title and title.program == titles.SUPERVISOR}
