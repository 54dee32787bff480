"""Reads or follows the log that a shim writes.

The shim rotates a full log to `log.1`, that to `log.2`, and so on. A reader keeps its files open,
so it misses nothing when they are rotated.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Iterator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from pybernetes.linux.files import names_in
from pybernetes.primitives.dataclass import dataclass

from .container import Container

POLL_S = 0.1
"""Poll interval when following a log; no file notification is used."""
CHUNK_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class LogLine:
    """A full or partial line of a container's output."""

    time: str
    """The timestamp, in RFC 3339 with nanoseconds."""
    stream: str
    text: bytes
    """The line's text, including the newline unless the line is partial."""


async def read_log(
    container: Container, *, follow: bool, tail: int | None = None
) -> AsyncGenerator[LogLine, None]:
    """Yield a log's lines, or the last `tail`; with `follow`, until the container exits."""
    with closing(LogReader(container.log, tail)) as reader:
        if not follow:
            for line in reader.read(reader.present_bytes):
                yield line
            return
        while True:
            is_running = container.running()  # checked first, so that no output is missed
            for line in reader.read():
                yield line
            if not is_running:
                return
            await asyncio.sleep(POLL_S)


class LogReader:
    """Reads a log across rotations."""

    def __init__(self, path: Path, tail: int | None = None) -> None:
        self._path = path
        self._partial = b""  # an incomplete last line
        self._files = self._open()
        """The file being read, followed by the newer ones."""
        self.present_bytes = 0
        """The number of bytes that were available when the reader was created."""
        for file in reversed(self._files):
            end = os.fstat(file.fileno()).st_size
            if tail is not None:
                tail -= _skip_all_but(tail, file, end)
            self.present_bytes += end - file.tell()

    def close(self) -> None:
        for file in self._files:
            file.close()

    def read(self, bytes_max: int | None = None) -> Iterator[LogLine]:
        """Yield the available lines; `bytes_max` bounds the read if the writer never pauses."""
        while data := self._read(CHUNK_BYTES if bytes_max is None else min(CHUNK_BYTES, bytes_max)):
            if bytes_max is not None:
                bytes_max -= len(data)
            *complete, self._partial = (self._partial + data).split(b"\n")
            yield from filter(None, map(_parse, complete))

    def _read(self, size: int) -> bytes:
        """Read the next bytes, moving on to newer files; empty at the end of the log."""
        if not self._files:
            self._files = self._open()
        while self._files:
            # A rotated file is complete, so check for rotation before reading.
            is_last = len(self._files) == 1 and not self._was_rotated(self._files[0])
            data = self._files[0].read(size)
            if data or is_last or not size:
                return data
            with self._files.pop(0) as done:
                self._files = self._files or self._open(after=done)
        return b""

    def _was_rotated(self, file: BinaryIO) -> bool:
        try:
            return not os.path.samestat(os.fstat(file.fileno()), self._path.stat())
        except FileNotFoundError:  # rotated, but the new file does not exist yet
            return False

    def _open(self, after: BinaryIO | None = None) -> list[BinaryIO]:
        """Open the log's files, oldest first; with `after`, only the newer ones."""
        files: list[BinaryIO] = []
        # Newest first, so that a concurrent rotation yields a duplicate instead of a gap.
        for path in self._paths():
            try:
                file = path.open("rb")
            except FileNotFoundError:
                continue
            if after is not None and os.path.sameopenfile(file.fileno(), after.fileno()):
                file.close()
                break
            if any(os.path.sameopenfile(file.fileno(), each.fileno()) for each in files):
                file.close()
            else:
                files.append(file)
        return files[::-1]

    def _paths(self) -> list[Path]:
        """Return the candidate paths of the log's files, newest first."""
        names = names_in(self._path.parent)
        numbers = [each.removeprefix("log.") for each in names if each.startswith("log.")]
        oldest = max(map(int, filter(str.isdigit, numbers)), default=0)
        return [self._path, *(self._path.with_name(f"log.{n}") for n in range(1, oldest + 2))]


def _skip_all_but(lines: int, file: BinaryIO, position: int) -> int:
    """Seek to the start of the last `lines` lines before `position`; return the count found."""
    ends_left = lines + 1
    while position > 0:
        size = min(CHUNK_BYTES, position)
        position = file.seek(position - size)
        data = file.read(size)
        ends = data.count(b"\n")
        if ends >= ends_left:
            offset = size
            for _ in range(ends_left):
                offset = data.rindex(b"\n", 0, offset)
            file.seek(position + offset + 1)
            return lines
        ends_left -= ends
    file.seek(0)
    return lines + 1 - ends_left


def _parse(line: bytes) -> LogLine | None:
    """Parse a line; None if a power loss or a full disk has torn it."""
    try:
        time, stream, tag, text = line.split(b" ", 3)
        return LogLine(time.decode(), stream.decode(), text + (b"\n" if tag == b"F" else b""))
    except ValueError:
        return None
