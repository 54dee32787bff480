"""Directories that several processes share, and that any one of them may remove.

A lock on a directory ends with the process that has it, however that ends.
"""

import ctypes
import fcntl
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

SHARED, ALONE = fcntl.LOCK_SH, fcntl.LOCK_EX
FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def lock(path: Path, kind: int, *, wait: bool = False) -> int | None:
    """Return a descriptor that locks a directory until it is closed.

    None: it is not there any more, or somebody else has locked it and we do not `wait`.
    """
    try:
        descriptor = os.open(path, FOLDER)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(descriptor, kind | (0 if wait else fcntl.LOCK_NB))
        if _is(path, descriptor):
            return descriptor
    except BlockingIOError:
        pass
    os.close(descriptor)
    return None


def share(descriptor: int) -> None:
    """Let others use, too, what was locked for us alone."""
    fcntl.flock(descriptor, SHARED)


def remove(path: Path) -> None:
    """Remove a directory with all that is in it, whatever modes it has."""

    def retry(function: Callable[[str], Any], name: str, _error: object) -> None:
        os.chmod(os.path.dirname(name), 0o700)
        if function in (os.open, os.scandir, os.listdir):
            os.chmod(name, 0o700)
            remove(Path(name))
        else:
            function(name)

    shutil.rmtree(path, onerror=None if os.geteuid() == 0 else retry)


def sync(path: Path) -> None:
    """Have all that was written to a file system survive a power cut; takes as long as it takes."""
    descriptor = os.open(path, FOLDER)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(path))
    finally:
        os.close(descriptor)


def _is(path: Path, descriptor: int) -> bool:
    """Say whether a directory is still where it was opened."""
    try:
        return os.path.samestat(os.stat(path, follow_symlinks=False), os.fstat(descriptor))
    except FileNotFoundError:
        return False
