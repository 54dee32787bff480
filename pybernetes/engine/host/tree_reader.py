"""Reads directory trees as a `tree_stream`.

The stream is used to copy and to pack volumes and layers.

Containers may change a tree while it is read. Each entry is therefore opened once, relative to its
directory and without following a symlink, and is then used only through that descriptor.
"""

import errno
import os
import stat
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pybernetes.linux import sparse_files
from pybernetes.linux.xattrs import xattr_names

from .tree_stream import FileChunk, FileHeader, TreeItem, check_depth, closing_descriptor

CHUNK_BYTES_MAX: Final = 1 << 20
SELINUX_LABEL: Final = "security.selinux"
"""The one extended attribute that is not read, because the host assigns it."""
BITS_TO_READ: Final = {stat.S_IFREG: stat.S_IRUSR, stat.S_IFDIR: stat.S_IRUSR | stat.S_IXUSR}
"""The mode bits that an owner needs to read a file, by file type."""
OWNER_BITS_SHIFT: Final = 6
"""Shifting an owner's mode bits right by this gives access(2)'s flags: S_IRUSR becomes R_OK."""


def read_trees(
    directory: Path, names: Iterable[str], as_of_ns: int | None = None
) -> Iterator[TreeItem]:
    """Yield the headers and chunks of the entries `names` in a directory, recursively.

    Raises OSError, whose `filename` is the Path of the entry. An entry that has changed since the
    time `as_of_ns` is an error too.
    """
    with closing_descriptor(os.open(directory, os.O_PATH)) as descriptor:
        try:
            yield from _Reader(as_of_ns).read_entries(_PinnedFile(descriptor), names, depth=0)
        except OSError as error:
            _prepend_to_filename(error, directory)
            raise


def _prepend_to_filename(error: OSError, path: Path) -> None:
    """Put `path` in front of an error's `filename`, as the error passes each directory level.

    A `filename` that is not a Path comes from a system call, and is replaced.
    """
    if isinstance(error.filename, Path):
        error.filename = path / error.filename
    else:
        error.filename = path


class _PinnedFile:
    """A file behind an O_PATH descriptor, which a container cannot swap for another."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.path = f"/proc/self/fd/{descriptor}"
        self.info = os.fstat(descriptor)

    @contextmanager
    def allow_reading(self) -> Iterator[None]:
        """Make an unreadable file readable for a block, by changing its mode.

        Keep the block brief: if this process is killed in it, the file keeps the changed mode.
        """
        missing_bits = _missing_read_bits(self.info)
        if not missing_bits or os.access(self.path, missing_bits >> OWNER_BITS_SHIFT):
            yield
            return
        mode = stat.S_IMODE(self.info.st_mode)
        os.chmod(self.path, mode | missing_bits)
        try:
            yield
        finally:
            os.chmod(self.path, mode)

    def read_xattrs(self) -> list[tuple[bytes, bytes]]:
        with self.allow_reading():
            names = sorted(name for name in xattr_names(self.path) if name != SELINUX_LABEL)
            return [(os.fsencode(name), os.getxattr(self.path, name)) for name in names]

    def read_chunks(self) -> Iterator[FileChunk]:
        """Yield the content without its holes, up to the size that the file had at first."""
        with self.allow_reading():
            descriptor = os.open(self.path, os.O_RDONLY)
        with closing_descriptor(descriptor):
            parts = sparse_files.read_data(
                descriptor, self.info.st_size, chunk_bytes_max=CHUNK_BYTES_MAX
            )
            for offset, content in parts:
                yield FileChunk(offset, content)


class _Reader:
    """One depth-first walk. The content of a file with several hard links is yielded only once."""

    def __init__(self, as_of_ns: int | None) -> None:
        self._as_of_ns = as_of_ns
        self._link_numbers: dict[tuple[int, int], int] = {}
        """A serial number, from 1, for each file with hard links, by its device and inode.

        The headers of all links to one file carry that number as their `inode`.
        """

    def read_entries(
        self, parent: _PinnedFile, names: Iterable[str], depth: int
    ) -> Iterator[TreeItem]:
        for name in sorted(names):
            try:
                descriptor = _open_entry(parent, name)
                if descriptor is None:
                    continue
                with closing_descriptor(descriptor):
                    yield from self._read_file(_PinnedFile(descriptor), name, depth)
                    self._require_unchanged(os.fstat(descriptor))
            except OSError as error:
                _prepend_to_filename(error, Path(name))
                raise

    def _read_file(self, file: _PinnedFile, name: str, depth: int) -> Iterator[TreeItem]:
        header = _read_header(file, name, depth)
        is_directory = stat.S_ISDIR(header.mode)
        is_first_link = True
        if file.info.st_nlink > 1 and not is_directory:
            identity = (file.info.st_dev, file.info.st_ino)
            is_first_link = identity not in self._link_numbers
            header.inode = self._link_numbers.setdefault(identity, len(self._link_numbers) + 1)
        yield header
        if is_directory:
            check_depth(depth)
            with file.allow_reading():
                names = os.listdir(file.path)
            yield from self.read_entries(file, names, depth + 1)
        elif is_first_link and header.size:
            yield from file.read_chunks()

    def _require_unchanged(self, info: os.stat_result) -> None:
        """Raise OSError if the file has changed since `as_of_ns`."""
        if self._as_of_ns is None:
            return
        # The chmod in `allow_reading` changes an unreadable file's ctime, so use its mtime instead.
        changed_ns = info.st_mtime_ns if _missing_read_bits(info) else info.st_ctime_ns
        # A time in the future only means that the clock was set back.
        if self._as_of_ns < changed_ns <= time.time_ns():
            raise OSError(errno.EBUSY, "a process that was not paused has changed it")


def _open_entry(parent: _PinnedFile, name: str) -> int | None:
    """Open an entry with O_PATH; None if a container has removed it since it was listed."""
    try:
        with parent.allow_reading():
            return os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent.descriptor)
    except FileNotFoundError:
        return None


def _read_header(file: _PinnedFile, name: str, depth: int) -> FileHeader:
    info = file.info
    header = FileHeader(
        depth=depth,
        name=os.fsencode(name),
        mode=info.st_mode,
        uid=info.st_uid,
        gid=info.st_gid,
        times_ns=(info.st_atime_ns, info.st_mtime_ns),
        device=info.st_rdev,
    )
    if stat.S_ISLNK(info.st_mode):
        # With an empty path, readlink reads the symlink that the descriptor itself refers to.
        header.target = os.readlink(b"", dir_fd=file.descriptor)
    else:
        header.xattrs = file.read_xattrs()
    if stat.S_ISREG(info.st_mode):
        header.size = info.st_size
    return header


def _missing_read_bits(info: os.stat_result) -> int:
    """Return the BITS_TO_READ that a file lacks."""
    return BITS_TO_READ.get(stat.S_IFMT(info.st_mode), 0) & ~info.st_mode
