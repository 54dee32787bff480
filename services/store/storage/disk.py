"""The store's disk interface, so that tests can substitute a disk that loses unsynced data.

A crash loses written data unless the file was synced, and may undo a create, rename or unlink
unless the directory was synced. The methods block, except for `run`, which returns a future.
"""

import asyncio
import errno
import math
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import SimpleQueue
from threading import Thread as OsThread
from typing import BinaryIO, Protocol, cast

from pybernetes.component.crashes import Fatal
from pybernetes.linux.files import sync, sync_directory
from pybernetes.linux.presence import exists

from .space import Space

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)

LATENCY_DECAY = 0.5
"""Factor by which the latency estimate decays with each sync."""
LATENCY_VALID_S = 0.02
"""After a longer pause the disk may have stalled, and the latency counts as unknown."""


DAMAGE_ADVICE = (
    "Remove the member, delete its data directory and add it again: it then replicates from the"
    " other members. If there are none, restore a backup"
)
"""Recovery advice that is appended to errors about corrupt files."""


class DiskFailed(Fatal):
    """A write or sync failed. The disk's contents are now unknown, so the process exits.

    Not an OSError, so that no handler mistakes it for a broken connection.
    """

    @property
    def is_full(self) -> bool:
        """Whether the cause is a lack of space."""
        return isinstance(self.__cause__, OSError) and self.__cause__.errno in DISK_FULL_ERRNOS


@contextmanager
def writing(path: Path) -> Iterator[None]:
    """Raise DiskFailed, with the path, for an OSError."""
    try:
        yield
    except OSError as error:
        raise DiskFailed(f"{path}: {error.strerror or error}") from error


class File(Protocol):
    """A file that is being written."""

    def write(self, data: bytes) -> None:
        """Append all of `data`."""

    def reserve(self, size: int) -> None:
        """Preallocate `size` zero bytes after the end; fewer if the disk is full."""

    def cut(self, size: int) -> None:
        """Durably truncate to `size` bytes and continue writing there."""

    def sync(self) -> None:
        """Make the written data durable."""

    def close(self) -> None:
        """Close the file without syncing it."""


