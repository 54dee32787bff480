"""A reserve file that lets a store member keep serving reads when its disk is full.

When a write to the Raft log fails with ENOSPC, the reserve is shrunk until the write succeeds. From
then on writes that add data are refused. Deletions and compactions may use half of the reserve; the
other half is for elections. The reserve is refilled as soon as the disk has room.
"""

import asyncio
import os
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from threading import Lock

from pybernetes.linux.files import allocate
from pybernetes.logs import get_logger

FILE = "reserve"
RESERVE_BYTES = 8 << 20

STEP_BYTES = 16 << 10
"""How many bytes of the reserve are released at a time.

The step is small, since other programs may take space that the log does not use at once.
"""

MARGIN_BYTES = 1 << 20
"""The largest write that may use the reserve.

It is also how much free space a write must leave on the disk to fit without the reserve.
"""

CHECK_S = 0.5
CHECKS_PER_REMINDER = 10
"""While nothing fits on the disk, `on_full` is called again after this many checks."""

log = get_logger("space")


class Space:
    """The interface for disk space checks, and the default for a store without a `Reserve`.

    This base class never reports a full disk.
    """

    @property
    def is_full(self) -> bool:
        """Whether writes that add data are refused."""
        return False

    def has_room(self, size: int) -> bool:
        """Return whether `size` bytes fit without the reserve."""
        return True

    def admits(self, size: int) -> bool:
        """Return whether the log can accept `size` bytes."""
        return True

    def release(self) -> bool:
        """Release part of the reserve to the file system; return whether any was left."""
        return False


class Reserve(Space):
    """The reserve file of a data directory."""

    def __init__(self, directory: Path) -> None:
        self._fd = os.open(directory / FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self._size_bytes = os.fstat(self._fd).st_size
        """The current size of the reserve file.

        The disk counts as full while any of it is missing.
        """
        self._lock = Lock()  # the log is written in a thread
        self._on_release: Callable[[], object] = lambda: None
        """Wakes `run`, from any thread, when the reserve has shrunk."""
        self._refill()

    def close(self) -> None:
        """Close the file; it keeps its space for the next start."""
        os.close(self._fd)

    @property
    def is_full(self) -> bool:
        return self._size_bytes < RESERVE_BYTES

    def has_room(self, size: int) -> bool:
        """Return whether `size` bytes fit without the reserve."""
        fs_stat = os.fstatvfs(self._fd)
        if not fs_stat.f_blocks:  # the file system does not report its size
            return True
        free_blocks = fs_stat.f_bfree if os.geteuid() == 0 else fs_stat.f_bavail
        return free_blocks * fs_stat.f_frsize >= size + MARGIN_BYTES

    def admits(self, size: int) -> bool:
        """Return whether the log can accept `size` bytes, using the reserve if needed."""
        usable_reserve = self._size_bytes - RESERVE_BYTES // 2  # half is kept for elections
        return size <= min(MARGIN_BYTES, usable_reserve) or self.has_room(size)

    def release(self) -> bool:
        """Shrink the reserve by one step; return whether any was left."""
        with self._lock:
            if not self._size_bytes:
                return False
            self._size_bytes = max(0, self._size_bytes - STEP_BYTES)
            os.ftruncate(self._fd, self._size_bytes)
        self._on_release()
        return True

    async def run(self, on_full: Callable[[], None]) -> None:
        """Refill the reserve when there is room.

        `on_full` is called when the disk fills up, and from time to time while nothing fits.
        """
        was_full = False
        released = asyncio.Event()
        self._on_release = partial(asyncio.get_running_loop().call_soon_threadsafe, released.set)
        for iteration in count():
            released.clear()
            self._refill()
            if self.is_full and not was_full:
                log.error("the disk is full: writes are refused until there is space")
                on_full()
            elif iteration % CHECKS_PER_REMINDER == 0 and not self.admits(size=1):
                on_full()
            elif was_full and not self.is_full:
                log.info("the disk has space again")
            was_full = self.is_full
            if not was_full:
                await released.wait()
            await asyncio.sleep(CHECK_S)

    def _refill(self) -> None:
        if not self.is_full or not self.has_room(RESERVE_BYTES - self._size_bytes):
            return
        with self._lock:
            try:
                allocate(self._fd, 0, RESERVE_BYTES)
            except OSError:  # a quota, or another program took the space: stay full
                os.ftruncate(self._fd, self._size_bytes)
            else:
                self._size_bytes = RESERVE_BYTES
