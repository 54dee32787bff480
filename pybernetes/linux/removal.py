"""Removes a directory tree without ever crossing a mount. Every recursive removal uses this.

Device numbers cannot show a bind mount of the same file system, and the mount table may change
during a removal. So the kernel is asked about each directory: rmdir fails with EBUSY on a mount
point, and only a directory on which it fails with ENOTEMPTY is entered.

Only one directory is open at a time, and nothing recurses, so a tree may have any depth.
"""

import errno
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from . import is_gvisor
from .files import DIRECTORY_FLAGS

NFS_OPEN_FILE_PREFIX = ".nfs"
"""The prefix of the name that NFS gives to a deleted file that is still open.

Deleting such a file fails with EBUSY, which must not be mistaken for a mount point.
"""


class ForeignMountError(OSError):
    """A tree cannot be removed, because something is mounted in it."""

    def __init__(self, mount_points: Sequence[str]) -> None:
        super().__init__(
            f"something is mounted on {', '.join(mount_points)}."
            " Its files were not deleted; unmount it, and try again"
        )


def require_no_mounts(*paths: str | os.PathLike[str]) -> None:
    """Raise ForeignMountError with every mount in these trees, before a removal of them begins."""
    from . import mounting  # ctypes is slow to import

    mount_points = set[str]()
    for path in paths:
        if not os.path.islink(path):
            mount_points.update(mount.path for mount in mounting.below(path))
    if mount_points:
        raise ForeignMountError(sorted(mount_points))


def remove_tree(path: str | os.PathLike[str]) -> None:
    """Remove a file, a symlink or a whole directory, whatever its modes, if it exists.

    Raises ForeignMountError at the first mount, and OSError. The removal can then be repeated.
    """
    # Under gVisor, rmdir on a mount point fails with ENOTEMPTY if the mount hides any entries. So
    # the mount table is checked there first.
    if is_gvisor():
        require_no_mounts(path)
    removal = _Removal()
    try:
        removal.run(os.fspath(path))
    finally:
        removal.close()


class _Level(NamedTuple):
    """A directory that is being emptied."""

    name: str
    info: os.stat_result
    remaining: list[str]


class _Removal:
    """A depth-first walk that removes what it visits."""

    def __init__(self) -> None:
        self._levels: list[_Level] = []
        """The directories from the top of the tree down to the one that is being emptied."""
        self._directory_fd: int | None = None
        """The descriptor of the last of `_levels`; None while there is none."""
        self._entry_name = ""
        """The entry of that level that is being removed."""

    def run(self, top: str) -> None:
        try:
            self._visit(top)
            while self._levels:
                if remaining := self._levels[-1].remaining:
                    self._visit(remaining.pop())
                else:
                    self._leave()
        except OSError as error:
            names = [level.name for level in self._levels]
            error.filename = "/".join([*names, self._entry_name])
            if error.errno == errno.EBUSY and not self._entry_name.startswith(NFS_OPEN_FILE_PREFIX):
                raise ForeignMountError([error.filename]) from None
            raise

    def close(self) -> None:
        self._replace_directory_fd(None)

    def _visit(self, name: str) -> None:
        """Remove an entry of the current directory, or enter it if it has entries itself."""
        self._entry_name = name
        with suppress(FileNotFoundError):  # another process is removing it too
            mode = os.lstat(name, dir_fd=self._directory_fd).st_mode
            if not stat.S_ISDIR(mode):
                os.unlink(name, dir_fd=self._directory_fd)
            elif not self._remove_if_empty(name):
                self._enter(name)

    def _remove_if_empty(self, name: str) -> bool:
        """Return whether a directory was removed. Raises OSError with EBUSY on a mount point."""
        try:
            os.rmdir(name, dir_fd=self._directory_fd)
        except OSError as error:
            if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
                return False
            raise
        return True

    def _enter(self, name: str) -> None:
        try:
            directory = os.open(name, DIRECTORY_FLAGS, dir_fd=self._directory_fd)
        except PermissionError:
            os.chmod(name, stat.S_IRWXU, dir_fd=self._directory_fd)
            directory = os.open(name, DIRECTORY_FLAGS, dir_fd=self._directory_fd)
        try:
            # Try rmdir again: it raises EBUSY if something was mounted here just before the open. A
            # later mount is harmless, because the descriptor keeps referring to this directory.
            if self._remove_if_empty(name):
                return
            info = os.fstat(directory)
            if info.st_mode & stat.S_IRWXU != stat.S_IRWXU:
                os.fchmod(directory, stat.S_IRWXU)
            self._levels.append(_Level(name, info, remaining=os.listdir(directory)))
            self._replace_directory_fd(os.dup(directory))
        finally:
            os.close(directory)

    def _leave(self) -> None:
        """Go up from the directory that has been emptied, and remove it."""
        self._entry_name = self._levels.pop().name
        if self._levels:
            parent = os.open("..", DIRECTORY_FLAGS, dir_fd=self._directory_fd)
            self._replace_directory_fd(parent)
            if not os.path.samestat(os.fstat(parent), self._levels[-1].info):
                raise OSError(errno.ESTALE, "moved or covered by a mount during its removal")
        else:
            self._replace_directory_fd(None)
        with suppress(FileNotFoundError):  # another process is removing it too
            os.rmdir(self._entry_name, dir_fd=self._directory_fd)

    def _replace_directory_fd(self, directory: int | None) -> None:
        if self._directory_fd is not None:
            os.close(self._directory_fd)
        self._directory_fd = directory
