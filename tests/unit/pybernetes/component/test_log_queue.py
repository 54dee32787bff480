"""A service's log never blocks it. A pipe that nobody reads stands in for a stalled disk."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from pybernetes.component import crashes, log_queue
from pybernetes.component.log_queue import LogQueue
from pybernetes.component.metrics import Metrics

SERVICE = """
import asyncio, logging, sys, warnings
from pybernetes import logs
from pybernetes.component import log_queue, run
from pybernetes.primitives.dataclass import dataclass

@dataclass
class Config:
    pass

async def start(config, tasks, resources):
    for number in range(100):
        logs.get_logger("test").info("filler", number=number, text="x" * 100_000)
    print("printed", file=sys.stderr)
    warnings.warn("warned")
    logging.error("logged")
    print("still running")
    if sys.argv[1] == "crash":
        raise KeyError("the cause")
    return run.Service(once=True)

log_queue.STOP_WAIT_S = 0.1
sys.exit(run.run_with("service", Config(), start))
"""


def start_service(ending: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-c", SERVICE, ending]
    environment = os.environ | {crashes.VARIABLE: ""}  # its crash must not fail the test
    pipe = subprocess.PIPE
    return subprocess.Popen(command, env=environment, stdout=pipe, stderr=pipe, text=True)


@contextmanager
def full_pipe(*, is_blocking: bool) -> Iterator[tuple[int, LogQueue]]:
    """Yield the read end of a pipe that is full of newlines, and a queue of 100 bytes before it."""
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write_end, b"\n" * 4_096)
    os.set_blocking(write_end, is_blocking)
    with open(write_end, "wb", buffering=0) as target, LogQueue(target, bytes_max=100) as queue:
        yield read_end, queue
    os.close(read_end)


@pytest.mark.parametrize("is_blocking", [True, False])
def test_a_full_queue_keeps_the_newest_lines_and_counts_the_others(is_blocking):
    dropped_before = log_queue.dropped_lines
    with full_pipe(is_blocking=is_blocking) as (read_end, queue):
        for number in range(1_000):
            queue.write(b"%04d\n" % number)
        assert not queue.drain(timeout_s=0.01)
        text = ""
        while not text.endswith("0999\n"):
            text += os.read(read_end, 1 << 20).decode()
        assert queue.drain(timeout_s=60)
    next_number = 0
    lost = 0
    for line in text.strip().splitlines():
        if notice := re.fullmatch(r"(\d+) lines of log lost: the output was stalled", line):
            lost += int(notice[1])
            next_number += int(notice[1])
        else:
            assert int(line) == next_number
            next_number += 1
    assert next_number == 1_000
    assert 960 <= lost <= 980  # the queue holds 20 lines, and so may the write that is blocked
    metric = f"pybernetes_log_lines_dropped_total {dropped_before + lost}.0\n"
    assert metric in Metrics(list).text().decode()


def test_lines_for_a_closed_pipe_are_counted():
    dropped_before = log_queue.dropped_lines
    read_end, write_end = os.pipe()
    os.close(read_end)
    with open(write_end, "wb", buffering=0) as target, LogQueue(target) as queue:
        queue.write(b"one\ntwo\n")
        assert queue.drain(timeout_s=60)
    assert log_queue.dropped_lines == dropped_before + 2


def test_a_file_is_complete_when_its_service_ends(tmp_path):
    with log_queue.appending_to(tmp_path / "a.log") as log:
        log.writelines(f"{number}\n" for number in range(1_000))
    assert (tmp_path / "a.log").read_text().split() == list(map(str, range(1_000)))


@pytest.mark.core
def test_a_service_runs_and_exits_although_nobody_reads_its_log():
    with start_service("stop") as service:
        assert service.stdout is not None
        assert service.stdout.readline() == "still running\n"
        assert service.wait(timeout=60) == 0


@pytest.mark.core
def test_a_crash_during_a_stall_ends_the_log_with_the_last_lines_and_the_cause():
    with start_service("crash") as service:
        assert service.stdout is not None
        assert service.stdout.readline() == "still running\n"
        _, log = service.communicate(timeout=60)
    assert service.returncode == 1
    texts = ("lines of log lost", "number=99", "printed", "warned", "logged", "event=crashed")
    positions = [log.index(text) for text in texts]
    assert positions == sorted(positions)
    assert log.endswith("\nservice: KeyError: 'the cause'\n")
