import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pybernetes.engine.logs import CHUNK_BYTES, LogReader


class Writer:
    """Writes and rotates a log as the shim does; every line is a number."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = path.open("ab", buffering=0)
        self._count = 0

    def write(self, lines: int, text: str = "") -> None:
        numbers = range(self._count, self._count + lines)
        self._file.write(b"".join(f"T stdout F {n}{text}\n".encode() for n in numbers))
        self._count += lines

    def write_raw(self, data: bytes) -> None:
        self._file.write(data)

    def rotate(self) -> None:
        self.close()
        names = ["log.2", "log.1", "log"]
        for newer, older in zip(names[1:], names, strict=False):
            if (path := self.path.with_name(newer)).exists():
                path.rename(self.path.with_name(older))
        self._file = self.path.open("ab", buffering=0)

    def close(self) -> None:
        self._file.close()


@pytest.fixture
def writer(tmp_path: Path) -> Iterator[Writer]:
    log_writer = Writer(tmp_path / "log")
    yield log_writer
    log_writer.close()


def numbers(reader: LogReader, bytes_max: int | None = None) -> list[int]:
    return [int(line.text) for line in reader.read(bytes_max)]


@pytest.mark.parametrize("tail", [0, 1, 2, 3, 5, 6, 9])
def test_tail_extends_into_the_rotated_file(writer: Writer, tail: int) -> None:
    writer.write(3)
    writer.rotate()
    writer.write(2)
    reader = LogReader(writer.path, tail)
    writer.write(1)
    assert numbers(reader) == list(range(max(0, 5 - tail), 6))
    reader.close()


def test_tail_excludes_lines_written_after_the_reader_opened(writer: Writer) -> None:
    writer.write(3)
    writer.rotate()
    writer.write(2)
    reader = LogReader(writer.path, 4)
    writer.write(3)
    assert numbers(reader, reader.present_bytes) == [1, 2, 3, 4]
    reader.close()


@pytest.mark.parametrize("size", [CHUNK_BYTES - 20, CHUNK_BYTES, 3 * CHUNK_BYTES])
def test_tail_counts_lines_longer_than_a_chunk(writer: Writer, size: int) -> None:
    writer.write(5, " " * size)
    for tail in range(5):
        reader = LogReader(writer.path, tail)
        assert numbers(reader) == list(range(5 - tail, 5))
        reader.close()


def test_partial_line_is_returned_once_it_is_complete(writer: Writer) -> None:
    writer.write(1)
    writer.write_raw(b"T stdout F 1")
    reader = LogReader(writer.path, 1)
    assert numbers(reader) == [0]
    writer.write_raw(b"7\n")
    assert numbers(reader) == [17]
    reader.close()


def test_follower_misses_nothing_across_rotation(writer: Writer) -> None:
    reader = LogReader(writer.path)
    assert numbers(reader) == []
    writer.write(2)
    assert numbers(reader) == [0, 1]
    writer.write(1)
    writer.rotate()
    writer.write(4)
    assert numbers(reader) == [2, 3, 4, 5, 6]
    writer.write(1)
    writer.rotate()
    assert numbers(reader) == [7]
    writer.write(1)
    assert numbers(reader) == [8]
    reader.close()


def test_lagging_reader_skips_only_the_deleted_files(writer: Writer) -> None:
    reader = LogReader(writer.path)
    for _ in range(4):
        writer.write(1)
        writer.rotate()
    writer.write(1)
    assert numbers(reader) == [0, 2, 3, 4], "the file with 1 is gone"
    reader.close()


def test_reader_finds_a_log_that_is_created_later(tmp_path: Path) -> None:
    reader = LogReader(tmp_path / "log", 5)
    assert numbers(reader) == []
    writer = Writer(tmp_path / "log")
    writer.write(1)
    assert numbers(reader) == [0]
    writer.close()
    reader.close()


def test_read_is_bounded_while_the_writer_continues(writer: Writer) -> None:
    writer.write(2)
    reader = LogReader(writer.path)
    initial_bytes = reader.present_bytes
    writer.write(5)
    assert numbers(reader, initial_bytes) == [0, 1]
    reader.close()


def test_output_that_does_not_fit_on_the_disk_is_dropped_whole(tmp_path: Path) -> None:
    script = f"""
import resource
from pybernetes.engine.shim.log import Log
log = Log({str(tmp_path / "log")!r}, 1000, 2)
resource.setrlimit(resource.RLIMIT_FSIZE, (100, 1000))
for line in (b"first", b"long" * 20, b"last", b"no room"):
    log.feed("stdout", line + b"\\n")
"""
    subprocess.run([sys.executable, "-B", "-c", script], check=True)
    entries = (tmp_path / "log").read_text().splitlines()
    assert [entry.split(" F ")[1] for entry in entries] == ["first", "last"]


def test_lines_that_a_power_loss_has_damaged_are_skipped(tmp_path):
    line = b"2026-01-01T00:00:00.000000000Z stdout F whole\n"
    (tmp_path / "log").write_bytes(line + b"2026-01-01T0\0\0\0\n" + line)
    with closing(LogReader(tmp_path / "log")) as reader:
        assert [each.text for each in reader.read()] == [b"whole\n", b"whole\n"]
