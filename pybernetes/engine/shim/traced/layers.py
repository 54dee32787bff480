"""A container's root directory without overlayfs: hard links to the files of its image's layers.

The tracer replaces a link by a copy before the container changes the file. It knows the links by
their inode numbers, which stay valid because the layers are locked. No symlink is followed here.
Source: kernel, Documentation/filesystems/overlayfs.rst; OCI image specification, layer.md.
"""

import errno
import fcntl
import os
import shutil
import stat
from array import array
from collections.abc import Sequence

from pybernetes.primitives.cached import cached_property

WHITEOUT, OPAQUE = ".wh.", ".wh..wh..opq"
CANNOT_LINK = (errno.EXDEV, errno.EMLINK, errno.EPERM)


def assemble(layers: Sequence[str], scratch: str) -> None:
    """Create `root` in a scratch directory from layers, topmost first. Raises OSError."""
    shared, copies = array("Q"), dict[int, str]()
    pending = [(f"{scratch}/root", layers)]
    directories: list[tuple[str, os.stat_result]] = []
    while pending:
        directory, sources = pending.pop()
        os.mkdir(directory)
        directories.append((directory, os.stat(sources[0])))
        for name, found in _visible(sources).items():
            path, source = f"{directory}/{name}", found[0]
            if source.is_dir(follow_symlinks=False):
                pending.append((path, [each.path for each in found]))
            elif source.is_symlink():
                os.symlink(os.readlink(source), path)
            elif stat.S_ISFIFO(mode := source.stat().st_mode):
                os.mkfifo(path)
                os.chmod(path, stat.S_IMODE(mode))  # regardless of the umask
            elif stat.S_ISREG(mode):
                if not mode & stat.S_IRUSR:  # such as /etc/shadow, which its root must read
                    os.chmod(source, stat.S_IMODE(mode) | stat.S_IRUSR)
                if link(source.path, path, copies):
                    shared.append(os.lstat(path).st_ino)
    for directory, original in directories:  # the container's root may write to all of them
        os.chmod(directory, stat.S_IMODE(original.st_mode) | stat.S_IRWXU)
        os.utime(directory, ns=(original.st_atime_ns, original.st_mtime_ns))
    with open(f"{scratch}/shared", "wb") as file:
        shared.tofile(file)


def link(source: str, path: str, copies: dict[int, str]) -> bool:
    """Link a file and return True; on another file system, copy it once for all its names."""
    try:
        os.link(source, path)
    except OSError as error:
        if error.errno not in CANNOT_LINK:
            raise
        if (first := copies.setdefault(os.stat(source).st_ino, path)) != path:
            link(first, path, {})
        else:
            shutil.copy2(source, path)
        return False
    return True


class SharedFiles:
    """The files that a container shares with its layers."""

    def __init__(self, scratch: bytes) -> None:
        self._list = scratch + b"/shared"

    @cached_property
    def _ids(self) -> tuple[int, frozenset[int]]:
        if not os.path.exists(self._list):  # it has no image
            return 0, frozenset()
        with open(self._list, "rb") as file:
            return os.fstat(file.fileno()).st_dev, frozenset(array("Q", file.read()))

    def has(self, path: bytes, *, follow: bool = True) -> bool:
        """Return whether a path of the host is one of them."""
        try:
            found = os.stat(path, follow_symlinks=follow)
        except FileNotFoundError:
            return False
        # A descriptor may still lead to a file whose link the container has removed.
        is_linked = stat.S_ISREG(found.st_mode) and (follow or found.st_nlink > 1)
        return is_linked and found.st_dev == self._ids[0] and found.st_ino in self._ids[1]

    def copy_up(self, path: bytes) -> bytes:
        """Replace one by a copy, and return its path. Raises OSError."""
        path, partial = os.path.realpath(path).removesuffix(b" (deleted)"), self._list + b".partial"
        with open(self._list) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # each command that enters has a tracer of its own
            if self.has(path):
                shutil.copy2(path, partial)
                os.rename(partial, path)
        return path


def _visible(sources: Sequence[str]) -> dict[str, list[os.DirEntry[str]]]:
    """Return the entries of a directory in all layers: one file, or the directories to merge."""
    visible: dict[str, list[os.DirEntry[str]]] = {}
    hidden: set[str] = set()
    for source in sources:
        with os.scandir(source) as listing:
            entries = list(listing)
        for each in entries:
            if each.name in hidden or each.name.startswith(WHITEOUT):
                continue
            if each.is_dir(follow_symlinks=False):
                visible.setdefault(each.name, []).append(each)
            else:
                hidden.add(each.name)
                if not _is_whiteout(each):
                    visible.setdefault(each.name, [each])
        marks = {each.name for each in entries if each.name.startswith(WHITEOUT)}
        if OPAQUE in marks or _attribute(source, "opaque") == b"y":
            break
        hidden.update(each.removeprefix(WHITEOUT) for each in marks)
    return visible


def _is_whiteout(entry: os.DirEntry[str]) -> bool:
    found = entry.stat(follow_symlinks=False)
    if stat.S_ISREG(found.st_mode) and found.st_mode & stat.S_IRUSR and not found.st_size:
        return bool(_attribute(entry.path, "whiteout"))
    return stat.S_ISCHR(found.st_mode)


def _attribute(path: str, name: str) -> bytes:
    try:
        return os.getxattr(path, f"user.overlay.{name}")
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return b""
