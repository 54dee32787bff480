"""A program that copies, converts or removes the directory of a volume or an image layer.

It is a process of its own so that the agent can stop it, and so that in a rootless cluster it can
enter a user namespace, where it may read and own the files of every container user.

Containers may change the source during a copy. Each entry is therefore opened once, relative to
its directory and without following a symlink, and is then used only through that descriptor.
"""

import errno
import os
import shutil
import stat
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from ..host import folders, usage, volume_owners
from ..host.user_namespace import Ids

DEPTH_MAX: Final = 256
"""The deepest directory that is copied; each level costs a descriptor and stack frames."""
_SELINUX_LABEL: Final = "security.selinux"
"""The one extended attribute that is not copied, because the host assigns it."""


def copy(source: Path, partial: Path, target: Path) -> None:
    """Copy a tree to `partial`, and rename it to `target` when complete. Raises OSError."""
    remove(partial)
    _require_space(source, target.parent)
    try:
        with _opened(source) as root:
            _copy_entry(root, str(partial), {}, 0, None)
        folders.sync(partial)
    except OSError:
        remove(partial)
        raise
    partial.rename(target)
    parent = os.open(target.parent, os.O_RDONLY)
    try:
        os.fsync(parent)
    finally:
        os.close(parent)


def copy_for(source: Path, target: Path, owner: Ids) -> None:
    """Fill `target` with copies of the entries of `source`, all with one owner. Raises OSError."""
    _require_space(source, target)
    linked: dict[tuple[int, int], str] = {}
    for name in os.listdir(source):
        with _opened(source / name) as entry:
            _copy_entry(entry, f"{target}/{name}", linked, 1, owner)


def remove(path: Path) -> None:
    """Remove a tree, if any. Raises OSError."""
    if path.exists():
        folders.remove(path)


def _require_space(source: Path, directory: Path) -> None:
    """Do not fill the disk, which would evict pods, on every attempt."""
    if (needed := usage.of_directory(source).bytes) > shutil.disk_usage(directory).free:
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)}: the copy needs {needed} bytes")


def _copy_entry(
    entry: int, target: str, linked: dict[tuple[int, int], str], depth: int, owner: Ids | None
) -> None:
    """Copy the open `entry`; `linked` has the copies of files with hard links, by inode."""
    info, source = os.fstat(entry), f"/proc/self/fd/{entry}"
    if stat.S_ISDIR(info.st_mode):
        if depth > DEPTH_MAX:
            raise OSError(errno.ELOOP, f"directories are nested more than {DEPTH_MAX} deep")
        os.mkdir(target, 0o700)
        for name in os.listdir(source):
            # a container may have removed the entry since it was listed
            with suppress(_Vanished), _opened(name, entry) as child:
                _copy_entry(child, f"{target}/{name}", linked, depth + 1, owner)
    elif (first := linked.get(inode := (info.st_dev, info.st_ino))) is not None:
        os.link(first, target, follow_symlinks=False)
        return
    else:
        if info.st_nlink > 1:
            linked[inode] = target
        if stat.S_ISLNK(info.st_mode):
            os.symlink(os.readlink("", dir_fd=entry), target)
        elif stat.S_ISREG(info.st_mode):
            _copy_data(source, target, info.st_size)
        else:
            os.mknod(target, info.st_mode, info.st_rdev)
    _copy_metadata(source, target, info, owner or Ids(info.st_uid, info.st_gid))


def _copy_data(source: str, target: str, size: int) -> None:
    """Copy the first `size` bytes of a file, and keep its holes."""
    with open(source, "rb", buffering=0) as reader, open(target, "xb", buffering=0) as writer:
        offset = 0
        while offset < size:
            try:
                offset = reader.seek(offset, os.SEEK_DATA)
                end = min(size, reader.seek(offset, os.SEEK_HOLE))
            except OSError as error:
                if error.errno != errno.ENXIO:  # ENXIO: there is no more data
                    raise
                break
            writer.seek(offset)
            count = os.sendfile(writer.fileno(), reader.fileno(), offset, max(0, end - offset))
            if not count:
                break
            offset += count
        writer.truncate(size)


def _copy_metadata(source: str, target: str, info: os.stat_result, owner: Ids) -> None:
    """Set the owner first, because that clears setuid bits and file capabilities."""
    os.chown(target, *owner, follow_symlinks=False)
    if not stat.S_ISLNK(info.st_mode):
        for name in _attribute_names(source):
            os.setxattr(target, name, os.getxattr(source, name))
        os.chmod(target, stat.S_IMODE(info.st_mode))
    os.utime(target, ns=(info.st_atime_ns, info.st_mtime_ns), follow_symlinks=False)


def _attribute_names(path: str) -> list[str]:
    try:
        return [name for name in os.listxattr(path) if name != _SELINUX_LABEL]
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


class _Vanished(FileNotFoundError):
    """An entry of the source no longer exists."""


@contextmanager
def _opened(name: str | Path, directory: int | None = None) -> Iterator[int]:
    try:
        descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)
    except FileNotFoundError as error:
        raise _Vanished(error.errno, error.strerror) from error
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _exit_with_agent() -> None:
    """Exit when standard input is closed, so that a restarted agent finds no copy running."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main(*arguments: str) -> None:
    """Run a command; exit with the cause of a failure."""
    from ..runtime.process.shim import users  # Linux only; `remove` also runs on macOS
    from ..runtime.process.shim.system import StartError

    if os.geteuid() != 0:
        with suppress(StartError):  # without user namespaces, this user owns every file
            users.enter_own()
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    try:
        match arguments:
            case ("copy", source, partial, target):
                copy(Path(source), Path(partial), Path(target))
            case ("copy-for", source, target, *ids):
                copy_for(Path(source), Path(target), Ids(*map(int, ids)))
            case ("convert", path, *ids):
                old, new = (Ids(*map(int, each)) for each in (ids[:2], ids[2:]))
                volume_owners.convert(Path(path), old, new)
            case ("remove", path):
                folders.remove_own(Path(path))
    except OSError as error:
        sys.exit(error.strerror or str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
