"""A container's root directory without overlayfs: hard links to the files of its image's layers.

The tracer replaces a link by a copy before the container changes the file. It knows the links by
their inode numbers, which stay valid because the layers are locked. A process that has the file
open would keep reading the link, so data files, such as logs, are copied from the start.
No symlink is followed here.
"""

import errno
import fcntl
import os
import re
import shutil
import signal
import stat
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import Ownership
from pybernetes.primitives.cached import cached_property

from ...layer_stack import visible_entries
from .thread import failure

DELETED = b" (deleted)"
CANNOT_LINK = (errno.EXDEV, errno.EMLINK, errno.EPERM)
CODE = re.compile(
    r"^(/usr(/local)?|/opt/[^/]+)?/(s?bin|include|lib\w*|share)/|^/var/lib/(dpkg|rpm)/"
    r"|/(node_modules|site-packages)/|\.(class|h|jar|js|php|pyc?|rb|so[.\d]*|ts)$"
)
"""The paths of files that programs do not change in place while others read them."""
DATA_BYTES_MAX, FILE_BYTES_MIN = 16 << 20, 8 << 10
"""How much a start copies of the other files, and what each of them counts at least."""


def assemble(layers: Sequence[str], scratch: str) -> None:
    """Create `root` in a scratch directory from layers, topmost first. Raises OSError."""
    shared, copies, room_bytes = array("Q"), dict[int, str](), DATA_BYTES_MAX
    directories = [(top := f"{scratch}/root", layers)]
    for directory, sources in directories:  # which grows, so that shallow files are copied first
        os.mkdir(directory)
        for name, found in visible_entries(sources).items():
            path, source = f"{directory}/{name}", found[0]
            if source.is_dir(follow_symlinks=False):
                directories.append((path, [each.path for each in found]))
            elif source.is_symlink():
                os.symlink(os.readlink(source), path)
            elif stat.S_ISFIFO(mode := source.stat().st_mode):
                os.mkfifo(path)
                os.chmod(path, stat.S_IMODE(mode))  # regardless of the umask
            elif stat.S_ISREG(mode):
                if not mode & stat.S_IRUSR:  # such as /etc/shadow, which its root must read
                    os.chmod(source, stat.S_IMODE(mode) | stat.S_IRUSR)
                size = max(source.stat().st_size, FILE_BYTES_MIN)
                is_data = size <= room_bytes / 2 and not CODE.search(path[len(top) :])
                if is_data := is_data and not (mode & 0o111 and size > FILE_BYTES_MIN):
                    room_bytes -= size
                if link(source.path, path, copies, is_copied=is_data):
                    shared.append(source.stat().st_ino)
    for directory, sources in directories:
        original = os.stat(sources[0])
        record = ownership_records.read(sources[0], original.st_mode)
        if directory == top:
            record = Ownership(0, 0, stat.S_IFDIR | 0o755)
        if record:
            ownership_records.write(directory, record)
        else:  # the container's root may write to it
            os.chmod(directory, stat.S_IMODE(original.st_mode) | stat.S_IRWXU)
        os.utime(directory, ns=(original.st_atime_ns, original.st_mtime_ns))
    with open(f"{scratch}/shared", "wb") as file:
        shared.tofile(file)


def link_or_copy(source: str, path: str) -> None:
    """Create a hard link, or a copy where the file system refuses the link. Raises OSError."""
    link(source, path, {})


def link(source: str, path: str, copies: dict[int, str], *, is_copied: bool = False) -> bool:
    """Link a file and return True, or copy it once for all its names, as on another file system."""
    try:
        if not is_copied:
            os.link(source, path)
            return True
    except OSError as error:
        if error.errno not in CANNOT_LINK:
            raise
    if (first := copies.setdefault(os.stat(source).st_ino, path)) != path:
        link(first, path, {})
    else:
        shutil.copy2(source, path)
    return False


class SharedFiles:
    """The files that a container shares with its layers."""

    def __init__(self, scratch: bytes) -> None:
        self._list = scratch + b"/shared"
        self._copies: dict[int, bool] = {}
        """Whether a layer's file was open when it was copied, by the inode of the copy."""

    @cached_property
    def _ids(self) -> tuple[int, Sequence[int]]:
        if not os.path.exists(self._list):  # it has no image
            return 0, ()
        with open(self._list, "rb") as file:
            return os.fstat(file.fileno()).st_dev, array("Q", sorted(array("Q", file.read())))

    def names(self, info: os.stat_result) -> int:
        """Return how many names the image has for a file; 0 if it is not one of these."""
        device, inodes = self._ids
        if info.st_dev != device or not stat.S_ISREG(info.st_mode):
            return 0
        return bisect_right(inodes, info.st_ino) - bisect_left(inodes, info.st_ino)

    def readers(self, path: bytes, info: os.stat_result) -> set[int]:
        """Return the processes that have opened a layer's file by this path of the host."""
        is_shared = info.st_nlink > 1 and self.names(info)
        if not (_is_open(path) if is_shared else self._copies.get(info.st_ino)):
            return set()
        readers, shown = set(), path if is_shared else path + DELETED
        for pid in filter(bytes.isdigit, os.listdir(b"/proc")):
            with suppress(OSError):  # it has exited, or is another user's
                for name in os.listdir(links := b"/proc/%s/fd/" % pid):
                    with suppress(FileNotFoundError):
                        readers |= {int(pid)} if os.readlink(links + name) == shown else set()
        return readers

    def copy_up(self, path: bytes) -> bytes:
        """Replace one by a copy, and return its path. Raises OSError."""
        named, partial = os.path.realpath(path), self._list + b".partial"
        path = named.removesuffix(DELETED)
        with open(self._list) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # each command that enters has a tracer of its own
            info = os.lstat(path)
            if path != named and info.st_ino not in self._copies:  # another file has replaced it
                raise failure(errno.ESTALE)
            if self.names(info):
                parent, is_open = os.stat(directory := os.path.dirname(path)), _is_open(path)
                shutil.copy2(path, partial)
                self._copies[os.stat(partial).st_ino] = is_open
                os.rename(partial, path)
                os.utime(directory, ns=(parent.st_atime_ns, parent.st_mtime_ns))
        return path


def _is_open(path: bytes) -> bool:
    """Return whether any process may have a file open."""
    with open(path, "rb") as file, suppress(OSError):
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGCHLD)  # which the tracer ignores
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        return False
    return True
