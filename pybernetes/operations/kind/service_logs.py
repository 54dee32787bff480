"""Reads a service's log file for `kubectl logs` on its mirror pod."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import closing
from pathlib import Path

from pybernetes.engine.logs import POLL_S
from pybernetes.services.nodeagent.runtime.protocol import LogLine

from ..inspection.logs import Reader


async def read(path: Path, *, follow: bool, tail: int | None) -> AsyncGenerator[LogLine]:
    """Yield the lines of a log, or the last `tail`; with `follow`, also across its rotation."""
    with closing(Reader(path, follow=follow)) as reader:
        # The first read covers the whole log, so it runs in a thread. Each later call of `lines`
        # yields only the new lines.
        lines = await asyncio.to_thread(deque, reader.lines(), maxlen=tail)
        while True:
            for line in lines:
                yield LogLine(line.time, "stderr", line.text)
            if not follow:
                return
            await asyncio.sleep(POLL_S)
            lines = deque(reader.lines())
