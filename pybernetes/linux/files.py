"""Replacing a file atomically, polling a kernel file, and naming a Unix socket with a long path."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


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
                os.fsync(file.fileno())
        partial.rename(path)
    finally:
        partial.unlink(missing_ok=True)


def read_kernel_file(path: Path) -> str:
    """Read a file of /proc or /sys, in fewer system calls than `Path.read_text`. Raises OSError."""
    with open(path, "rb", buffering=0) as file:
        return file.readall().decode()


def sync_directory(path: Path) -> None:
    """Make the creation, renaming and deletion of a directory's entries durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def socket_address(path: Path) -> Iterator[str]:
    """Yield an address for `bind` and `connect`, which take at most 107 bytes. Raises OSError."""
    directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)
