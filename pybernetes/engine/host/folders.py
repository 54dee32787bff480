"""Directories that several processes share, and that any one of them may remove.

The kernel releases a directory lock when its process exits, even after a crash.
"""

import errno
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from pybernetes.linux.libc import checked, libc

SHARED, EXCLUSIVE = fcntl.LOCK_SH, fcntl.LOCK_EX
DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
FLAT_DEPTH_MAX = 8
PROGRAM = (sys.executable, "-P", "-m", "pybernetes.engine.host.directories")


def lock(path: Path, kind: int, *, wait: bool = False) -> int | None:
    """Lock a directory with flock; the lock lasts until the returned descriptor is closed.

    Return None if the directory is missing, or if it is locked and `wait` is false.
    """
    try:
        descriptor = os.open(path, DIRECTORY_FLAGS)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(descriptor, kind | (0 if wait else fcntl.LOCK_NB))
        if is_same(path, descriptor):
            return descriptor
    except BlockingIOError:
        pass
    os.close(descriptor)
    return None


@contextmanager
def locked(path: Path, kind: int, *, wait: bool = False) -> Iterator[int | None]:
    """Hold a `lock` during a block."""
    descriptor = lock(path, kind, wait=wait)
    try:
        yield descriptor
    finally:
        if descriptor is not None:
            fcntl.flock(descriptor, fcntl.LOCK_UN)  # another thread may have forked
            os.close(descriptor)


def remove(path: Path) -> None:
    """Remove a directory recursively, even files of a rootless container's users."""
    try:
        remove_own(path)
    except PermissionError:
        if os.geteuid() == 0:
            raise
        run_as_root("remove", path)


def run_as_root(command: str, *arguments: object) -> None:
    """Run PROGRAM, which may use the files of every container user. Raises OSError."""
    argv = (*PROGRAM, command, *map(str, arguments))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        cause = process.stderr.read().decode(errors="replace").strip()
        if status := process.wait():
            raise OSError(errno.EIO, cause or f"{command} ended with {status}", str(arguments[0]))


def remove_own(path: Path) -> None:
    """Remove a directory recursively, regardless of its permissions."""

    def retry(function: Callable[[str], Any], name: str, _error: object) -> None:
        os.chmod(os.path.dirname(name), 0o700)
        if function in (os.open, os.scandir, os.listdir):
            os.chmod(name, 0o700)
            remove_own(Path(name))
        else:
            function(name)

    try:
        shutil.rmtree(path, onerror=None if os.geteuid() == 0 else retry)
    except RecursionError:  # before Python 3.12
        _flatten(path)
        remove_own(path)


def _flatten(top: Path) -> None:
    """Move deeply nested directories to the top."""
    pending = [(top, 0)]
    for directory, depth in pending:
        directory.chmod(0o700)
        if depth > FLAT_DEPTH_MAX:
            directory, depth = directory.rename(top / os.urandom(8).hex()), 1
        children = (each for each in directory.iterdir() if not each.is_symlink() and each.is_dir())
        pending += [(each, depth + 1) for each in children]


def sync(path: Path) -> None:
    """Flush the file system of `path` to disk with syncfs; this may be slow."""
    descriptor = os.open(path, DIRECTORY_FLAGS)
    try:
        checked(libc.syncfs(descriptor), path=path)
    finally:
        os.close(descriptor)


def is_same(path: Path, descriptor: int) -> bool:
    """Return whether `path` still refers to the opened directory."""
    try:
        return os.path.samestat(os.stat(path, follow_symlinks=False), os.fstat(descriptor))
    except FileNotFoundError:
        return False


def xattr_names(file: int | str) -> list[str]:
    """List a file's extended attributes, if its file system has any."""
    try:
        if sys.platform == "linux":
            return os.listxattr(file)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
    return []
