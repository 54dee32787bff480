import time

import pytest

from pybernetes.engine.shim.log import LINE_BYTES_MAX, SECOND_NS, Log

LONGEST = b"x" * LINE_BYTES_MAX

ENTRIES = {
    "nothing": (b"", []),
    "empty lines": (b"\n\r\n", [b"F ", b"F "]),
    "no final newline": (b"one\ntwo", [b"F one", b"P two"]),
    "CRLF": (b"one\r\ntwo\r\n", [b"F one", b"F two"]),
    "other CRs": (b"1%\r2%\r\r\n3%\r", [b"F 1%\r2%\r", b"P 3%\r"]),
    "binary": (b"\0\xff\n", [b"F \0\xff"]),
    "longest": (LONGEST + b"\n", [b"F " + LONGEST]),
    "longest, CRLF": (LONGEST + b"\r\n", [b"F " + LONGEST]),
    "longest, no newline": (LONGEST, [b"P " + LONGEST]),
    "longest, final CR": (LONGEST + b"\r", [b"P " + LONGEST, b"P \r"]),
    "one byte more": (LONGEST + b"y\n", [b"P " + LONGEST, b"F y"]),
    "twice the longest": (LONGEST * 2 + b"\n", [b"P " + LONGEST, b"F " + LONGEST]),
}


@pytest.fixture
def log(tmp_path):
    log = Log(str(tmp_path / "log"), bytes_max=1 << 20, files_max=2)
    yield log
    log.file.close()


def timestamps_in(path):
    return [entry.split()[0] for entry in path.read_text().splitlines()]


@pytest.mark.sampled
@pytest.mark.parametrize("read_bytes", [3, 4, LINE_BYTES_MAX + 1, 1 << 16])
@pytest.mark.parametrize("case", ENTRIES)
def test_entries_do_not_depend_on_the_size_of_reads(log, tmp_path, case, read_bytes):
    output, expected = ENTRIES[case]
    for start in range(0, len(output), read_bytes):
        log.feed("stderr", output[start : start + read_bytes])
    log.end("stderr")
    entries = (tmp_path / "log").read_bytes().split(b"\n")[:-1]
    assert [entry.partition(b" stderr ")[2] for entry in entries] == expected


def test_each_entry_has_its_own_timestamp_between_two_clock_ticks(log, tmp_path, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: SECOND_NS - 1)
    log.feed("stdout", b"one\ntwo\n")
    log.feed("stderr", b"three\n")
    assert timestamps_in(tmp_path / "log") == [
        "1970-01-01T00:00:00.999999999Z",
        "1970-01-01T00:00:01.000000000Z",
        "1970-01-01T00:00:01.000000001Z",
    ]


def test_timestamps_follow_a_clock_that_is_set_back(log, tmp_path, monkeypatch):
    log.feed("stdout", b"before\n")
    monkeypatch.setattr(time, "time_ns", lambda: 0)
    log.feed("stdout", b"after\n")
    assert timestamps_in(tmp_path / "log")[1] == "1970-01-01T00:00:00.000000000Z"


def test_a_log_that_cannot_be_opened_loses_output_only_until_it_can(tmp_path):
    path = tmp_path / "missing" / "log"
    log = Log(str(path), bytes_max=1 << 20, files_max=2)
    log.feed("stdout", b"lost\n")
    path.parent.mkdir()
    log.feed("stdout", b"kept\n")
    log.file.close()
    assert path.read_bytes().partition(b" stdout ")[2] == b"F kept\n"
