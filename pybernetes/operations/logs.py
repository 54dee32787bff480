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
        self._time = "1970-01-01T00:00:00Z"

    def close(self) -> None:
        if self._file:
            self._file.close()

    def lines(self) -> Iterator[Line]:
        """Yield the lines that were written since the last call. Raises OSError."""
        if self._file is None:
            with suppress(FileNotFoundError):
                self._file = Path(f"{self._path}.1").open("rb")  # noqa: SIM115
        with suppress(FileNotFoundError):  # rotated, and the new file does not exist yet
            current = self._path.stat()
            if not (self._file and os.path.samestat(os.fstat(self._file.fileno()), current)):
                yield from self._rest(is_final=True)
                file = self._path.open("rb")
                self.close()
                self._file = file
            elif current.st_size < self._file.tell():
                self._file.seek(0)
        yield from self._rest(is_final=not self._follow)

    def _rest(self, *, is_final: bool) -> Iterator[Line]:
        service = self._path.stem
        while self._file and (text := self._file.readline()):
            if not (is_final or text.endswith(b"\n")):
                self._file.seek(-len(text), os.SEEK_CUR)
                return
            if match := _TIME.match(text):
                self._time = match[1].decode()
            yield Line(self._time, service, text)


def services(directory: Path, name: str = "") -> list[str]:
    """Return the services that have a log: all, or NAME, or NAME-1, NAME-2 and so on."""
    names = sorted(each.stem for each in directory.glob("*.log"))
    return [each for each in names if name in ("", each, re.sub(r"-\d+$", "", each))]


def batches(
    directory: Path, name: str, tail: int | None, *, follow: bool
) -> Generator[Iterable[Line], None, None]:
    """Yield the lines of `services` by time, or the last `tail` of each; then the new lines."""
    readers: dict[str, Reader] = {}
    with ExitStack() as stack:
        while True:
            for each in set(services(directory, name)) - readers.keys():
                reader = Reader(directory / f"{each}.log", follow=follow)
                readers[each] = stack.enter_context(closing(reader))
            logs = (each.lines() for each in readers.values())
            yield heapq.merge(*(each if tail is None else deque(each, tail) for each in logs))
            tail = None
