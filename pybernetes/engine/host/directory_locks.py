"""Locks on directories that several processes share, and that any one of them may remove.

The kernel releases a directory lock when its process exits, even after a crash.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pybernetes.linux.files import DIRECTORY_FLAGS

SHARED = fcntl.LOCK_SH
EXCLUSIVE = fcntl.LOCK_EX


def lock(path: Path, kind: int, *, wait: bool = False) -> int | None:
    """Lock a directory with flock; the lock lasts until the returned descriptor is closed.

    `kind` is SHARED or EXCLUSIVE. Return None if the directory is missing, or if someone holds a
    conflicting lock and `wait` is false.
    """
    try:
        descriptor = os.open(path, DIRECTORY_FLAGS)
    except FileNotFoundError:
        return None
    operation = kind if wait else kind | fcntl.LOCK_NB
    with suppress(BlockingIOError):
        fcntl.flock(descriptor, operation)
        if is_same(path, descriptor):  # the last holder may have moved or removed the directory
            return descriptor
    os.close(descriptor)
    return None


@contextmanager
def locked(path: Path, kind: int, *, wait: bool = False) -> Iterator[int | None]:
    """Hold a `lock` during a block. If it is not acquired, the block still runs, and gets None."""
    descriptor = lock(path, kind, wait=wait)
    try:
        yield descriptor
    finally:
        if descriptor is not None:
            # Closing is not enough if another thread has forked, and so copied the descriptor.
            fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)


def is_same(path: Path, descriptor: int) -> bool:
    """Return whether `path` still refers to the opened directory."""
    try:
        return os.path.samestat(os.stat(path, follow_symlinks=False), os.fstat(descriptor))
    except FileNotFoundError:
        return False
