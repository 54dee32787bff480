"""subPath mounts: holds the path open, so that it cannot be swapped after it was checked.

A container may replace a directory with a symlink at any time. So each path component is opened
without following symlinks, and the result is bind-mounted where no container can change it. The
runtime is given that bind mount. Source: Kubernetes pkg/volume/util/subpath/subpath_linux.go.
"""

import os
import stat
from collections.abc import Callable
from pathlib import Path

from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux import mounting, ownership_records
from pybernetes.linux.files import O_PATH, path_of

from ..core.pods.environment import ConfigError
from .ownership import record_of

OPEN_FLAGS = O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


def open_inside(volume: Path, relative: str) -> int:
    """Open a path inside a volume; the caller must close the descriptor.

    Raises OSError, or ConfigError for a path that escapes the volume.
    """
    return _descend(volume, relative, _open_component)


def open_or_create_inside(volume: Path, relative: str, owners: OwnerKeeping) -> int:
    """Like `open_inside`, but create missing directories, with the volume's mode."""
    record = record_of(volume, owners)
    mode = stat.S_IMODE(record.mode if record else volume.stat().st_mode)

    def open_or_create(dir_fd: int, name: str) -> int:
        try:
            return _open_component(dir_fd, name)
        except FileNotFoundError:
            return _create_component(dir_fd, name, mode, owners)

    return _descend(volume, relative, open_or_create)


def bind_descriptor(descriptor: int, target: Path) -> Path:
    """Bind-mount an open descriptor at `target`, replacing any mount there. Raises OSError."""
    target.parent.mkdir(parents=True, exist_ok=True)
    mounting.unmount_below(target)
    # The mount point must be a directory if the source is one, and otherwise a file.
    if stat.S_ISDIR(os.fstat(descriptor).st_mode):
        if not target.is_dir():
            target.unlink(missing_ok=True)
            target.mkdir()
    else:
        if target.is_dir():
            target.rmdir()
        target.touch()
    mounting.mount(path_of(descriptor), target, flags=mounting.MS.BIND | mounting.MS.REC)
    return target


def _descend(volume: Path, relative: str, open_component: Callable[[int, str], int]) -> int:
    """Resolve a path in a volume, open its components in turn, and return the last descriptor."""
    root = Path(os.path.realpath(volume))
    path = Path(os.path.realpath(root / relative))  # the only place where symlinks are followed
    if not path.is_relative_to(root):
        raise ConfigError("the path points outside its volume")
    current_fd = os.open(root, OPEN_FLAGS)
    for name in path.relative_to(root).parts:
        try:
            child_fd = open_component(current_fd, name)
        finally:
            os.close(current_fd)
        current_fd = child_fd
    return current_fd


def _open_component(dir_fd: int, name: str) -> int:
    fd = os.open(name, OPEN_FLAGS, dir_fd=dir_fd)
    if stat.S_ISLNK(os.fstat(fd).st_mode):  # replaced by a symlink since it was resolved
        os.close(fd)
        raise ConfigError("the path contains a symlink that was created concurrently")
    return fd


def _create_component(dir_fd: int, name: str, mode: int, owners: OwnerKeeping) -> int:
    """Create a directory with `mode` inside an open directory, and return its descriptor."""
    os.mkdir(name, dir_fd=dir_fd)
    fd = _open_component(dir_fd, name)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        os.chmod(path_of(fd), mode)
        # If the parent has a record, the new directory needs one too. It belongs to root, and
        # inherits the group of a setgid parent.
        if parent_record := record_of(path_of(dir_fd), owners):
            group = parent_record.gid if parent_record.mode & stat.S_ISGID else 0
            record = ownership_records.Ownership(uid=0, gid=group, mode=stat.S_IFDIR | mode)
            ownership_records.write(path_of(fd), record)
    return fd
