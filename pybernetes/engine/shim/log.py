"""Writes a container's log file in the CRI format.

An entry is `TIMESTAMP STREAM TAG TEXT` and a newline. The tag is F if the text ends a line of the
container's output, and P if the text is only a part of a line. A line ends with LF or CRLF.

Source: containerd, internal/cri/io/logger.go (redirectLogs).
"""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import BinaryIO

LINE_BYTES_MAX = 16 << 10
"""A longer line is split into several entries."""
FULL_TAG = b"F "
PARTIAL_TAG = b"P "
FILE_MODE = 0o640
"""As with containerd and CRI-O, a log collector needs only group 0."""
SECOND_NS = 10**9
CLOCK_TICK_NS_MAX = 10**7
"""The resolution of the coarsest clock, which counts the jiffies of a 100 Hz kernel."""

LogState = tuple[dict[str, bytes], int]
"""What a log has in memory: each stream's unfinished line, and the next unused timestamp in ns."""
NEW_LOG: LogState = ({"stdout": b"", "stderr": b""}, 0)


def open_for_appending(path: str) -> BinaryIO:
    """Open a log file, or create it. Its mode is FILE_MODE under any umask."""
    file = open(path, "ab", buffering=0)  # noqa: SIM115 (the caller closes it)
    with suppress(OSError):  # a file system without modes still takes the log
        os.fchmod(file.fileno(), FILE_MODE)
    return file


class Log:
    """Writes `path`, and rotates it at `bytes_max`: `path.1` is the newest rotated file."""

    def __init__(
        self, path: str, bytes_max: int, files_max: int, link: str = "", state: LogState = NEW_LOG
    ) -> None:
        """`link` is kept as a hard link to the current file, for log collectors.

        `state` continues the work of an earlier `Log` of the same file.
        """
        self.path = path
        self.link = link
        self._bytes_max = bytes_max
        self._files_max = files_max
        unfinished_lines, self._next_timestamp_ns = state
        self._unfinished_lines = dict(unfinished_lines)
        self.file: BinaryIO | None = None
        """None while the file cannot be opened, as on a full disk. Each write tries again."""
        with suppress(OSError):
            self._open_file()

    @property
    def state(self) -> LogState:
        return self._unfinished_lines, self._next_timestamp_ns

    def feed(self, stream: str, data: bytes) -> None:
        """Log the lines that `data` completes, and buffer the rest."""
        output = self._unfinished_lines[stream] + data
        tagged_texts, unfinished_line = _split_output(output)
        self._unfinished_lines[stream] = unfinished_line
        self._write_entries(stream, tagged_texts)

    def end(self, stream: str) -> None:
        """Log a stream's unfinished line as partial, so that readers add no newline."""
        line = self._unfinished_lines[stream]
        self._unfinished_lines[stream] = b""
        if line:
            self._write_entries(stream, _split_line(line, last_tag=PARTIAL_TAG))

    def _write_entries(self, stream: str, tagged_texts: list[bytes]) -> None:
        if not tagged_texts:
            return
        stream_name = stream.encode()
        times_ns = self._take_timestamps(len(tagged_texts))
        timestamps = _format_times(times_ns)
        entries = [
            b"%s %s %s\n" % (timestamp, stream_name, text)
            for timestamp, text in zip(timestamps, tagged_texts, strict=True)
        ]
        with suppress(OSError):  # a full disk loses the entries, but must not end the container
            self._append(b"".join(entries))

    def _take_timestamps(self, count: int) -> range:
        """Return `count` unused timestamps, a nanosecond apart.

        Readers such as Dagster Pipes join or drop lines that have the same timestamp.
        """
        first_ns = time.time_ns()
        # A coarse clock may still be behind the timestamps already used; then continue after them.
        # If it is behind by a tick or more, it was set back, and its new time is used.
        behind_ns = self._next_timestamp_ns - first_ns
        if 0 < behind_ns < CLOCK_TICK_NS_MAX:
            first_ns = self._next_timestamp_ns
        self._next_timestamp_ns = first_ns + count
        return range(first_ns, self._next_timestamp_ns)

    def _append(self, entries: bytes) -> None:
        file = self.file or self._open_file()
        written_bytes = file.write(entries)
        if written_bytes < len(entries):
            file.truncate(file.tell() - written_bytes)  # leave no torn entry
        elif file.tell() >= self._bytes_max:
            self.file = None
            file.close()
            self._rotate()

    def _rotate(self) -> None:
        """Start a new file, and drop the oldest file if there are too many."""
        for age in reversed(range(self._files_max - 1)):
            with suppress(FileNotFoundError):  # the log has not been rotated that often yet
                os.rename(self._path_at(age), self._path_at(age + 1))
        self._open_file()

    def _path_at(self, age: int) -> str:
        """Return the path of the file that has been rotated `age` times."""
        return f"{self.path}.{age}" if age else self.path

    def _open_file(self) -> BinaryIO:
        self.file = open_for_appending(self.path)
        if self.link:
            self._update_link()
        return self.file

    def _update_link(self) -> None:
        """Link the current file into the collectors' directory, which containers may mount."""
        directory = os.path.dirname(self.link)
        if os.path.realpath(directory) != directory:  # a container has put a symlink there
            return
        with suppress(OSError):  # a container may have removed the directory
            if os.path.lexists(self.link):
                if os.path.samestat(os.lstat(self.link), os.stat(self.path)):
                    return  # a collector would take a new link for a new file
                os.unlink(self.link)
            os.link(self.path, self.link)


def _split_output(output: bytes) -> tuple[list[bytes], bytes]:
    """Return the `TAG TEXT` of each entry that is complete, and the rest of the output."""
    *lines, rest = output.replace(b"\r\n", b"\n").split(b"\n")
    tagged_texts = []
    for line in lines:
        tagged_texts += _split_line(line, last_tag=FULL_TAG)
    # A final CR does not count yet, because the next read may make it a CRLF.
    while len(rest.removesuffix(b"\r")) > LINE_BYTES_MAX:
        tagged_texts.append(PARTIAL_TAG + rest[:LINE_BYTES_MAX])
        rest = rest[LINE_BYTES_MAX:]
    return tagged_texts, rest


def _split_line(line: bytes, *, last_tag: bytes) -> list[bytes]:
    """Return the `TAG TEXT` of each entry of one line."""
    tagged_texts = []
    while len(line) > LINE_BYTES_MAX:
        tagged_texts.append(PARTIAL_TAG + line[:LINE_BYTES_MAX])
        line = line[LINE_BYTES_MAX:]
    tagged_texts.append(last_tag + line)
    return tagged_texts


def now() -> str:
    """Return the time as RFC 3339 with nanoseconds."""
    (timestamp,) = _format_times([time.time_ns()])
    return timestamp.decode()


def _format_times(times_ns: Iterable[int]) -> list[bytes]:
    timestamps = []
    formatted_second = None
    date_and_time = b""
    for time_ns in times_ns:
        second, nanoseconds = divmod(time_ns, SECOND_NS)
        if second != formatted_second:  # strftime is too slow to call for each entry
            date_and_time = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second)).encode()
            formatted_second = second
        timestamps.append(b"%s.%09dZ" % (date_and_time, nanoseconds))
    return timestamps
