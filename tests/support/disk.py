"""A simulated in-memory disk with the failure modes of a real one.

Reads see all earlier writes. A crash preserves synced data; each unsynced sector is kept or lost at
random, and a lost sector inside a longer file reads as zeros. Creates, renames and unlinks since
the last directory sync survive in order up to a random point, as on a journaling file system. A
write interrupted by a process kill leaves whole sectors.

A process accesses its disk through a `SimDisk`, which dies with the process: later operations of
that process fail.
"""

import asyncio
import errno
import random
from collections.abc import Callable
from dataclasses import field
from io import BytesIO
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass
from tests.support.disk_thread import SimThread

SECTOR_BYTES = 512
"""The unit of atomic writes."""

DELAY_S = 0.000_4
"""The mean latency of an operation on a healthy disk."""

SLOW_SHARE = 0.01
SLOW_DELAY_S = 0.03
"""The mean latency of the occasional slow operation."""

DELAY_MAX_S = 3.0
"""The latency cap, regardless of `slowness`."""


class PowerLost(Exception):
    """The process has been killed, and its disk accepts no more operations."""


class _Inode:
    """A file's content: the current data, and the durable data that survives a crash."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.durable = bytearray()
        self._dirty: dict[int, None] = {}
        self._is_truncated = False

    def write(self, offset: int, data: bytes) -> None:
        self.data[offset : offset + len(data)] = data
        last = (offset + len(data) - 1) // SECTOR_BYTES
        self._dirty.update(dict.fromkeys(range(offset // SECTOR_BYTES, last + 1)))

    def cut(self) -> None:
        """Truncate to zero without syncing; a crash may restore the old content."""
        self.data.clear()
        self._dirty.clear()
        self._is_truncated = True

    def resize(self, size: int) -> None:
        """Truncate or extend the file durably."""
        self.sync()
        del self.data[size:]
        self.data += bytes(size - len(self.data))
        self.durable[:] = self.data

    def sync(self) -> None:
        if self._is_truncated:
            self.durable[:] = self.data
        else:
            self._keep(self._dirty, len(self.data))
        self._dirty.clear()
        self._is_truncated = False

    def crash(self, rng: random.Random) -> None:
        """Keep a random part of the unsynced data."""
        mode = rng.choices(("none", "all", "first", "some"), (4, 2, 2, 2))[0]
        if self._is_truncated and mode != "none":
            self.durable.clear()
        dirty = sorted(self._dirty)
        surviving = {
            "none": [],
            "all": dirty,
            "first": dirty[: rng.randint(0, len(dirty))],
            "some": [sector for sector in dirty if rng.random() < 0.5],
        }[mode]
        is_longer = mode == "some" or (mode == "first" and rng.random() < 0.5)
        end = (
            len(self.data) if is_longer else (surviving[-1] + 1) * SECTOR_BYTES if surviving else 0
        )
        self._keep(dict.fromkeys(surviving), max(len(self.durable), min(end, len(self.data))))
        self.data[:] = self.durable
        self._dirty.clear()
        self._is_truncated = False

    def _keep(self, sectors: dict[int, None], size: int) -> None:
        self.durable += bytes(max(0, size - len(self.durable)))
        for sector in sectors:
            offset = sector * SECTOR_BYTES
            sector_data = self.data[offset : min(offset + SECTOR_BYTES, size)]
            self.durable[offset : offset + len(sector_data)] = sector_data


@dataclass(slots=True)
class _Change:
    """An atomic change to the entries of one directory."""

    directory: Path
    names: tuple[tuple[Path, _Inode | None], ...]


@dataclass(slots=True)
class Medium:
    """The storage that outlives processes, and its injected faults."""

    rng: random.Random
    slowness: float = 1.0
    capacity_bytes: int | None = None
    _names: dict[Path, _Inode] = field(default_factory=dict)
    _durable_names: dict[Path, _Inode] = field(default_factory=dict)
    _changes: list[_Change] = field(default_factory=list)
    _mounted: SimDisk | None = None

    @property
    def mounted(self) -> SimDisk | None:
        """The disk of the current or most recent process."""
        return self._mounted

    def mount(self) -> SimDisk:
        """Return the disk of a new process."""
        assert self._mounted is None or not self._mounted.is_on, "in use"
        self._mounted = SimDisk(self)
        return self._mounted

    def kill(self) -> None:
        """Kill the process: completed writes stay, and its current operation is partly done."""
        if self._mounted is not None and self._mounted.is_on:
            self._mounted.stop(self.rng.randint(0, 8))

    def crash(self) -> None:
        """Kill the process and lose power: unsynced data is randomly kept or lost."""
        self.kill()
        for change in self._changes[: self.rng.randint(0, len(self._changes))]:
            self._make_durable(change)
        self._changes.clear()
        for inode in {id(inode): inode for inode in self._every_inode()}.values():
            inode.crash(self.rng)
        self._names = dict(self._durable_names)

    def worst_case(self) -> Medium:
        """Return a copy in the state after a power loss that drops all unsynced data."""
        copy = Medium(random.Random(0))
        for path, inode in self._durable_names.items():
            inode_copy = copy._names[path] = copy._durable_names[path] = _Inode()
            inode_copy.data[:] = inode_copy.durable[:] = inode.durable
        return copy

    def corrupt(self, path: Path, offset: int) -> None:
        """Flip a bit in a file to simulate corruption."""
        inode = self._names[path]
        for data in (inode.data, inode.durable):
            if offset < len(data):
                data[offset] ^= 0x10

    def paths(self) -> list[Path]:
        """Return the paths of all files, sorted."""
        return sorted(self._names)

    def draw_delay_s(self) -> float:
        """Return a random latency for one operation."""
        mean_s = SLOW_DELAY_S if self.rng.random() < SLOW_SHARE else DELAY_S
        return min(DELAY_MAX_S, self.rng.expovariate(1 / mean_s) * self.slowness)

    def _every_inode(self) -> list[_Inode]:
        return [*self._names.values(), *self._durable_names.values()]

    def _make_durable(self, change: _Change) -> None:
        for path, inode in change.names:
            if inode is None:
                self._durable_names.pop(path, None)
            else:
                self._durable_names[path] = inode

    # Used by the mounted disk.

    def rename(self, *names: tuple[Path, _Inode | None]) -> None:
        """Change directory entries, without making the change durable."""
        for path, inode in names:
            if inode is None:
                del self._names[path]
            else:
                self._names[path] = inode
        self._changes.append(_Change(names[0][0].parent, names))

    def sync_names(self, directory: Path) -> None:
        """Make the pending changes of a directory durable."""
        for change in self._changes:
            if change.directory == directory:
                self._make_durable(change)
        self._changes = [change for change in self._changes if change.directory != directory]

    def get(self, path: Path) -> _Inode | None:
        """Return the inode of a file, or None."""
        return self._names.get(path)

    def find(self, path: Path) -> _Inode:
        """Return the inode of a file. Raises FileNotFoundError."""
        inode = self.get(path)
        if inode is None:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", str(path))
        return inode

    def free_bytes(self) -> int | None:
        """Return the free space, or None if it is unlimited."""
        if self.capacity_bytes is None:
            return None
        return max(0, self.capacity_bytes - self.used_bytes())

    def used_bytes(self) -> int:
        """Return the total size of all files."""
        return sum(len(inode.data) for inode in self._names.values())


class SimFile:
    """A file open for writing."""

    def __init__(self, disk: SimDisk, inode: _Inode) -> None:
        self._disk = disk
        self._inode = inode
        self._end = len(inode.data)

    def write(self, data: bytes) -> None:
        """Append all of `data`."""
        medium = self._disk.medium
        fits = self._fitting(data)
        try:
            self._disk.begin()
        except PowerLost:
            reached = self._end + medium.rng.randint(0, len(fits))
            if reached < self._end + len(fits):
                reached -= reached % SECTOR_BYTES
            self._inode.write(self._end, fits[: max(0, reached - self._end)])
            raise
        self._inode.write(self._end, fits)
        self._end += len(fits)
        if len(fits) < len(data):
            raise OSError(errno.ENOSPC, "No space left on device")

    def _fitting(self, data: bytes) -> bytes:
        """Return the prefix of `data` that fits on the disk."""
        free_bytes = self._disk.medium.free_bytes()
        return (
            data if free_bytes is None else data[: free_bytes + len(self._inode.data) - self._end]
        )

    def reserve(self, size: int) -> None:
        """Preallocate `size` zero bytes after the write position; fewer if the disk is full."""
        self._disk.begin()
        self._inode.write(self._end, self._fitting(bytes(size)))

    def cut(self, size: int) -> None:
        """Durably truncate to `size`, and continue writing there."""
        self._disk.begin()
        if len(self._inode.data) != size:
            self._inode.resize(size)
        self._end = size

    def sync(self) -> None:
        self._disk.begin()
        self._inode.sync()

    def close(self) -> None:
        """Close the file without syncing it."""


class SimDisk:
    """One process's view of the medium; paths are plain keys."""

    def __init__(self, medium: Medium) -> None:
        self.medium = medium
        self.is_on = True
        self._operations_left: int | None = None
        self.on_power_lost: Callable[[], None] = lambda: None
        self._threads: list[SimThread] = []

    def lose_power_after(self, operations: int | None) -> None:
        """Kill the process after `operations` more disk operations, and call `on_power_lost`."""
        self._operations_left = operations

    def stop(self, operations: int) -> None:
        """Kill the process, letting current jobs perform at most `operations` more operations."""
        self.lose_power_after(operations)
        self.on_power_lost = lambda: None
        for thread in self._threads:
            thread.stop()
        self.is_on = False

    def begin(self) -> None:
        """Count an operation. Raises PowerLost if the process is dead."""
        if not self.is_on:
            raise PowerLost
        if self._operations_left is None:
            return
        self._operations_left -= 1
        if self._operations_left < 0:
            self.is_on = False
            self.on_power_lost()
            raise PowerLost

    def make_directory(self, path: Path) -> None:
        """Do nothing: directories always exist."""

    def files(self, directory: Path, suffix: str) -> list[Path]:
        """Return the sorted files of a directory that have the suffix."""
        return [
            path
            for path in self.medium.paths()
            if path.parent == directory and path.name.endswith(suffix)
        ]

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        """Return a file's content, or a range of it."""
        data = self.medium.find(path).data
        return bytes(data[offset:] if size < 0 else data[offset : offset + size])

    def open(self, path: Path) -> BytesIO:
        return BytesIO(self.read(path))

    def size(self, path: Path) -> int:
        return len(self.medium.find(path).data)

    def create(self, path: Path) -> SimFile:
        """Create or truncate a file."""
        self.begin()
        inode = self.medium.get(path)
        if inode is not None:
            inode.cut()
        else:
            inode = _Inode()
            self.medium.rename((path, inode))
        return SimFile(self, inode)

    def extend(self, path: Path, size: int) -> SimFile:
        """Open a file for appending, durably truncated to `size`."""
        self.begin()
        inode = self.medium.get(path)
        if inode is None:
            inode = _Inode()
            self.medium.rename((path, inode))
        file = SimFile(self, inode)
        file.cut(size)
        return file

    def sync(self, path: Path) -> None:
        """Make a file's content durable."""
        self.begin()
        self.medium.find(path).sync()

    def replace(self, path: Path, final: Path) -> None:
        """Rename, replacing the target."""
        self.begin()
        inode = self.medium.find(path)
        self.medium.rename((path, None), (final, inode))

    def unlink(self, path: Path) -> None:
        self.begin()
        self.medium.find(path)
        self.medium.rename((path, None))

    def sync_directory(self, directory: Path) -> None:
        """Make the creates, renames and unlinks in a directory durable."""
        self.begin()
        self.medium.sync_names(directory)

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Run a job on a new thread, unordered with other jobs."""
        return self.thread("").run(work, *args)

    def thread(self, name: str) -> SimThread:
        """Return a dedicated thread."""
        self._threads = [each for each in self._threads if each.name or not each.is_idle]
        thread = SimThread(name, is_on=lambda: self.is_on, draw_delay_s=self.medium.draw_delay_s)
        self._threads.append(thread)
        return thread
