"""The audit log backend: JSON lines in a file that is rotated by size.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/audit/log, and lumberjack for the names
of rotated files.
"""

import fcntl
import gzip
import os
import shutil
import sys
import time
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO, Final

import orjson

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json

STAMP: Final = "%Y-%m-%dT%H-%M-%S"
MEGABYTE: Final = 1 << 20
LOCK_WAIT_S: Final = 1.0
LOCK_POLL_S: Final = 0.0001

log = get_logger("audit")


def encode(events: Sequence[Json]) -> bytes:
    """Return a line for each event."""
    return b"".join(orjson.dumps(event, option=orjson.OPT_APPEND_NEWLINE) for event in events)


class LogFile:
    """The file of audit events. `write` blocks, so `LogWriter` calls it in a thread.

    The API server's worker processes share the file: each locks it to write or rotate it. If one
    hangs while it holds the lock, the others must not hang too, because the first worker has to
    replace it. So after `LOCK_WAIT_S` they append without the lock, and do not rotate, until the
    lock is free again.
    """

    def __init__(
        self,
        path: str,
        clock: Clock,
        *,
        bytes_max: int,
        age_max: timedelta,
        backups_max: int,
        compresses: bool,
    ) -> None:
        """Open the file; the path `-` means stdout. A limit of 0 means none. Raises OSError."""
        self._path = Path(path)
        self._clock = clock
        self._bytes_max = bytes_max
        self._age_max = age_max
        self._backups_max = backups_max
        self._compresses = compresses
        self._file: IO[bytes] = sys.stdout.buffer if path == "-" else self._open()
        self._rotates = path != "-" and bytes_max > 0
        self._lock_deadline_s: float | None = None
        """When to stop waiting for the lock. Only getting the lock resets it, so we wait once."""

    def write(self, data: bytes) -> None:
        """Append encoded events. On a disk error they are dropped and the error is logged."""
        try:
            if self._rotates:
                self._write_rotating(data)
            else:
                self._append(data)
        except OSError as error:
            log.error("audit events lost", events=data.count(b"\n"), why=str(error))

    async def close(self) -> None:
        if self._path != Path("-"):
            self._file.close()

    def _open(self) -> IO[bytes]:
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        descriptor = os.open(self._path, os.O_CREAT | os.O_APPEND | os.O_WRONLY, 0o600)
        return os.fdopen(descriptor, "ab")

    def _append(self, data: bytes) -> None:
        self._file.write(data)
        self._file.flush()

    def _write_rotating(self, data: bytes) -> None:
        """Append to the current file, rotating it first if it is full.

        After a rotation, by this worker or another, the loop opens the new file and tries again.
        """
        while True:
            is_locked = self._try_lock()
            try:
                if self._is_current():
                    size = os.fstat(self._file.fileno()).st_size
                    if is_locked and size and size + len(data) > self._bytes_max:
                        self._rotate()
                    else:
                        self._append(data)
                        # Without the lock, the file may have been rotated during the write. Then
                        # the data is written again, to the new file.
                        if is_locked or self._is_current():
                            return
            finally:
                fcntl.flock(self._file, fcntl.LOCK_UN)
            rotated = self._file
            self._file = self._open()
            rotated.close()

    def _try_lock(self) -> bool:
        """Lock the file; return False if it has been rotated, or if the lock's holder hangs."""
        while True:
            try:
                fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if not self._lock_deadline_s:
                    self._lock_deadline_s = time.monotonic() + LOCK_WAIT_S
                if time.monotonic() > self._lock_deadline_s or not self._is_current():
                    return False
                time.sleep(LOCK_POLL_S)  # flock has no timeout
            else:
                self._lock_deadline_s = None
                return True

    def _is_current(self) -> bool:
        """Return whether the open file is still the one at the path, and not a rotated one."""
        try:
            return os.path.samestat(os.fstat(self._file.fileno()), self._path.stat())
        except FileNotFoundError:
            return False

    def _rotate(self) -> None:
        now = self._clock.now()
        stamp = f"{now.strftime(STAMP)}.{now.microsecond // 1000:03}"
        backup = self._path.with_name(f"{self._path.stem}-{stamp}{self._path.suffix}")
        self._path.rename(backup)
        if self._compresses:
            with backup.open("rb") as uncompressed, gzip.open(f"{backup}.gz", "wb") as compressed:
                shutil.copyfileobj(uncompressed, compressed)
            backup.unlink()
        self._delete_old_backups(now)

    def _delete_old_backups(self, now: datetime) -> None:
        """Remove rotated files that exceed the age or count limit."""
        backups = []
        for file in self._path.parent.glob(f"{self._path.stem}-*"):
            stamp = file.name.removeprefix(f"{self._path.stem}-")[: len("2006-01-02T15-04-05")]
            try:
                rotated_at = datetime.strptime(stamp, STAMP).replace(tzinfo=UTC)
            except ValueError:
                continue  # not a rotated audit log
            backups.append((rotated_at, file.name, file))
        backups.sort(reverse=True)
        for index, (rotated_at, _, file) in enumerate(backups):
            is_expired = bool(self._age_max) and rotated_at < now - self._age_max
            if is_expired or (self._backups_max and index >= self._backups_max):
                file.unlink(missing_ok=True)
