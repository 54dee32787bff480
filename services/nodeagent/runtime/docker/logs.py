"""Parses Docker's timestamped log stream into lines.

Without a TTY, each message is a frame (stream, three zero bytes, length, content). With a TTY,
messages are unframed. A line longer than PIECE_BYTES is split into several messages. Source: Docker
Engine API, "Attach to a container", stream format; moby, daemon/logger/copier.go.
"""

from collections.abc import Iterator

from ..protocol import LogLine

STREAMS = {1: "stdout", 2: "stderr"}
HEAD_BYTES = 8
PIECE_BYTES = 16 << 10


class LogParser:
    """An incremental parser of the log stream."""

    def __init__(self, *, tty: bool) -> None:
        self._tty = tty
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[LogLine]:
        """Add data and yield the complete messages."""
        self._buffer += data
        while (line := self._next_message()) is not None:
            yield line

    def end(self) -> Iterator[LogLine]:
        """Yield the final message if it has no newline."""
        if self._tty and self._buffer:
            yield _line("stdout", bytes(self._buffer))
            self._buffer.clear()

    def _next_message(self) -> LogLine | None:
        if self._tty:
            size = self._tty_message_bytes()
            return _line("stdout", self._take(size)) if size else None
        if len(self._buffer) < HEAD_BYTES:
            return None
        size = HEAD_BYTES + int.from_bytes(self._buffer[4:HEAD_BYTES], "big")
        if len(self._buffer) < size:
            return None
        stream = STREAMS.get(self._buffer[0], "stdout")
        return _line(stream, self._take(size)[HEAD_BYTES:])

    def _tty_message_bytes(self) -> int:
        """Return the length of the first message; 0 if it is incomplete."""
        begin = self._buffer.find(b" ") + 1  # after the timestamp
        end = begin + PIECE_BYTES
        newline = self._buffer.find(b"\n", begin, end)
        if newline >= 0:
            return newline + 1
        has_full_piece = begin and len(self._buffer) >= end
        return end if has_full_piece else 0

    def _take(self, size: int) -> bytes:
        chunk = bytes(self._buffer[:size])
        del self._buffer[:size]
        return chunk


def _line(stream: str, message: bytes) -> LogLine:
    stamp, _, text = message.partition(b" ")
    return LogLine(stamp.decode(), stream, text)
