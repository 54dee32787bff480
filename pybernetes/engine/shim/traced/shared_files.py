"""Copy on write for the files that a container shares with its layers through hard links.

Without overlayfs, the tracer makes the private copy itself, before a system call can change such a
file. This is called *copying up*.

The file `shared` in the container's scratch directory lists the inode numbers of the shared files,
once for each name in the image. The numbers stay valid because the layers are locked while the
container exists.

A process that opened a file before it was copied still has the original open. The descriptor's link
in /proc then points to the old path followed by " (deleted)", which is `DELETED_SUFFIX`.
"""

import errno
import fcntl
import os
import signal
import stat
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from pybernetes.linux import sparse_files

from .actions import failure
from .files import DELETED_SUFFIX, ResolvedFile

LIST_NAME = b"/shared"
INODE_TYPE_CODE = "Q"


def write_shared_inodes(scratch: str, inodes: Iterable[int]) -> None:
    """Store the list that `SharedFiles` reads."""
    with open(os.fsencode(scratch) + LIST_NAME, "wb") as file:
        array(INODE_TYPE_CODE, inodes).tofile(file)


class _InodeIndex(NamedTuple):
    device: int
    sorted_inodes: Sequence[int]


class SharedFiles:
    """Recognises a container's links into its layers, and replaces them with private copies."""

    def __init__(self, scratch: bytes) -> None:
        self._list_path = scratch + LIST_NAME
        self._was_original_open: dict[int, bool] = {}
        """For the inode of each copy that this tracer made: was the layer's file open then?"""

    @cached_property
    def _index(self) -> _InodeIndex:
        if not os.path.exists(self._list_path):  # the container has no image
            return _InodeIndex(device=0, sorted_inodes=())
        with open(self._list_path, "rb") as file:
            device = os.fstat(file.fileno()).st_dev
            inodes = array(INODE_TYPE_CODE, file.read())
        return _InodeIndex(device, sorted_inodes=array(INODE_TYPE_CODE, sorted(inodes)))

    def count_names(self, status: os.stat_result) -> int:
        """Return how many names the image has for a file; 0 if the file is not shared."""
        device, inodes = self._index
        if status.st_dev != device or not stat.S_ISREG(status.st_mode):
            return 0
        return bisect_right(inodes, status.st_ino) - bisect_left(inodes, status.st_ino)

    def is_shared(self, file: ResolvedFile) -> bool:
        """Return whether a file is a layer's. Raises OSError if it does not exist."""
        status = file.status
        # A file with a single link is private, unless it is reached through /proc/PID/fd: a
        # descriptor still refers to the layer's file after the container's link has been removed.
        if status.st_nlink <= 1 and not file.is_descriptor:
            return False
        return self.count_names(status) > 0

    def find_readers_of_original(self, file: ResolvedFile) -> set[int]:
        """Return the PIDs that would miss a write, because they have the layer's file open."""
        if self.is_shared(file):
            if _may_be_open(file.host_path):  # much cheaper than the search
                return _find_processes_with_open(file.host_path)
        elif self._was_original_open.get(file.status.st_ino):
            return _find_processes_with_open(file.host_path + DELETED_SUFFIX)
        return set()

    def copy_up(self, file: ResolvedFile) -> ResolvedFile:
        """Return a file that is safe to change; copy it first if it is shared. Raises OSError."""
        if not self.is_shared(file):
            return file
        real_path = os.path.realpath(file.host_path)
        host_path = real_path.removesuffix(DELETED_SUFFIX)
        with open(self._list_path) as lock:
            # Each command that enters the container has its own tracer, which may be copying too.
            fcntl.flock(lock, fcntl.LOCK_EX)
            status = os.lstat(host_path)
            # If a descriptor's file has been unlinked, another file has its path now. That file
            # is used instead only if it is a copy that this tracer made.
            was_unlinked = host_path != real_path
            is_own_copy = status.st_ino in self._was_original_open
            if was_unlinked and not is_own_copy:
                raise failure(errno.ESTALE)
            is_still_shared = self.count_names(status) > 0
            if is_still_shared:
                self._replace_with_copy(host_path)
        return ResolvedFile(file.path, host_path, os.lstat(host_path))

    def _replace_with_copy(self, host_path: bytes) -> None:
        """Replace a hard link into a layer atomically, and keep the times of its directory."""
        directory = os.path.dirname(host_path)
        directory_status = os.stat(directory)
        is_open = _may_be_open(host_path)
        partial_copy = self._list_path + b".partial"
        sparse_files.copy_file(host_path, partial_copy)
        self._was_original_open[os.stat(partial_copy).st_ino] = is_open
        os.rename(partial_copy, host_path)
        os.utime(directory, ns=(directory_status.st_atime_ns, directory_status.st_mtime_ns))


def _may_be_open(host_path: bytes) -> bool:
    """Return False if no process has a file open. Only then does Linux grant a write lease."""
    with open(host_path, "rb") as file:
        try:
            # An open during the lease sends a signal, which must be one that the tracer ignores.
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGCHLD)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except OSError:
            return True
    return False


def _find_processes_with_open(link_target: bytes) -> set[int]:
    """Return the PIDs with a descriptor whose link in /proc has this target."""
    pids = set()
    for pid in filter(bytes.isdigit, os.listdir(b"/proc")):
        links = b"/proc/%s/fd/" % pid
        with suppress(OSError):  # the process has exited, or is another user's
            for descriptor in os.listdir(links):
                with suppress(FileNotFoundError):  # the descriptor was closed meanwhile
                    if os.readlink(links + descriptor) == link_target:
                        pids.add(int(pid))
    return pids
