"""Writes the proxy's small files in the background, so that a stalled disk never stops traffic.

The files only help the proxy's next run or a command, so they are not synced, and a failed write
is only logged.
"""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.files import replace_file
from pybernetes.logs import get_logger
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

log = get_logger("files")


@dataclass(slots=True)
class _Change:
    """All that must still be done to one file."""

    content: bytearray | None
    """None deletes the file."""
    mode: int = 0o600
    is_appended: bool = False


class SavedFiles:
    """A queue of changes that holds each file only once. No method blocks."""

    def __init__(self) -> None:
        self._changes: dict[Path, _Change] = {}
        self._failed_paths: set[Path] = set()
        self._changed = asyncio.Event()

    def replace(self, path: Path, content: bytes, mode: int = 0o600) -> None:
        """Replace a file atomically."""
        self._queue(path, _Change(bytearray(content), mode))

    def delete(self, path: Path) -> None:
        """Delete a file, if it exists."""
        self._queue(path, _Change(content=None))

    def append(self, path: Path, content: bytes) -> None:
        """Extend a file. The caller bounds the queue, by calling `replace` from time to time."""
        queued = self._changes.get(path)
        if queued is None:
            self._queue(path, _Change(bytearray(content), is_appended=True))
        elif queued.content is not None:
            queued.content += content

    def has_failed(self, path: Path) -> bool:
        """Return whether the last write of a file has failed, so that it needs `replace`."""
        return path in self._failed_paths

    async def run(self) -> None:
        """Write the changes until cancelled."""
        while True:
            await self._changed.wait()
            await self.flush()

    async def flush(self) -> None:
        """Write the queued changes, in one thread at a time: a stall must not use up the pool."""
        self._changed.clear()
        while self._changes:
            path = next(iter(self._changes))
            try:
                await in_thread(_write, path, self._changes.pop(path))
            except OSError as error:
                log.warning("cannot save a file", path=str(path), error=str(error))
                self._failed_paths.add(path)
            else:
                self._failed_paths.discard(path)

    def _queue(self, path: Path, change: _Change) -> None:
        self._changes[path] = change
        self._changed.set()


def _write(path: Path, change: _Change) -> None:
    """Apply a change. Raises OSError, and then leaves no file."""
    try:
        if change.content is None:
            if path.exists():  # a read-only disk refuses to delete even a missing file
                path.unlink()
        elif change.is_appended:
            with path.open("r+b") as file:
                file.seek(0, os.SEEK_END)
                file.write(change.content)
        else:
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            replace_file(path, bytes(change.content), change.mode, fsync=False)
    except OSError:
        with suppress(OSError):  # outdated policies could allow traffic that is now denied
            path.unlink()
        raise
