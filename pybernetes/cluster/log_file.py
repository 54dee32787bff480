"""The log file of a cluster's process: rotated by size, and safe to write on a full disk."""

import io
import os
from pathlib import Path
from typing import Any

SIZE_BYTES_MAX = 10 * 2**20
"""At this size, NAME.log is renamed to NAME.log.1, which replaces any earlier NAME.log.1."""
FULL_BYTES = 64 * 2**10
"""A disk with less free space counts as full, since a failed write may have released some space."""


class LogFile(io.RawIOBase):
    """A log file that takes over stdout and stderr (descriptors 1 and 2).

    The output of C libraries therefore goes to the log too. A write never raises. Lost bytes are
    counted, and reported by the next write.
    """

    def __init__(self, path: Path, size_bytes_max: int = SIZE_BYTES_MAX) -> None:
        self._path = path
        self._size_bytes_max = size_bytes_max
        self._is_open = False
        self._lost_bytes = 0
        self._loss_reason = ""
        self.write(b"")  # opens the file

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        """Return the descriptor of standard error."""
        return 2

    def write(self, data: Any) -> int:
        """Append bytes; return their number, also if they were dropped."""
        written = 0
        try:
            self._open_or_rotate()
            if self._lost_bytes:
                os.write(
                    2, f"\n{self._lost_bytes} bytes of log lost: {self._loss_reason}\n".encode()
                )
                self._lost_bytes = 0
            while written < len(data):
                written += os.write(2, data[written:])
        except OSError as error:
            self._lost_bytes += len(data) - written
            self._loss_reason = error.strerror or ""
        return len(data)

    def _open_or_rotate(self) -> None:
        """Open the log as descriptors 1 and 2 if it is not open, or replace it if it is full."""
        if self._is_open:
            current = os.fstat(2)
            if current.st_size < self._size_bytes_max:
                return
            # Another process with this log may have rotated it, or a user has deleted it.
            if self._path.exists() and os.path.samestat(current, self._path.stat()):
                self._path.replace(f"{self._path}.1")
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        os.dup2(file, 1)
        os.dup2(file, 2)
        os.close(file)
        self._is_open = True


def last_line(log: Path) -> str:
    """Return the last line of a log, or "" if the log is empty.

    If the disk is full or the log cannot be read, return a message that says so instead.
    """
    try:
        disk = os.statvfs(log.parent)
        if disk.f_bfree * disk.f_frsize < FULL_BYTES:
            return f"no space left on the disk of {log.parent.parent}"
        with log.open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - 4096))
            lines = file.read().decode(errors="replace").strip().splitlines()
    except OSError as error:
        return f"{log}: {error.strerror}"
    return lines[-1] if lines else ""
