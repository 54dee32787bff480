"""Writes the audit log in a thread.

As with kube-apiserver's `--audit-log-mode=blocking`, an audited request waits until its events are
written. On a stalled disk, the other requests and the open watches go on.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json
from pybernetes.uninterrupted import in_thread

from .log_file import LogFile, encode

QUEUE_BYTES_MAX: Final = 64 << 20
"""Only the events of clients that have given up waiting can fill the queue."""

log = get_logger("audit")


class LogWriter:
    """The audit backend for a `LogFile`."""

    def __init__(self, file: LogFile) -> None:
        self._file = file
        self._queued: list[bytes] = []
        self._queued_bytes = 0
        self._has_queued = asyncio.Event()
        self._newest_written = asyncio.Event()
        """Set once the batch with the newest event is written. Each batch has its own."""
        self._newest_written.set()
        self._has_stopped = False

    def write(self, events: Sequence[Json]) -> None:
        """Queue events. If the queue is full they are dropped, with an error logged."""
        if self._queued_bytes >= QUEUE_BYTES_MAX:
            log.error("audit events lost", events=len(events), why="the disk is stalled")
            return
        if not self._queued:
            self._newest_written = asyncio.Event()
        lines = encode(events)
        self._queued.append(lines)
        self._queued_bytes += len(lines)
        self._has_queued.set()

    async def wait_written(self) -> None:
        if not self._has_stopped:
            await self._newest_written.wait()

    async def run(self) -> None:
        """Write the queued events until cancelled."""
        try:
            while True:
                await self._has_queued.wait()
                await self._write_batch()
        finally:  # the last requests must not wait for `close`, which waits for them
            self._has_stopped = True
            self._newest_written.set()

    async def close(self) -> None:
        """Write the remaining events, and close the file. `run` must have ended."""
        await self._write_batch()
        await self._file.close()

    async def _write_batch(self) -> None:
        batch = self._queued
        written = self._newest_written
        self._queued = []
        self._queued_bytes = 0
        self._has_queued.clear()
        try:
            if batch:
                await in_thread(self._file.write, b"".join(batch))
        finally:
            written.set()
