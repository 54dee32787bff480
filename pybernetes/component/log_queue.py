"""Writes logs in a thread, so that a stalled disk, pipe or terminal never blocks an event loop.

Lines wait in a queue that is bounded in bytes. A full queue drops its oldest lines, because the
newest ones explain a crash. The log then says how many are missing, at the place of the gap.

Only services use this. A process that forks must have no threads, and a command's output must
appear before the command goes on. C libraries bypass the queue: their last words before an abort
would be lost in it.
"""

import io
import select
import sys
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, TextIO, cast

QUEUE_BYTES_MAX: Final = 4 << 20
STOP_WAIT_S: Final = 2.0
"""How long a service that stops waits for its last lines to be written."""
CRASH_WAIT_S: Final = 30.0
"""The wait after a crash, whose traceback is worth a late restart."""

dropped_lines = 0
"""The lines that all queues of this process have dropped."""


class LogQueue(io.RawIOBase):
    """A binary stream whose writes never block or fail. Any thread may write.

    Its thread starts at the first write, and sleeps while the queue is empty.
    """

    def __init__(self, target: io.RawIOBase, bytes_max: int = QUEUE_BYTES_MAX) -> None:
        """`target` must be unbuffered: Python's exit would wait for the lock of a buffer."""
        self._target = target
        self._bytes_max = bytes_max
        # The lock is reentrant, because a finalizer may log in the middle of a write.
        self._changed = threading.Condition(threading.RLock())
        self._chunks: deque[bytes] = deque()
        self._queued_bytes = 0
        self._unreported_lines = 0
        """The lines that were dropped before the first of `_chunks`."""
        self._is_writing = False
        self._has_thread = False

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._target.fileno()

    def write(self, data: Any) -> int:
        """Queue bytes, and return their number. The newest chunk is kept whatever its size."""
        chunk = bytes(data)
        with self._changed:
            self._chunks.append(chunk)
            self._queued_bytes += len(chunk)
            while self._queued_bytes > self._bytes_max and len(self._chunks) > 1:
                self._drop_oldest()
            if not self._has_thread:
                self._start_thread()
            self._changed.notify_all()
        return len(chunk)

    def drain(self, timeout_s: float) -> bool:
        """Block until everything is written; return False on timeout."""
        with self._changed:
            return self._changed.wait_for(self._is_drained, timeout_s)

    def close(self) -> None:
        """Let the thread end once it has written the rest. The target stays open."""
        with self._changed:
            super().close()
            self._changed.notify_all()

    def _is_drained(self) -> bool:
        return not self._chunks and not self._is_writing

    def _drop_oldest(self) -> None:
        global dropped_lines
        chunk = self._chunks.popleft()
        self._queued_bytes -= len(chunk)
        lines = chunk.count(b"\n")
        self._unreported_lines += lines
        dropped_lines += lines

    def _start_thread(self) -> None:
        self._has_thread = True
        try:
            threading.Thread(target=self._run, name="log", daemon=True).start()
        except RuntimeError:  # the limit on processes is reached, which the log may have to say
            self._has_thread = False
            self._write_batch(self._take_batch())

    def _run(self) -> None:
        while True:
            with self._changed:
                self._is_writing = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._chunks or self.closed)
                if not self._chunks:
                    return
                self._is_writing = True
                batch = self._take_batch()
            self._write_batch(batch)

    def _take_batch(self) -> bytes:
        """Empty the queue. One write takes it all, since each must win the GIL back from a loop."""
        chunks = self._chunks
        self._chunks = deque()
        self._queued_bytes = 0
        if self._unreported_lines:
            notice = f"{self._unreported_lines} lines of log lost: the output was stalled\n"
            chunks.appendleft(notice.encode())
            self._unreported_lines = 0
        return b"".join(chunks)

    def _write_batch(self, batch: bytes) -> None:
        global dropped_lines
        try:
            while batch:
                written = self._target.write(batch)
                if written is None:  # a full pipe that another process has made non-blocking
                    select.select([], [self._target], [])
                else:
                    batch = batch[written:]
        except OSError:  # a full disk or a closed pipe must not crash a service
            dropped_lines += batch.count(b"\n")


def _as_text(queue: LogQueue) -> TextIO:
    buffer: Any = queue
    return io.TextIOWrapper(
        buffer, encoding="utf-8", errors="backslashreplace", line_buffering=True
    )


def _queue_for(stream: TextIO) -> TextIO:
    stream.flush()
    unbuffered = getattr(stream.buffer, "raw", stream.buffer)
    return _as_text(LogQueue(cast("io.RawIOBase", unbuffered)))


def drain(stream: TextIO, timeout_s: float) -> bool:
    """Block until a stream's queue, if it has one, is written; return False on timeout."""
    stream.flush()
    queue = getattr(stream, "buffer", None)
    return queue.drain(timeout_s) if isinstance(queue, LogQueue) else True


@contextmanager
def standard_streams() -> Iterator[None]:
    """Queue `sys.stdout` and `sys.stderr`, and with them `print`, warnings and `logging`.

    This is for our own processes only.
    """
    stdout = sys.stdout
    stderr = sys.stderr
    sys.stderr = _queue_for(stderr)
    sys.stdout = sys.stderr if stdout is stderr else _queue_for(stdout)
    try:
        yield
    finally:
        # A stalled output keeps its queue, so that nothing blocks on it during the exit.
        if all(drain(stream, STOP_WAIT_S) for stream in (sys.stderr, sys.stdout)):
            sys.stdout = stdout
            sys.stderr = stderr


@contextmanager
def appending_to(path: Path) -> Iterator[TextIO]:
    """Yield a queued stream to a file, for a service in a shared process. Raises OSError."""
    file = path.open("ab", buffering=0)
    stream = _as_text(LogQueue(file))
    try:
        yield stream
    finally:
        is_written = drain(stream, STOP_WAIT_S)
        stream.close()
        if is_written:  # otherwise the thread still needs the file, which closes when that ends
            file.close()
