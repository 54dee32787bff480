"""Writes and reads the snapshot files of a store member, a chunk at a time.

A snapshot is written to a file that ends in ".new", and renamed to INDEX-TERM.snap once it is
durable. Only then may the caller compact the log. The member keeps serving during the write.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from threading import Lock

from pybernetes.logs import get_logger
from pybernetes.primitives.dataclass import dataclass

from ..core import snapshot
from ..core.snapshot import CorruptSnapshot, Head
from ..core.state import State
from . import markers
from .disk import DAMAGE_ADVICE, Disk, File, writing
from .limits import LOG_LIMITS, LogLimits

SUFFIX = ".snap"
PAUSE_FACTOR = 4
"""After each chunk of a snapshot, pause for this multiple of the time that the chunk took."""

PAUSE_MAX_S = 0.25
"""The longest such pause, so that a stall of the disk or the process is not multiplied."""

log = get_logger("snapshots")


class BrokenSnapshot(Exception):
    """A snapshot is unreadable, so the member cannot start. The message explains the fix."""


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """A snapshot on disk."""

    path: Path
    index: int
    term: int


class SnapshotFiles:
    """The snapshots of one member; normally one."""

    def __init__(self, disk: Disk, directory: Path, limits: LogLimits = LOG_LIMITS) -> None:
        """Find the newest snapshot. Raises DataLost."""
        disk.make_directory(directory)
        self.disk = disk
        self.directory = directory
        self._limits = limits
        for scratch in disk.files(directory, ".new"):
            disk.unlink(scratch)  # left by a crash during a write
        disk.sync_directory(directory)  # a killed process may not have synced it
        self.newest = max(
            (_parse_file_name(path) for path in disk.files(directory, SUFFIX)),
            key=lambda file: file.index,
            default=None,
        )
        newest_index = self.newest.index if self.newest else 0
        markers.check(disk, directory, newest_index)
        markers.update(disk, directory, newest_index)

    def load(self) -> tuple[Head, State] | None:
        """Read the newest snapshot; None if there is none. Raises BrokenSnapshot."""
        if self.newest is None:
            return None
        path = self.newest.path
        try:
            head, state = self.read(path)
        except CorruptSnapshot as error:
            raise BrokenSnapshot(f"{path}: {error}. The file is corrupt. {DAMAGE_ADVICE}") from None
        if (head.index, head.term) != (self.newest.index, self.newest.term):
            raise BrokenSnapshot(
                f"{path}: the snapshot is at index {head.index}, which does not match its file name"
            )
        return head, state

    def incoming(self) -> Path:
        """Return the temporary path for a snapshot being received from the leader."""
        return self.directory / "incoming.new"

    async def write(
        self, state: State, index: int, term: int, is_urgent: Callable[[], bool] = lambda: False
    ) -> None:
        """Write a snapshot of the current state while writes continue; durable on return.

        The write pauses after each chunk to leave time for requests, unless `is_urgent()` is true.
        """
        path = self.directory / f"{index}.new"
        chunks = snapshot.encode(state, index, term)
        # Taking the first chunk fixes which revision is encoded, so it must precede any await.
        first_chunk = next(chunks)
        loop = asyncio.get_running_loop()
        disk = self.disk
        limits = self._limits
        with writing(path):  # turns an OSError into DiskFailed
            file = disk.create(path)
        # `disk.run` calls `_write` in a thread, which goes on even if this task is cancelled. The
        # lock keeps the file from being closed under that thread.
        file_lock = Lock()
        try:
            buffer = [first_chunk]
            buffered_bytes = 0
            unsynced_bytes = 0
            started_s = loop.time()
            for chunk in chunks:
                buffer.append(chunk)
                buffered_bytes += len(chunk)
                if buffered_bytes >= limits.write_bytes:
                    unsynced_bytes += buffered_bytes
                    should_sync = unsynced_bytes >= limits.sync_bytes
                    await disk.run(_write, path, file, file_lock, b"".join(buffer), should_sync)
                    buffer = []
                    buffered_bytes = 0
                    if should_sync:
                        unsynced_bytes = 0
                pause_s = min((loop.time() - started_s) * PAUSE_FACTOR, PAUSE_MAX_S)
                await asyncio.sleep(0 if is_urgent() else pause_s)
                started_s = loop.time()
            should_sync = True
            await disk.run(_write, path, file, file_lock, b"".join(buffer), should_sync)
        finally:
            chunks.close()
            with file_lock:
                file.close()
        await self.adopt(path, index, term)

    def discard(self, index: int) -> None:
        """Delete the temporary file of a failed `write`."""
        path = self.directory / f"{index}.new"
        if path in self.disk.files(self.directory, ".new"):
            self.disk.unlink(path)

    async def adopt(self, path: Path, index: int, term: int) -> None:
        """Make a durable file the newest snapshot, and delete older ones; durable on return."""
        await self.disk.run(self._adopt_in_thread, path, index, term)

    def read(self, path: Path) -> tuple[Head, State]:
        """Decode a snapshot file, or raise CorruptSnapshot. Slow for a large file."""
        with self.disk.open(path) as file:
            return snapshot.decode(file)

    def _adopt_in_thread(self, path: Path, index: int, term: int) -> None:
        """Rename the file into place and delete older snapshots; runs in a thread."""
        disk = self.disk
        if self.newest is not None and self.newest.index >= index:
            disk.unlink(path)
            return
        final_path = self.directory / f"{index:020d}-{term}{SUFFIX}"
        disk.replace(path, final_path)
        disk.sync_directory(self.directory)
        self.newest = SnapshotFile(final_path, index, term)
        markers.update(disk, self.directory, index)
        for other in disk.files(self.directory, SUFFIX):
            if other != final_path:
                disk.unlink(other)


def _write(path: Path, file: File, file_lock: Lock, data: bytes, should_sync: bool) -> None:
    """Write and optionally sync; runs in a thread."""
    with file_lock, writing(path):
        file.write(data)
        if should_sync:
            file.sync()


def _parse_file_name(path: Path) -> SnapshotFile:
    index, _, term = path.stem.partition("-")
    return SnapshotFile(path, int(index), int(term))
