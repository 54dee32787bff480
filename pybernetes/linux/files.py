"""Durable writes, kernel files, and names for descriptors and for sockets with long paths."""

import errno
import fcntl
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .xattrs import ACCESS_ACL, DEFAULT_ACL, xattr_names

if sys.platform == "linux":
    O_PATH = os.O_PATH
else:
    O_PATH = os.O_RDONLY | os.O_NONBLOCK  # opens the file, but does not wait for a FIFO's writer
DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
PATH_BYTES_MAX = 1_024
NS_PER_S = 10**9
ZEROS_BYTES = 1 << 20
"""The most zeros that `allocate` writes at once."""


def sync(descriptor: int, *, data_only: bool = False) -> None:
    """Make a file durable. With `data_only`, its timestamps need not be. Raises OSError.

    On macOS, fsync leaves the data in the drive's cache. Source: Apple's fsync(2).
    """
    if sys.platform == "linux":
        flush = os.fdatasync if data_only else os.fsync
        flush(descriptor)
    else:
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
            os.fsync(descriptor)  # all that this file system offers, as on a network share


def allocate(descriptor: int, offset: int, size: int) -> None:
    """Extend a file that has at least `offset` bytes to `offset + size` on disk. Raises OSError."""
    if sys.platform == "linux":
        os.posix_fallocate(descriptor, offset, size)
    else:
        while (end := os.fstat(descriptor).st_size) < offset + size:
            os.pwrite(descriptor, bytes(min(offset + size - end, ZEROS_BYTES)), end)


def path_of(descriptor: int) -> str:
    """Return a path of an open file; on Linux, one that no rename can change. Raises OSError."""
    if sys.platform == "linux":
        return f"/proc/self/fd/{descriptor}"
    path = fcntl.fcntl(descriptor, fcntl.F_GETPATH, bytes(PATH_BYTES_MAX))
    return os.fsdecode(path.partition(b"\0")[0])


def replace_file(path: Path, content: bytes, mode: int = 0o600, *, fsync: bool = True) -> None:
    """Write a file atomically. Blocks. Raises OSError, leaving the old content.

    The umask applies to `mode`. Without `fsync`, a power failure may leave an empty file.
    """
    partial = path.with_name(f"{path.name}.partial")
    try:
        with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
            file.write(content)
            if fsync:
                file.flush()
                sync(file.fileno())
        partial.rename(path)
    finally:
        partial.unlink(missing_ok=True)


def read_kernel_file(path: Path) -> str:
    """Read a file of /proc or /sys, in fewer system calls than `Path.read_text`. Raises OSError."""
    with open(path, "rb", buffering=0) as file:
        return os.fsdecode(file.readall())


def read_host_text(path: str | Path) -> str:
    """Read a file of the host, such as /etc/hosts, whatever its encoding. Raises OSError.

    Bytes that are not UTF-8 are replaced, so the text can be sent as JSON. Line ends stay as is.
    """
    with open(path, "rb", buffering=0) as file:
        return file.readall().decode(errors="replace")


def read_if_present(path: str) -> str:
    """Return a short file's text; empty if this host lacks it, or hides it from this user."""
    # `docker run --volume` leaves a directory in place of a missing file, such as /etc/machine-id.
    with suppress(FileNotFoundError, PermissionError, IsADirectoryError):
        return read_host_text(path).strip()
    return ""


def names_in(directory: str | Path) -> list[str]:
    """List a directory; empty if it is gone, or is in /proc and its process has exited."""
    with suppress(FileNotFoundError, NotADirectoryError, ProcessLookupError):
        return os.listdir(directory)
    return []


def sync_directory(path: Path) -> None:
    """Make the creation, renaming and deletion of a directory's entries durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


def sync_file_system(directory: Path) -> None:
    """Flush the whole file system of a directory to disk; this may be slow."""
    from .libc import checked, libc  # ctypes is slow to import

    descriptor = os.open(directory, DIRECTORY_FLAGS)
    try:
        checked(libc.syncfs(descriptor), path=directory)
    finally:
        os.close(descriptor)


def stop_inheritance(directory: Path) -> None:
    """Remove the ACLs, group and setgid bit that a directory has inherited. Raises OSError.

    Otherwise they would decide the mode and group of everything that is created below it.
    """
    if sys.platform == "linux":
        for name in xattr_names(directory):
            if name in (ACCESS_ACL, DEFAULT_ACL):
                os.removexattr(directory, name)
    mode = directory.stat().st_mode
    if mode & stat.S_ISGID:
        os.chown(directory, -1, os.getegid())
        directory.chmod(stat.S_IMODE(mode) & ~stat.S_ISGID)


@contextmanager
def short_path(directory: Path) -> Iterator[str]:
    """Yield a short name for a directory. Raises OSError.

    The path of a socket has at most 107 bytes on Linux, and 103 on macOS.
    """
    if sys.platform == "linux":
        descriptor = os.open(directory, O_PATH | os.O_DIRECTORY)
        try:
            yield path_of(descriptor)
        finally:
            os.close(descriptor)
    else:
        yield _short_link(directory.absolute())


def _short_link(directory: Path) -> str:
    """Return a short symlink to a directory, which all of this user's processes share.

    This also removes earlier symlinks whose directories are gone.
    """
    import hashlib  # Linux never needs it here

    links_directory = Path(f"/tmp/pybernetes-{os.geteuid()}")  # $TMPDIR is long on macOS
    links_directory.mkdir(mode=0o700, exist_ok=True)
    info = links_directory.lstat()
    if info.st_uid != os.geteuid() or info.st_mode != stat.S_IFDIR | 0o700:
        raise OSError(errno.EPERM, "must be a private directory of this user", str(links_directory))
    for old_link in links_directory.iterdir():
        if not os.path.exists(old_link):
            old_link.unlink(missing_ok=True)
    link = links_directory / hashlib.sha256(os.fsencode(directory)).hexdigest()[:12]
    with suppress(FileExistsError):
        link.symlink_to(directory)
    return str(link)


@contextmanager
def socket_address(path: Path) -> Iterator[str]:
    """Yield an address for `bind` and `connect`, however long the path is. Raises OSError."""
    with short_path(path.parent) as directory:
        yield f"{directory}/{path.name}"
