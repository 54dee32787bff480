"""Parsing Docker's log stream, for any chunking of the bytes."""

import pytest

from pybernetes.services.nodeagent.runtime.docker.logs import LogParser
from pybernetes.services.nodeagent.runtime.protocol import LogLine

STAMP = "2026-01-01T00:00:00.000000001Z"


def frame(stream: int, text: bytes) -> bytes:
    message = STAMP.encode() + b" " + text
    return bytes([stream, 0, 0, 0]) + len(message).to_bytes(4, "big") + message


def parse(data: bytes, chunk_size: int, *, tty: bool) -> list[LogLine]:
    parser = LogParser(tty=tty)
    lines: list[LogLine] = []
    for offset in range(0, len(data), chunk_size):
        lines += parser.feed(data[offset : offset + chunk_size])
    return lines + list(parser.end())


@pytest.mark.parametrize("chunk_size", [1, 7, 1000])
def test_frames_keep_their_stream_and_partial_lines(chunk_size: int) -> None:
    data = frame(1, b"a b\n") + frame(2, b"\xff\n") + frame(1, b"begun ") + frame(1, b"ended\n")
    assert parse(data, chunk_size, tty=False) == [
        LogLine(STAMP, "stdout", b"a b\n"),
        LogLine(STAMP, "stderr", b"\xff\n"),
        LogLine(STAMP, "stdout", b"begun "),
        LogLine(STAMP, "stdout", b"ended\n"),
    ]


@pytest.mark.parametrize("chunk_size", [1, 7, 1000])
def test_tty_output_is_split_into_lines_and_a_final_partial_line(chunk_size: int) -> None:
    data = b"".join(STAMP.encode() + b" " + text for text in (b"a\r\n", b"\r\n", b"$ "))
    texts = [line.text for line in parse(data, chunk_size, tty=True)]
    assert texts == [b"a\r\n", b"\r\n", b"$ "]


@pytest.mark.parametrize("chunk_size", [1000, 100_000])
@pytest.mark.parametrize("size", [16384, 16385, 40_000])
def test_long_tty_line_is_split_into_parts(chunk_size: int, size: int) -> None:
    text = b"x" * size + b"\r\n"
    parts = [text[offset : offset + 16384] for offset in range(0, len(text), 16384)]
    data = b"".join(STAMP.encode() + b" " + part for part in (*parts, b"y\r\n"))
    lines = parse(data, chunk_size, tty=True)
    assert [line.text for line in lines] == [*parts, b"y\r\n"]
    assert {line.time for line in lines} == {STAMP}
