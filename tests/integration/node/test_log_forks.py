"""A shim logs a quiet container's output in short-lived forks, and no output is lost by that."""

import os
import random
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, suppress

import pytest

from pybernetes.engine.client import Engine, shims
from pybernetes.engine.shim.log import LINE_BYTES_MAX
from pybernetes.engine.shim.protocol import RUN
from pybernetes.engine.spec import PLAIN, Spec
from pybernetes.linux.pids import start_time, wait_until_gone
from tests.support.waiting import eventually

pytestmark = [pytest.mark.core, pytest.mark.invariant]

SHIM_WITH_SHORT_PAUSE = """
import socket, sys
from pybernetes.engine.shim import log_forks, run
log_forks.PAUSE_MS = 1
client, _peer = socket.socketpair()
run.run(sys.argv[1], "", client)
"""
PRINT_CHILD_LEFT_BY_LOGGING = """
import os, sys
from pybernetes.engine.shim import log, log_forks
ready_event, writer = os.pipe()
os.close(writer)  # the pipe is now readable, so the first logger exits at once
def open_log(state):
    return log.Log(path=sys.argv[1], bytes_max=999, files_max=2, link="", state=state)
log_forks.log_while_quiet(open_log, outputs={}, other_events=[ready_event])
try:
    print(os.wait())
except ChildProcessError:
    print("none")
"""
WRITE_PIECES = """
import ast, os, sys, time
for descriptor, piece, pause_s in ast.literal_eval(open(sys.argv[1]).read()):
    while piece:
        piece = piece[os.write(descriptor, piece):]
    time.sleep(pause_s)
"""
DESCRIPTORS = {"stdout": 1, "stderr": 2}


def entries(log):
    return [line.split(b" ", 3) for line in log.read_bytes().splitlines()]


def texts(log):
    return [(tag, text) for _, _, tag, text in entries(log)]


def loggers(container):
    return {pid for pid, _ in shims(container.path, RUN)} - {container.started().shim}


@asynccontextmanager
async def echoing(directory):
    """Yield a running container, and a file whose content it copies to its output."""
    os.mkfifo(directory / "input")
    spec = Spec(PLAIN, argv=["cat", str(directory / "input")], env={"PATH": os.environ["PATH"]})
    engine = Engine(directory)
    container = await engine.create(directory / "main", spec)
    await engine.start(container)
    await engine.close()
    with open(os.open(directory / "input", os.O_RDWR), "wb", buffering=0) as container_input:
        container_input.write(b"first\nunfinished")
        await eventually(lambda: texts(container.log), [(b"F", b"first")])
        yield container, container_input
    await wait_until_gone(container.started().shim)


async def test_a_quiet_container_has_only_its_shim_and_its_line_continues_later(tmp_path):
    async with echoing(tmp_path) as (container, container_input):
        await eventually(lambda: loggers(container), set())
        container_input.write(b" line\nlast")
    assert texts(container.log) == [(b"F", b"first"), (b"F", b"unfinished line"), (b"P", b"last")]
    assert container.exited().code == 0


async def find_logger(container, container_input):
    """Write output until a logger is seen, and return its PID."""

    def write_and_look():
        container_input.write(b"\n")
        return loggers(container)

    return min(await eventually(write_and_look))


async def test_a_container_outlives_its_logger(tmp_path):
    async with echoing(tmp_path) as (container, container_input):
        logger = await find_logger(container, container_input)
        with suppress(ProcessLookupError):  # on a slow machine, its pause has passed already
            os.kill(logger, signal.SIGKILL)
        await wait_until_gone(logger)
        container_input.write(b"\nafterwards\n")
    assert texts(container.log)[-1] == (b"F", b"afterwards")
    assert container.exited().code == 0


async def test_a_container_and_its_logger_die_with_their_shim(tmp_path):
    async with echoing(tmp_path) as (container, container_input):
        logger = await find_logger(container, container_input)
        started = container.started()
        os.kill(started.shim, signal.SIGKILL)
        await eventually(lambda: [start_time(logger), start_time(started.pid)], [None, None])


def test_a_logger_is_reaped_even_if_no_signal_handler_runs(tmp_path):
    command = [sys.executable, "-c", PRINT_CHILD_LEFT_BY_LOGGING, tmp_path / "log"]
    assert subprocess.check_output(command, text=True) == "none\n"


@pytest.mark.parametrize("seed", range(4))
async def test_any_bursts_of_output_are_logged_whole_and_in_order(tmp_path, seed):
    rng = random.Random(seed)
    pieces = []
    for _ in range(rng.choice((10, 120))):  # fewer or more bursts than a shim has loggers for
        size = rng.choice((1, 20, 300, 2 * LINE_BYTES_MAX))
        piece = bytes(rng.choices(b"abc \n", weights=(5, 5, 5, 5, rng.choice((0, 1))), k=size))
        pieces.append((rng.choice((1, 2)), piece, rng.choice((0, 0.01))))
    (tmp_path / "pieces").write_text(repr(pieces))
    argv = [sys.executable, "-c", WRITE_PIECES, str(tmp_path / "pieces")]
    container = await Engine(tmp_path).create(tmp_path / "main", Spec(PLAIN, argv=argv))

    subprocess.run([sys.executable, "-c", SHIM_WITH_SHORT_PAUSE, container.path], check=True)

    logged = dict.fromkeys(DESCRIPTORS.values(), b"")
    for _, stream, tag, text in entries(container.log):
        logged[DESCRIPTORS[stream.decode()]] += text + (b"\n" if tag == b"F" else b"")
    written = dict.fromkeys(DESCRIPTORS.values(), b"")
    for descriptor, piece, _ in pieces:
        written[descriptor] += piece
    assert logged == written
    timestamps = [timestamp for timestamp, *_ in entries(container.log)]
    assert timestamps == sorted(set(timestamps))
