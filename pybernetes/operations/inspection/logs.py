"""Reads the logs of a cluster's services, which `cluster.log_file` writes and rotates."""

import heapq
import os
import re
from collections import deque
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

_TIME = re.compile(rb"timestamp=(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z) ")


class Line(NamedTuple):
    """A line of a log. One without a timestamp, as in a traceback, has that of the line before."""

    time: str
    service: str
    text: bytes


class Reader:
    """Reads one log from its start, across rotation, truncation and deletion."""

    def __init__(self, path: Path, *, follow: bool) -> None:
        """With `follow`, an unfinished line is held back until its end is written."""
        self._path = path
        self._follow = follow
        self._file: BinaryIO | None = None
        self._last_timestamp = "1970-01-01T00:00:00Z"

    def close(self) -> None:
        if self._file:
            self._file.close()

    def lines(self) -> Iterator[Line]:
        """Yield the lines that were written since the last call. Raises OSError."""
        if self._file is None:  # start with the rotated file, which has the older lines
            with suppress(FileNotFoundError):
                self._file = Path(f"{self._path}.1").open("rb")  # noqa: SIM115
        with suppress(FileNotFoundError):  # rotated, and the new file does not exist yet
            current = self._path.stat()
            if self._file is None or not os.path.samestat(os.fstat(self._file.fileno()), current):
                # The path names a new file, so finish the previous one.
                yield from self._read_to_end(is_final=True)
                file = self._path.open("rb")
                self.close()
                self._file = file
            elif current.st_size < self._file.tell():  # it was truncated
                self._file.seek(0)
        yield from self._read_to_end(is_final=not self._follow)

    def _read_to_end(self, *, is_final: bool) -> Iterator[Line]:
        """Yield the open file's remaining lines; an unfinished one only if `is_final`."""
        service = self._path.stem
        while self._file and (text := self._file.readline()):
            if not (is_final or text.endswith(b"\n")):
                self._file.seek(-len(text), os.SEEK_CUR)
                return
            if match := _TIME.match(text):
                self._last_timestamp = match[1].decode()
            yield Line(self._last_timestamp, service, text)


def services(directory: Path, name: str = "") -> list[str]:
    """Return the services that have a log.

    `name` selects a service and its numbered instances: `store` also matches `store-1`. An empty
    name selects all services.
    """
    names = sorted(file.stem for file in directory.glob("*.log"))
    return [service for service in names if name in ("", service, re.sub(r"-\d+$", "", service))]


def batches(
    directory: Path, name: str, tail: int | None, *, follow: bool
) -> Generator[Iterable[Line]]:
    """Yield batches of lines from the logs that `name` selects, each ordered by time.

    The first batch has all lines, or the last `tail` of each log. Each later one has the lines
    written since. The generator never waits or ends: the caller decides when to ask for more.
    """
    readers: dict[str, Reader] = {}
    with ExitStack() as stack:
        while True:
            for service in set(services(directory, name)) - readers.keys():
                reader = Reader(directory / f"{service}.log", follow=follow)
                readers[service] = stack.enter_context(closing(reader))
            logs = (reader.lines() for reader in readers.values())
            yield heapq.merge(
                *(lines if tail is None else deque(lines, maxlen=tail) for lines in logs)
            )
            tail = None
