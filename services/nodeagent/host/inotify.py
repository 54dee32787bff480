"""Watches a directory for changes with inotify."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pybernetes.linux.libc import checked, libc

IN_CLOSE_WRITE, IN_CREATE, IN_DELETE, IN_MOVED = 0x8, 0x100, 0x200, 0xC0
EVENTS_BYTES: Final = 64 << 10


class DirectoryWatcher:
    """Reports when files in a directory are created, written, moved or deleted."""

    def __init__(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._changed = asyncio.Event()
        self._changed.set()
        self._descriptor = checked(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), path=path)
        mask = IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED
        try:
            checked(libc.inotify_add_watch(self._descriptor, bytes(path), mask), path=path)
        except OSError:
            os.close(self._descriptor)
            raise
        asyncio.get_running_loop().add_reader(self._descriptor, self._read)

    async def changed(self) -> set[Path]:
        """Wait for a change and return the entries; the first call returns immediately."""
        await self._changed.wait()
        self._changed.clear()
        return set(self._path.iterdir())

    def close(self) -> None:
        """Stop watching."""
        asyncio.get_running_loop().remove_reader(self._descriptor)
        os.close(self._descriptor)

    def _read(self) -> None:
        os.read(self._descriptor, EVENTS_BYTES)
        self._changed.set()


@contextmanager
def short_path(directory: Path) -> Iterator[str]:
    """Create a directory, and yield a name for it that fits the 108 bytes of a socket's path."""
    directory.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(directory, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
