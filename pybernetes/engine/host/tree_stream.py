"""Reads directory trees as a stream of records, and writes such a stream.

Containers may change a tree while it is read. Each entry is therefore opened once, relative to its
directory and without following a symlink, and is then used only through that descriptor.

A record has a depth and a name instead of a path, and writing it never replaces an entry. So no
stream can reach outside the directory that it is written to.
"""

import errno
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Annotated, Final

import msgspec

from pybernetes.linux import sparse_files
from pybernetes.linux.files import DIRECTORY_FLAGS
from pybernetes.linux.xattrs import xattr_names

DEPTH_MAX: Final = 256
"""The deepest directory; each level costs a descriptor and stack frames."""
DATA_BYTES_MAX: Final = 1 << 20
_SELINUX_LABEL: Final = "security.selinux"
"""The one extended attribute that is not read, because the host assigns it."""
_FILE_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL

Natural = Annotated[int, msgspec.Meta(ge=0)]


class Entry(msgspec.Struct, array_like=True, tag=0):
    """A file of any type, in the latest directory whose depth is one less."""

    depth: Natural
    name: bytes
    mode: Natural
    uid: Natural
    gid: Natural
    times_ns: tuple[int, int]
    """The access and modification times."""
    size: Natural = 0
    device: Natural = 0
    target: bytes = b""
    inode: Natural = 0
    """A number that the hard links of one file share; only the first has data. 0: there is one."""
    xattrs: list[tuple[bytes, bytes]] = []


class Data(msgspec.Struct, array_like=True, tag=1):
    """A part of the latest regular file. Parts that are missing are holes."""

    offset: Natural
    content: bytes


Record = Entry | Data
Refused = Callable[[str, OSError], None]
"""Handles a device or an extended attribute that cannot be created, given the entry's path."""


def read(directory: Path, names: Iterable[str], as_of_ns: int | None = None) -> Iterator[Record]:
    """Yield the records of these entries of a directory, and of all below them.

    Raises OSError, whose `filename` is the Path of the entry; also if that has changed since the
    time `as_of_ns`.
    """
    with _opened(os.open(directory, os.O_PATH)) as parent:
        try:
            yield from _Reader(as_of_ns).all(parent, os.fstat(parent), names, 0)
        except OSError as error:
            _prepend(directory, error)
            raise


def _prepend(path: Path, error: OSError) -> None:
    error.filename = path / error.filename if isinstance(error.filename, Path) else path


class _Reader:
    def __init__(self, as_of_ns: int | None) -> None:
        self._as_of_ns = as_of_ns
        self._inodes: dict[tuple[int, int], int] = {}

    def all(
        self, parent: int, info: os.stat_result, names: Iterable[str], depth: int
    ) -> Iterator[Record]:
        for name in sorted(names):
            try:
                try:
                    with _readable(parent, info):
                        descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
                except FileNotFoundError:  # a container has removed it since it was listed
                    continue
                with _opened(descriptor):
                    yield from self._one(descriptor, name, depth)
                    self._require_unchanged(os.fstat(descriptor))
            except OSError as error:
                _prepend(Path(name), error)
                raise

    def _one(self, descriptor: int, name: str, depth: int) -> Iterator[Record]:
        info, path = os.fstat(descriptor), f"/proc/self/fd/{descriptor}"
        times_ns = info.st_atime_ns, info.st_mtime_ns
        entry = Entry(depth, os.fsencode(name), info.st_mode, info.st_uid, info.st_gid, times_ns)
        entry.device, is_first = info.st_rdev, True
        if info.st_nlink > 1 and not stat.S_ISDIR(info.st_mode):
            is_first = (key := (info.st_dev, info.st_ino)) not in self._inodes
            entry.inode = self._inodes.setdefault(key, len(self._inodes) + 1)
        if stat.S_ISLNK(info.st_mode):
            entry.target = os.readlink(b"", dir_fd=descriptor)
        else:
            with _readable(descriptor, info):
                entry.xattrs = _xattrs(path)
        if stat.S_ISREG(info.st_mode):
            entry.size = info.st_size
        yield entry
        if stat.S_ISDIR(info.st_mode):
            _check_depth(depth)
            with _readable(descriptor, info):
                names = os.listdir(path)
            yield from self.all(descriptor, info, names, depth + 1)
        elif is_first and entry.size:
            with _readable(descriptor, info):
                file = os.open(path, os.O_RDONLY)
            yield from _data(file, entry.size)

    def _require_unchanged(self, info: os.stat_result) -> None:
        """`_readable` changes the ctime too. A future time means that the clock was set back."""
        changed_ns = info.st_mtime_ns if _missing_bits(info) else info.st_ctime_ns
        if self._as_of_ns is not None and self._as_of_ns < changed_ns <= time.time_ns():
            raise OSError(errno.EBUSY, "a process that was not paused has changed it")


def _missing_bits(info: os.stat_result) -> int:
    """Return the mode bits that the owner of an entry needs to read it, and that it lacks."""
    needed = {stat.S_IFREG: stat.S_IRUSR, stat.S_IFDIR: stat.S_IRUSR | stat.S_IXUSR}
    return needed.get(stat.S_IFMT(info.st_mode), 0) & ~info.st_mode