class Thread(Protocol):
    """A worker thread that runs blocking jobs in order."""

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Run a job in the thread."""
        ...

    def wait[T](self, work: Callable[..., T], *args: object) -> T:
        """Run a job after the queued ones, blocking the event loop until it finishes."""
        ...

    @property
    def latency_s(self) -> float:
        """How long recent jobs took; infinite if there was none."""
        ...

    def run_inline[T](self, work: Callable[..., T], *args: object) -> T:
        """Run a job on the event loop; the thread must be idle."""
        ...

    def close(self) -> None:
        """Finish the queued jobs and stop the thread."""


class Disk(Protocol):
    """Files and directories."""

    def make_directory(self, path: Path) -> None:
        """Durably create a directory if it is absent."""

    def files(self, directory: Path, suffix: str) -> list[Path]:
        """Return the files with the given suffix, sorted by name."""
        ...

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        """Read a whole file, or `size` bytes from `offset`."""
        ...

    def open(self, path: Path) -> BinaryIO:
        """Open a file for reading."""
        ...

    def size(self, path: Path) -> int:
        """Return a file's size in bytes."""
        ...

    def create(self, path: Path) -> File:
        """Create an empty file, truncating any existing one."""
        ...

    def extend(self, path: Path, size: int) -> File:
        """Open a file for appending, after durably truncating it to `size` bytes."""
        ...

    def sync(self, path: Path) -> None:
        """Make a file's contents durable."""

    def replace(self, path: Path, final: Path) -> None:
        """Rename, replacing the target."""

    def unlink(self, path: Path) -> None:
        """Delete a file."""

    def sync_directory(self, directory: Path) -> None:
        """Make the directory's creates, renames and unlinks durable."""

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Run a slow job in a thread pool, with no ordering guarantee."""
        ...

    def thread(self, name: str) -> Thread:
        """Start a dedicated worker thread; the caller must `close` it."""
        ...


class SystemFile:
    """A `File` backed by a file descriptor."""

    def __init__(self, path: Path, flags: int, space: Space | None = None) -> None:
        """Open a file.

        `space` is a reserve of disk space. When the disk is full, the reserve is released step by
        step, and the failed call is retried.
        """
        self._space = space or Space()
        self._fd = self._retry_if_full(
            os.open, path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | flags, 0o600
        )

    def _retry_if_full(self, call: Callable[..., int], *args: object) -> int:
        while True:
            try:
                return call(*args)
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS or not self._space.release():
                    raise

    def cut(self, size: int) -> None:
        if os.fstat(self._fd).st_size != size:
            os.ftruncate(self._fd, size)
            sync(self._fd)
        os.lseek(self._fd, size, os.SEEK_SET)

    def write(self, data: bytes) -> None:
        written = self._retry_if_full(os.write, self._fd, data)
        if written < len(data):  # a signal, or the disk is nearly full
            view = memoryview(data)[written:]
            while view:
                written = self._retry_if_full(os.write, self._fd, view)
                view = view[written:]

    def reserve(self, size: int) -> None:
        try:
            os.pwrite(self._fd, bytes(size), os.lseek(self._fd, 0, os.SEEK_CUR))
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise

    def sync(self) -> None:
        sync(self._fd, data_only=True)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class SystemThread:
    """A `Thread` backed by an OS thread. An executor's round trip would take twice as long."""

    def __init__(self, name: str) -> None:
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._latency_s = 0.0
        self._measured_at_s = -math.inf
        self._thread = OsThread(target=self._run_jobs, name=name, daemon=True)
        self._thread.start()

    @property
    def latency_s(self) -> float:
        is_recent = time.perf_counter() - self._measured_at_s < LATENCY_VALID_S
        return self._latency_s if is_recent else math.inf

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()

        def job() -> None:
            result, error = self._run_timed(work, args)
            loop.call_soon_threadsafe(_complete_future, future, result, error)

        self._jobs.put(job)
        return future

    def wait[T](self, work: Callable[..., T], *args: object) -> T:
        done: SimpleQueue[tuple[T | None, BaseException | None]] = SimpleQueue()
        self._jobs.put(lambda: done.put(_run_catching(work, args)))
        result, error = done.get()
        if error is not None:
            raise error
        return cast("T", result)

    def run_inline[T](self, work: Callable[..., T], *args: object) -> T:
        result, error = self._run_timed(work, args)
        if error is not None:
            raise error
        return cast("T", result)

    def _run_timed[T](
        self, work: Callable[..., T], args: tuple[object, ...]
    ) -> tuple[T | None, BaseException | None]:
        started_s = time.perf_counter()
        outcome = _run_catching(work, args)
        self._measured_at_s = time.perf_counter()
        elapsed_s = self._measured_at_s - started_s
        # One slow sync raises the estimate at once; it decays over the following fast ones.
        self._latency_s = max(elapsed_s, self._latency_s * LATENCY_DECAY)
        return outcome

    def close(self) -> None:
        self._jobs.put(None)
        self._thread.join()

    def _run_jobs(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()


def _run_catching[T](
    work: Callable[..., T], args: tuple[object, ...]
) -> tuple[T | None, BaseException | None]:
    try:
        return work(*args), None
    except BaseException as error:  # any exception is passed to the waiter
        return None, error


def _complete_future[T](
    future: asyncio.Future[T], result: T | None, error: BaseException | None
) -> None:
    """Complete a job's future; runs on the event loop."""
    if future.cancelled():
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(cast("T", result))


class SystemDisk:
    """A `Disk` backed by the real file system."""

    def __init__(self, space: Space | None = None) -> None:
        """Files opened with `extend` (the WAL) may use the reserve of `space`."""
        self._space = space

    def make_directory(self, path: Path) -> None:
        path.mkdir(mode=0o700, exist_ok=True)
        self.sync_directory(path.parent)

    def files(self, directory: Path, suffix: str) -> list[Path]:
        if not exists(directory):
            return []
        return sorted(path for path in directory.iterdir() if path.name.endswith(suffix))

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        with path.open("rb", buffering=0) as file:
            file.seek(offset)
            return file.read(size) or b""

    def open(self, path: Path) -> BinaryIO:
        return path.open("rb")

    def size(self, path: Path) -> int:
        return path.stat().st_size

    def create(self, path: Path) -> SystemFile:
        return SystemFile(path, os.O_TRUNC)

    def extend(self, path: Path, size: int) -> SystemFile:
        file = SystemFile(path, flags=0, space=self._space)
        file.cut(size)
        return file

    def sync(self, path: Path) -> None:
        with path.open("rb", buffering=0) as file:
            sync(file.fileno())

    def replace(self, path: Path, final: Path) -> None:
        path.replace(final)

    def unlink(self, path: Path) -> None:
        path.unlink()

    def sync_directory(self, directory: Path) -> None:
        sync_directory(directory)

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        return asyncio.get_running_loop().run_in_executor(None, work, *args)

    def thread(self, name: str) -> SystemThread:
        return SystemThread(name)


class NoFsyncFile(SystemFile):
    """A file whose `sync` is a no-op; the kernel decides when to write it back."""

    def sync(self) -> None:
        """Skip the fsync."""


class NoFsyncDisk(SystemDisk):
    """The disk for --unsafe-no-fsync: a host crash loses the most recent writes."""

    def create(self, path: Path) -> NoFsyncFile:
        return NoFsyncFile(path, os.O_TRUNC)

    def extend(self, path: Path, size: int) -> NoFsyncFile:
        file = NoFsyncFile(path, flags=0, space=self._space)
        file.cut(size)
        return file

    def sync(self, path: Path) -> None:
        """Skip the fsync, but still fail if the file is missing."""
        path.stat()

    def sync_directory(self, directory: Path) -> None:
        """Skip the fsync."""
