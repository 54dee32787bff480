"""Reads or follows a container's log, which its shim writes.

The shim rotates a full log to `log.1`, that to `log.2`, and so on. A reader keeps its files open,
so it misses nothing when they are rotated.
"""

import asyncio
import os
import sys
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
) -> AsyncGenerator[LogLine]:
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
        self._unfinished_entry = b""
        self._files = self._open_files()
        """The file being read, followed by the newer ones."""
        self.present_bytes = 0
        """The number of bytes that were available when the reader was created."""
        # The newest files supply the `tail` lines first. Once no more are needed, each older file
        # is positioned after its last line.
        for file in reversed(self._files):
            end = os.fstat(file.fileno()).st_size
            if tail is not None:
                tail -= _seek_to_tail(file, lines=tail, end=end)
            self.present_bytes += end - file.tell()

    def close(self) -> None:
        for file in self._files:
            file.close()

    def read(self, bytes_max: int | None = None) -> Iterator[LogLine]:
        """Yield the available lines; `bytes_max` bounds the read if the writer never pauses."""
        bytes_left = sys.maxsize if bytes_max is None else bytes_max
        while bytes_left:
            chunk = self._read_chunk(min(CHUNK_BYTES, bytes_left))
            if not chunk:
                return
            bytes_left -= len(chunk)
            entries = (self._unfinished_entry + chunk).split(b"\n")
            self._unfinished_entry = entries.pop()
            for entry in entries:
                line = _parse_entry(entry)
                if line is not None:
                    yield line

    def _read_chunk(self, size: int) -> bytes:
        """Read the next bytes, moving on to newer files; empty at the end of the log."""
        if not self._files:  # the shim may have created the log by now
            self._files = self._open_files()
        while self._files:
            file = self._files[0]
            # Check before reading: the shim may append and then rotate right after an empty read.
            is_complete = len(self._files) > 1 or self._was_rotated(file)
            chunk = file.read(size)
            if chunk or not is_complete:
                return chunk
            self._move_to_next_file()
        return b""

    def _move_to_next_file(self) -> None:
        with self._files.pop(0) as finished_file:
            if not self._files:
                self._files = self._open_files(after=finished_file)

    def _was_rotated(self, file: BinaryIO) -> bool:
        try:
            return not os.path.samestat(os.fstat(file.fileno()), self._path.stat())
        except FileNotFoundError:  # rotated, but the new file does not exist yet
            return False

    def _open_files(self, after: BinaryIO | None = None) -> list[BinaryIO]:
        """Open the log's files, oldest first; with `after`, only the newer ones."""
        files: list[BinaryIO] = []
        # Newest first, so that a concurrent rotation yields a duplicate instead of a gap.
        for path in self._paths_newest_first():
            try:
                file = path.open("rb")
            except FileNotFoundError:
                continue
            if after is not None and _is_same_file(file, after):
                file.close()
                break
            if any(_is_same_file(file, newer_file) for newer_file in files):
                file.close()
            else:
                files.append(file)
        return files[::-1]

    def _paths_newest_first(self) -> list[Path]:
        """Return the paths that the log's files may have."""
        oldest_age = 0
        for name in names_in(self._path.parent):
            stem, _, suffix = name.partition(".")
            if stem == "log" and suffix.isdigit():
                oldest_age = max(oldest_age, int(suffix))
        oldest_age += 1  # the shim may rotate once more before the files are opened
        rotated_paths = [self._path.with_name(f"log.{age}") for age in range(1, oldest_age + 1)]
        return [self._path, *rotated_paths]


def _is_same_file(file: BinaryIO, other: BinaryIO) -> bool:
    return os.path.sameopenfile(file.fileno(), other.fileno())


def _seek_to_tail(file: BinaryIO, *, lines: int, end: int) -> int:
    """Seek to the start of the last `lines` lines before `end`; return how many there are."""
    newlines_wanted = lines + 1  # the tail starts after the newline of the line before it
    newlines_seen = 0
    chunk_end = end
    while chunk_end > 0:
        chunk_start = max(0, chunk_end - CHUNK_BYTES)
        file.seek(chunk_start)
        chunk = file.read(chunk_end - chunk_start)
        newlines_in_chunk = chunk.count(b"\n")
        newlines_missing = newlines_wanted - newlines_seen
        if newlines_in_chunk >= newlines_missing:
            before_newline = chunk.rsplit(b"\n", newlines_missing)[0]
            file.seek(chunk_start + len(before_newline) + 1)
            return lines
        newlines_seen += newlines_in_chunk
        chunk_end = chunk_start
    file.seek(0)
    return newlines_seen


def _parse_entry(entry: bytes) -> LogLine | None:
    """Parse `TIMESTAMP STREAM TAG TEXT`; None if a power loss or a full disk has torn the entry."""
    try:
        time, stream, tag, text = entry.split(b" ", 3)
        if tag == b"F":  # a full line
            text += b"\n"
        return LogLine(time=time.decode(), stream=stream.decode(), text=text)
    except ValueError:
        return None
