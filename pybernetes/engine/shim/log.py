"""Writes a container's log file in CRI format: each line with its time and stream."""

import os
import time
from collections.abc import Iterator
from contextlib import suppress

LINE_BYTES_MAX = 16 << 10
"""A longer line is written in parts, all but the last marked P."""


class Log:
    """Writes `path`, rotating it at `bytes_max` to `path.1`, that to `path.2`, and so on."""

    def __init__(self, path: str, bytes_max: int, files_max: int, link: str = "") -> None:
        """`link` is kept as a hard link to the current file."""
        self.path = path
        self.link = link
        self.bytes_max = bytes_max
        self.files_max = files_max
        self.begin_file()
        self.partial = {"stdout": b"", "stderr": b""}

    def feed(self, stream: str, data: bytes) -> None:
        """Write the complete lines and buffer the remainder."""
        *lines, rest = (self.partial[stream] + data).split(b"\n")
        head = f"{now()} {stream} ".encode()
        out = [part for line in lines for part in parts(head, line)]
        while len(rest) > LINE_BYTES_MAX:
            out.append(b"%sP %s\n" % (head, rest[:LINE_BYTES_MAX]))
            rest = rest[LINE_BYTES_MAX:]
        self.partial[stream] = rest
        if out:
            self.write(b"".join(out))

    def end(self, stream: str) -> None:
        """Flush an unterminated line as a partial entry, so that readers add no newline."""
        if self.partial[stream]:
            self.write(b"%s %s P %s\n" % (now().encode(), stream.encode(), self.partial[stream]))
            self.partial[stream] = b""

    def write(self, entries: bytes) -> None:
        """Append entries, or drop them if the disk is full: that must not end the container."""
        with suppress(OSError):
            if self.file.closed:  # the last rotation could not create the next file
                self.begin_file()
            if (count := self.file.write(entries)) < len(entries):
                self.file.truncate(self.file.tell() - count)  # leave no torn entry
            elif self.file.tell() >= self.bytes_max:
                self.rotate()

    def rotate(self) -> None:
        """Start a new file, dropping the oldest if there are too many."""
        self.file.close()
        for number in range(self.files_max - 1, 0, -1):
            with suppress(FileNotFoundError):
                older = f".{number - 1}" if number > 1 else ""
                os.rename(self.path + older, f"{self.path}.{number}")
        self.begin_file()

    def begin_file(self) -> None:
        """Open the current file, and link it for log collectors."""
        self.file = open(self.path, "ab", buffering=0)  # noqa: SIM115 (open until it is full)
        directory = os.path.dirname(self.link)
        # a container may have put a symlink there
        if self.link and os.path.realpath(directory) == directory:
            with suppress(
                OSError
            ):  # a container may have removed the directory; logging must continue
                if os.path.lexists(self.link):
                    os.unlink(self.link)
                os.link(self.path, self.link)


def parts(head: bytes, line: bytes) -> Iterator[bytes]:
    """Yield the log entries of one complete line."""
    while len(line) > LINE_BYTES_MAX:
        yield b"%sP %s\n" % (head, line[:LINE_BYTES_MAX])
        line = line[LINE_BYTES_MAX:]
    yield b"%sF %s\n" % (head, line)


def now() -> str:
    """Return the time as RFC 3339 with nanoseconds."""
    nanoseconds = time.time_ns()
    stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(nanoseconds // 10**9))
    return f"{stamp}.{nanoseconds % 10**9:09d}Z"
