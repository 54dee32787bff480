"""Reads a service's log file for `kubectl logs` on its mirror pod."""

import asyncio
import os
import re
from collections import deque
from collections.abc import AsyncGenerator, Iterator
from contextlib import closing, suppress
from pathlib import Path

from pybernetes.services.nodeagent.runtime.process.logs import POLL_S
from pybernetes.services.nodeagent.runtime.protocol import LogLine

_TIME = re.compile(rb"timestamp=(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z) ")


async def read(path: Path, *, follow: bool, tail: int | None) -> AsyncGenerator[LogLine, None]:
    """Yield the lines of a log, or the last `tail`; with `follow`, also across its rotation."""
    with closing(_Reader(path)) as reader:
        lines = await asyncio.to_thread(deque, reader.lines(), tail)
        while True:
            for line in lines:
                yield line
            if not follow:
                return
            await asyncio.sleep(POLL_S)
            lines = deque(reader.lines())


class _Reader:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = path.open("rb")
        self._time = "1970-01-01T00:00:00Z"
        """The latest timestamp read; the lines of a traceback have none."""

    def close(self) -> None:
        self._file.close()

    def lines(self) -> Iterator[LogLine]:
        with suppress(FileNotFoundError):  # rotated, and the new file does not exist yet
            if not os.path.samestat(os.fstat(self._file.fileno()), self._path.stat()):
                yield from self._rest()
                with self._file:
                    self._file = self._path.open("rb")
        yield from self._rest()

    def _rest(self) -> Iterator[LogLine]:
        for text in self._file:
            if match := _TIME.match(text):
                self._time = match[1].decode()
            yield LogLine(self._time, "stderr", text)
