"""Assembles a container's root directory without overlayfs, from hard links into its layers.

Before the container changes a hard-linked file, the tracer replaces the link with a private copy
(`shared_files.py`). But a process that already has the file open would keep reading the layer's
version. So files that may change in place, such as logs, are copied from the start, within a
budget.

A file with several names in the image is linked to the layer even if it may change. As on
overlayfs, the names then start as one file, and a write changes only the name that it uses. If the
layers are on another file system, all names share one copy instead.

No symlink is followed here.
"""

import errno
import os
import re
import stat
from collections.abc import Sequence
from typing import NamedTuple

from pybernetes.linux import ownership_records, sparse_files
from pybernetes.linux.ownership_records import EXECUTE_BITS, Ownership

from ...layer_stack import visible_entries
from .shared_files import write_shared_inodes

LINK_REFUSED_ERRNOS = (errno.EXDEV, errno.EMLINK, errno.EPERM)
CODE_PATH = re.compile(
    r"""
      ^(/usr(/local)?|/opt/[^/]+)?/(s?bin|include|lib\w*|share)/
    | ^/var/lib/(dpkg|rpm)/
    | /(node_modules|site-packages)/
    | \.(class|h|jar|js|php|pyc?|rb|so[.\d]*|ts)$
    """,
    re.VERBOSE,
)
"""The paths of files that programs do not change in place while others read them."""
COPY_BUDGET_BYTES = 16 << 20
SMALL_FILE_BYTES = 8 << 10
"""The least that a copy costs of the budget, so that the number of copies is limited too."""
ROOT_DIRECTORY_OWNERSHIP = Ownership(uid=0, gid=0, mode=stat.S_IFDIR | 0o755)


class _MergedDirectory(NamedTuple):
    image_path: str
    """The path in the container; empty for the root directory."""
    sources: Sequence[str]
    """The directory in each layer that has it, topmost first."""


def assemble(layers: Sequence[str], scratch: str) -> None:
    """Create `root` in a scratch directory from layers, topmost first. Raises OSError."""
    assembler = _Assembler(scratch)
    directories = [_MergedDirectory(image_path="", sources=layers)]
    # The list grows during the loop. Going breadth first spends the budget on shallow files.
    for directory in directories:
        subdirectories = assembler.create_directory(directory)
        directories.extend(subdirectories)
    for directory in directories:  # only now, because each new entry changes the times
        assembler.copy_directory_metadata(directory)
    write_shared_inodes(scratch, assembler.shared_inodes)


def link_or_copy(source: str, path: str) -> None:
    """Create a hard link, or a copy where the file system refuses the link. Raises OSError."""
    if not _try_link(source, path):
        sparse_files.copy_file(source, path)


class _Assembler:
    """Creates the files of one root directory."""

    def __init__(self, scratch: str) -> None:
        self.shared_inodes: list[int] = []
        """The inode of each file that must be copied before a change, once for each name."""
        self._root = f"{scratch}/root"
        self._budget_bytes = COPY_BUDGET_BYTES
        self._seen_inodes: set[int] = set()
        self._copy_path_by_inode: dict[int, str] = {}
        """The inodes are those of the originals."""

    def create_directory(self, directory: _MergedDirectory) -> list[_MergedDirectory]:
        """Create a directory with its files, and return the subdirectories still to create."""
        os.mkdir(self._root + directory.image_path)
        subdirectories = []
        for name, entries in visible_entries(directory.sources).items():
            image_path = f"{directory.image_path}/{name}"
            host_path = self._root + image_path
            topmost = entries[0]
            if topmost.is_dir(follow_symlinks=False):
                sources = [entry.path for entry in entries]
                subdirectories.append(_MergedDirectory(image_path, sources))
            elif topmost.is_symlink():
                os.symlink(os.readlink(topmost), host_path)
            elif topmost.is_file():
                self._create_regular_file(topmost, image_path)
            elif stat.S_ISFIFO(topmost.stat().st_mode):
                os.mkfifo(host_path)
                os.chmod(host_path, stat.S_IMODE(topmost.stat().st_mode))  # regardless of the umask
        return subdirectories

    def _create_regular_file(self, source: os.DirEntry[str], image_path: str) -> None:
        host_path = self._root + image_path
        status = source.stat()
        if not status.st_mode & stat.S_IRUSR:  # such as /etc/shadow, which root must read
            os.chmod(source, stat.S_IMODE(status.st_mode) | stat.S_IRUSR)
        cost_bytes = max(status.st_size, SMALL_FILE_BYTES)
        is_affordable = cost_bytes <= self._budget_bytes / 2  # no file may use up the budget
        is_first_name = status.st_ino not in self._seen_inodes
        self._seen_inodes.add(status.st_ino)
        if is_first_name and is_affordable and _may_change_in_place(image_path, status):
            self._budget_bytes -= cost_bytes
            self._copy_once(source, host_path)
        elif _try_link(source.path, host_path):
            self.shared_inodes.append(status.st_ino)
            if status.st_ino in self._copy_path_by_inode:
                self._undo_copy(source)
        else:
            self._copy_once(source, host_path)

    def _undo_copy(self, source: os.DirEntry[str]) -> None:
        """Replace the copy made for a file's first name with a link, since it has a second name.

        The link count could not reveal that earlier, because it includes other containers' links.
        """
        inode = source.stat().st_ino
        first_path = self._copy_path_by_inode.pop(inode)
        os.unlink(first_path)
        link_or_copy(source.path, first_path)
        self.shared_inodes.append(inode)

    def _copy_once(self, source: os.DirEntry[str], path: str) -> None:
        """Copy a file. Further names of the same file become hard links to that copy."""
        inode = source.stat().st_ino
        if inode in self._copy_path_by_inode:
            link_or_copy(self._copy_path_by_inode[inode], path)
        else:
            sparse_files.copy_file(source.path, path)
            self._copy_path_by_inode[inode] = path

    def copy_directory_metadata(self, directory: _MergedDirectory) -> None:
        """Give a directory the owner, mode and times that it has in its topmost layer."""
        host_path = self._root + directory.image_path
        source = directory.sources[0]
        status = os.stat(source)
        if not directory.image_path:
            ownership_records.write(host_path, ROOT_DIRECTORY_OWNERSHIP)
        elif ownership := ownership_records.read(source, status.st_mode):
            ownership_records.write(host_path, ownership)
        else:  # the container's root must be able to write there
            os.chmod(host_path, stat.S_IMODE(status.st_mode) | stat.S_IRWXU)
        os.utime(host_path, ns=(status.st_atime_ns, status.st_mtime_ns))


def _may_change_in_place(image_path: str, status: os.stat_result) -> bool:
    """Guess whether a file holds data, not code."""
    is_program = status.st_mode & EXECUTE_BITS and status.st_size > SMALL_FILE_BYTES
    return not is_program and not CODE_PATH.search(image_path)


def _try_link(source: str, path: str) -> bool:
    """Create a hard link; return False if the file system refuses. Raises OSError."""
    try:
        os.link(source, path)
    except OSError as error:
        if error.errno not in LINK_REFUSED_ERRNOS:
            raise
        return False
    return True
