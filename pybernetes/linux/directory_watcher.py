"""Watches a directory for changes: with inotify, and on macOS by polling."""

import asyncio
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from . import IS_LINUX
from .libc import checked, libc

IN_CLOSE_WRITE = 0x8
IN_CREATE = 0x100
IN_DELETE = 0x200
IN_MOVED = 0xC0
EVENTS_BYTES: Final = 64 << 10
POLL_INTERVAL_S: Final = 0.5


class DirectoryWatcher:
    """Reports when files in a directory are created, written, moved or deleted."""

    def __init__(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._changed = asyncio.Event()
        self._changed.set()
        self._versions: set[tuple[str, int, int, int]] | None = None
        """The name, inode, size and change time of each file at the last poll."""
        with ExitStack() as resources:
            if IS_LINUX:
                self._watch(resources)
            self._resources = resources.pop_all()

    async def changed(self) -> set[Path]:
        """Wait for a change and return the entries; the first call returns immediately."""
        await self.wait()
        return set(self._path.iterdir())

    async def wait(self) -> None:
        """Like `changed`, but leave it to the caller to list the directory, which may fail."""
        if IS_LINUX:
            await self._changed.wait()
        else:
            await self._poll()
        self._changed.clear()

    def close(self) -> None:
        """Stop watching."""
        self._resources.close()

    def _watch(self, resources: ExitStack) -> None:
        descriptor = checked(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), path=self._path)
        resources.callback(os.close, descriptor)
        mask = IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED
        checked(libc.inotify_add_watch(descriptor, bytes(self._path), mask), path=self._path)
        loop = asyncio.get_running_loop()
        loop.add_reader(descriptor, self._read, descriptor)
        resources.callback(loop.remove_reader, descriptor)

    def _read(self, descriptor: int) -> None:
        os.read(descriptor, EVENTS_BYTES)
        self._changed.set()

    async def _poll(self) -> None:
        while True:
            with suppress(FileNotFoundError):  # just removed; the next listing is without it
                files = ((path.name, path.lstat()) for path in self._path.iterdir())
                versions = {
                    (name, info.st_ino, info.st_size, info.st_ctime_ns) for name, info in files
                }
                if versions != self._versions:
                    self._versions = versions
                    return
            await asyncio.sleep(POLL_INTERVAL_S)
