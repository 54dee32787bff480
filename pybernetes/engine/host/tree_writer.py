"""Recreates a directory tree from a `tree_stream`, much as tar extracts an archive.

A header has a depth and a name instead of a path, and writing it never replaces an entry. So no
stream can reach outside the directory that it is written to.

A file or directory stays open and private while its content arrives. The next header of the same
or a smaller depth finishes it: only then does it get its owner, mode and times.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pybernetes.linux.files import DIRECTORY_FLAGS

from .tree_stream import FileChunk, FileHeader, TreeItem, check_depth, closing_descriptor

NEW_FILE_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL

RefusalHandler = Callable[[str, OSError], None]
"""Handles a device or an extended attribute that cannot be created, given the entry's path."""


def write_trees(
    directory: Path, items: Iterable[TreeItem], on_refusal: RefusalHandler | None = None
) -> None:
    """Create new entries in a directory. Raises OSError, and ValueError for an invalid stream."""
    with (
        closing_descriptor(os.open(directory, DIRECTORY_FLAGS)) as root_fd,
        closing(_Writer(root_fd, on_refusal)) as writer,
    ):
        for item in items:
            if isinstance(item, FileHeader):
                writer.create(item)
            else:
                writer.write_chunk(item)
        writer.finish()


class _UnfinishedFile(NamedTuple):
    descriptor: int
    header: FileHeader


class _Writer:
    def __init__(self, root_fd: int, on_refusal: RefusalHandler | None) -> None:
        self._root_fd = root_fd
        self._on_refusal = on_refusal
        self._unfinished: list[_UnfinishedFile] = []
        """The directories above the latest entry, and that entry if it is a file or a directory."""
        self._first_path_by_inode: dict[int, bytes] = {}
        """Only files with hard links are listed."""
        self._deferred_modes: dict[bytes, int] = {}
        """The final modes of directories that their owner may not search (no u+x), by path.

        They are set at the very end, since a later hard link may need a file in such a directory.
        """

    def create(self, header: FileHeader) -> None:
        self._finish_files_from_depth(header.depth)
        self._check_name_and_depth(header)
        name = header.name
        parent_fd = self._unfinished[-1].descriptor if self._unfinished else self._root_fd
        if first_path := self._first_path_by_inode.get(header.inode):
            os.link(
                first_path,
                name,
                src_dir_fd=self._root_fd,
                dst_dir_fd=parent_fd,
                follow_symlinks=False,
            )
            return
        path = self._path_of(header)
        if stat.S_ISDIR(header.mode):
            check_depth(header.depth)
            os.mkdir(name, 0o700, dir_fd=parent_fd)
            descriptor = os.open(name, DIRECTORY_FLAGS, dir_fd=parent_fd)
            self._unfinished.append(_UnfinishedFile(descriptor, header))
        elif stat.S_ISREG(header.mode):
            descriptor = os.open(name, NEW_FILE_FLAGS, 0o600, dir_fd=parent_fd)
            self._unfinished.append(_UnfinishedFile(descriptor, header))
            os.ftruncate(descriptor, header.size)
        else:
            was_created = self._create_special(header, parent_fd)
            if not was_created:
                return
        if header.inode:  # 0 for a file without hard links
            self._first_path_by_inode[header.inode] = path

    def write_chunk(self, chunk: FileChunk) -> None:
        file = self._unfinished[-1] if self._unfinished else None
        end = chunk.offset + len(chunk.content)
        if file is None or not stat.S_ISREG(file.header.mode) or end > file.header.size:
            raise ValueError("there is data outside a file")
        content = memoryview(chunk.content)
        written = 0
        while written < len(content):  # a nearly full disk may cause short writes
            written += os.pwrite(file.descriptor, content[written:], chunk.offset + written)

    def finish(self) -> None:
        """Complete all files, at the end of the stream."""
        self._finish_files_from_depth(depth=0)
        for path, mode in self._deferred_modes.items():
            os.chmod(path, mode, dir_fd=self._root_fd)

    def close(self) -> None:
        with ExitStack() as stack:
            for file in self._unfinished:
                stack.callback(os.close, file.descriptor)

    def _check_name_and_depth(self, header: FileHeader) -> None:
        name = header.name
        if name in (b"", b".", b"..") or b"/" in name:
            raise ValueError(f"the path {os.fsdecode(name)!r} leaves its directory")
        directories = [file for file in self._unfinished if stat.S_ISDIR(file.header.mode)]
        if header.depth > len(directories):
            raise ValueError(f"{os.fsdecode(name)!r} is in no directory")

    def _create_special(self, header: FileHeader, parent_fd: int) -> bool:
        """Create a symlink, device, FIFO or socket; return False if the host refuses it."""
        if stat.S_ISLNK(header.mode):
            os.symlink(header.target, header.name, dir_fd=parent_fd)
        else:
            try:
                os.mknod(header.name, stat.S_IFMT(header.mode), header.device, dir_fd=parent_fd)
            except PermissionError as error:
                self._report_refusal(header, error)
                return False
        # Such an entry is not opened, so name it through its directory's descriptor.
        self._set_metadata(b"/proc/self/fd/%d/%s" % (parent_fd, header.name), header)
        return True

    def _finish_files_from_depth(self, depth: int) -> None:
        """Complete the files of this depth and deeper ones."""
        while len(self._unfinished) > depth:
            descriptor, header = self._unfinished.pop()
            if stat.S_ISDIR(header.mode) and not header.mode & stat.S_IXUSR:
                self._deferred_modes[self._path_of(header)] = stat.S_IMODE(header.mode)
                header = msgspec.structs.replace(header, mode=header.mode | stat.S_IXUSR)
            with closing_descriptor(descriptor):
                self._set_metadata(descriptor, header)

    def _set_metadata(self, file: int | bytes, header: FileHeader) -> None:
        """Set the owner, xattrs, mode and times of `file`, which is a descriptor or a path."""
        # A path must not be followed. With a descriptor, Python rejects follow_symlinks=False.
        follow_symlinks = isinstance(file, int)
        # The owner comes first, because chown clears setuid bits and file capabilities.
        os.chown(file, header.uid, header.gid, follow_symlinks=follow_symlinks)
        if not stat.S_ISLNK(header.mode):
            # An ACL comes last: it sets the mode, which may forbid setting the other xattrs.
            for name, value in sorted(header.xattrs, key=_is_acl):
                try:
                    os.setxattr(file, name, value)
                except OSError as error:
                    self._report_refusal(header, error)
            os.chmod(file, stat.S_IMODE(header.mode))
        os.utime(file, ns=header.times_ns, follow_symlinks=follow_symlinks)

    def _report_refusal(self, header: FileHeader, error: OSError) -> None:
        if self._on_refusal is None or error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise error
        self._on_refusal(os.fsdecode(self._path_of(header)), error)

    def _path_of(self, header: FileHeader) -> bytes:
        """Return the path of an entry of the deepest unfinished directory."""
        parents = [directory.header.name for directory in self._unfinished]
        return b"/".join([*parents, header.name])


def _is_acl(xattr: tuple[bytes, bytes]) -> bool:
    name, _value = xattr
    return name.startswith(b"system.")
