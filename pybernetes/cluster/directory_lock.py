"""The lock with which commands take turns to start, stop, restore or delete a cluster.

It is an flock on the data directory itself, so it needs no file and no free disk space. A command
that starts a supervisor passes the lock on to it, and the supervisor releases it once it holds its
own lock (`run_dir.lock`). So whoever holds this lock sees every supervisor, even one that is still
starting.

Forks share the lock. If a command is killed, the next one therefore waits for its cleanups.
"""

import fcntl
import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .errors import ClusterError

WAIT_S = 150.0
"""How long to wait for another command by default: longer than a slow `down`."""
RETRY_S = 0.01
"""The time between attempts. flock(2) has no timeout."""

_descriptors: dict[str, int] = {}
"""The descriptor of each directory that this process has locked, by its real path."""


@contextmanager
def held(directory: Path, wait_s: float = WAIT_S) -> Iterator[None]:
    """Hold the lock during a block, or until `release` or `pass_on`. Blocks may be nested.

    A directory that was created only to be locked is removed again. Raises ClusterError, OSError.
    """
    if is_held(directory):
        yield
        return
    created = [path for path in (directory, *directory.parents) if not path.exists()]
    acquire(directory, wait_s)
    try:
        yield
    finally:
        if is_held(directory):
            _remove_if_empty(created)
            release(directory)


def acquire(directory: Path, wait_s: float = WAIT_S) -> None:
    """Take the lock, and create the directory if necessary. Raises ClusterError, OSError."""
    with suppress(FileNotFoundError):  # unlike `is_file`, this reports a symlink loop
        if not stat.S_ISDIR(directory.stat().st_mode):
            raise ClusterError(f"{directory} is a file; --data-dir must be a directory")
    deadline_s = time.monotonic() + wait_s
    while (descriptor := _try_lock(directory)) is None:
        if time.monotonic() >= deadline_s:
            raise ClusterError(
                f"{directory}: another command is starting, stopping or restoring this cluster"
            )
        time.sleep(RETRY_S)
    _descriptors[os.path.realpath(directory)] = descriptor


def _try_lock(directory: Path) -> int | None:
    """Return a descriptor that holds the lock, or None if the attempt must be repeated."""
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    # The previous holder may delete the directory at any step, and a new one may take its place.
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    with suppress(BlockingIOError, FileNotFoundError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), directory.stat()):
            return descriptor
    os.close(descriptor)
    return None


def is_held(directory: Path) -> bool:
    """Return whether this process holds the lock."""
    return os.path.realpath(directory) in _descriptors


def release(directory: Path) -> None:
    """Release the lock if this process holds it, also for the forks that share it."""
    if (descriptor := _descriptors.pop(os.path.realpath(directory), None)) is not None:
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        os.close(descriptor)


def pass_on(directory: Path) -> None:
    """Leave the lock to the fork that this process has just made."""
    os.close(_descriptors.pop(os.path.realpath(directory)))


def _remove_if_empty(directories: list[Path]) -> None:
    """Remove the empty ones of nested directories, which are given innermost first."""
    for directory in directories:
        with suppress(OSError):  # it has entries, or `purge` has removed it
            directory.rmdir()