@contextmanager
def _readable(descriptor: int, info: os.stat_result) -> Iterator[None]:
    """Unless privileged, add the missing bits for a brief block: this process may be killed."""
    path, missing = f"/proc/self/fd/{descriptor}", _missing_bits(info)
    if not missing or os.access(path, missing // stat.S_IXUSR):
        yield
        return
    os.chmod(path, stat.S_IMODE(info.st_mode) | missing)
    try:
        yield
    finally:
        os.chmod(path, stat.S_IMODE(info.st_mode))


def _xattrs(path: str) -> list[tuple[bytes, bytes]]:
    names = sorted(name for name in xattr_names(path) if name != _SELINUX_LABEL)
    return [(os.fsencode(name), os.getxattr(path, name)) for name in names]


def _data(file: int, size: int) -> Iterator[Data]:
    """Yield the first `size` bytes of a file, without its holes, and close it."""
    with _opened(file):
        for offset, content in sparse_files.read_data(file, size, chunk_bytes_max=DATA_BYTES_MAX):
            yield Data(offset, content)


def write(directory: Path, records: Iterable[Record], refused: Refused | None = None) -> None:
    """Create new entries in a directory. Raises OSError, and ValueError for invalid records."""
    with (
        _opened(os.open(directory, DIRECTORY_FLAGS)) as root,
        closing(_Writer(root, refused)) as writer,
    ):
        for record in records:
            if isinstance(record, Entry):
                writer.finish(record.depth)
                writer.create(record)
            else:
                writer.add(record)
        writer.finish(0)
        for path, mode in writer.last_modes:
            os.chmod(path, mode, dir_fd=root)


class _Writer:
    def __init__(self, root: int, refused: Refused | None) -> None:
        self._root = root
        self._refused = refused
        self._open: list[tuple[int, Entry]] = []
        """The directories above the latest entry, and that entry if it is a file or a directory."""
        self._linked: dict[int, bytes] = {}
        self.last_modes: list[tuple[bytes, int]] = []
        """The directories that their owner cannot search, which later hard links may need to."""

    def create(self, entry: Entry) -> None:
        name, kind = entry.name, stat.S_IFMT(entry.mode)
        if name in (b"", b".", b"..") or b"/" in name:
            raise ValueError(f"the path {os.fsdecode(name)!r} leaves its directory")
        if entry.depth > sum(stat.S_ISDIR(each.mode) for _, each in self._open):
            raise ValueError(f"{os.fsdecode(name)!r} is in no directory")
        parent = self._open[-1][0] if self._open else self._root
        if (first := self._linked.get(entry.inode)) is not None:
            os.link(first, name, src_dir_fd=self._root, dst_dir_fd=parent, follow_symlinks=False)
            return
        path = self._path(entry)
        if kind == stat.S_IFDIR:
            _check_depth(entry.depth)
            os.mkdir(name, 0o700, dir_fd=parent)
            self._open.append((os.open(name, DIRECTORY_FLAGS, dir_fd=parent), entry))
        elif kind == stat.S_IFREG:
            self._open.append((file := os.open(name, _FILE_FLAGS, 0o600, dir_fd=parent), entry))
            os.ftruncate(file, entry.size)
        elif not self._create_special(entry, parent):
            return
        if entry.inode:
            self._linked[entry.inode] = path

    def _create_special(self, entry: Entry, parent: int) -> bool:
        if stat.S_ISLNK(entry.mode):
            os.symlink(entry.target, entry.name, dir_fd=parent)
        else:
            try:
                os.mknod(entry.name, stat.S_IFMT(entry.mode), entry.device, dir_fd=parent)
            except PermissionError as error:
                self._refuse(entry, error)
                return False
        self._set_metadata(b"/proc/self/fd/%d/%s" % (parent, entry.name), entry)
        return True

    def add(self, data: Data) -> None:
        file, entry = self._open[-1] if self._open else (-1, None)
        offset, content = data.offset, memoryview(data.content)
        if entry is None or not stat.S_ISREG(entry.mode) or offset + len(content) > entry.size:
            raise ValueError("there is data outside a file")
        while content:  # a nearly full disk may cause short writes
            count = os.pwrite(file, content, offset)
            offset, content = offset + count, content[count:]

    def finish(self, depth: int) -> None:
        """Complete the open entries at this depth and below."""
        while len(self._open) > depth:
            descriptor, entry = self._open.pop()
            if stat.S_ISDIR(entry.mode) and not entry.mode & stat.S_IXUSR:
                self.last_modes.append((self._path(entry), stat.S_IMODE(entry.mode)))
                entry = msgspec.structs.replace(entry, mode=entry.mode | stat.S_IXUSR)
            with _opened(descriptor):
                self._set_metadata(descriptor, entry)

    def _set_metadata(self, file: int | bytes, entry: Entry) -> None:
        """Set the owner first, because that clears setuid bits and file capabilities."""
        follows = isinstance(file, int)  # a descriptor allows nothing else
        os.chown(file, entry.uid, entry.gid, follow_symlinks=follows)
        if not stat.S_ISLNK(entry.mode):
            # An ACL comes last: it sets the mode, which may forbid setting the others.
            for name, value in sorted(entry.xattrs, key=lambda x: x[0].startswith(b"system.")):
                try:
                    os.setxattr(file, name, value)
                except OSError as error:
                    self._refuse(entry, error)
            os.chmod(file, stat.S_IMODE(entry.mode))
        os.utime(file, ns=entry.times_ns, follow_symlinks=follows)

    def _refuse(self, entry: Entry, error: OSError) -> None:
        if self._refused is None or error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise error
        self._refused(os.fsdecode(self._path(entry)), error)

    def _path(self, entry: Entry) -> bytes:
        return b"/".join((*(each.name for _, each in self._open), entry.name))

    def close(self) -> None:
        with ExitStack() as stack:
            for descriptor, _ in self._open:
                stack.callback(os.close, descriptor)


def _check_depth(depth: int) -> None:
    if depth > DEPTH_MAX:
        raise OSError(errno.ELOOP, f"directories are nested more than {DEPTH_MAX} deep")


@contextmanager
def _opened(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
