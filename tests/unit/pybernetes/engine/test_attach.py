"""Attach sessions against a shim's console, which runs in a thread around a plain process."""

import asyncio
import os
import socket
import subprocess
from contextlib import aclosing, asynccontextmanager

import pytest

from pybernetes.engine.attach import attach
from pybernetes.engine.shim import console
from pybernetes.engine.shim.attach_protocol import FrameKind
from pybernetes.engine.shim.log import Log
from pybernetes.engine.spec import PLAIN, Spec
from pybernetes.linux.pids import exit_descriptor
from tests.support.waiting import eventually

STALL_TIMEOUT_S = 0.05
GENEROUS_TIMEOUT_S = 1.0
"""A stall timeout for the tests in which it must first expire, and then not."""
LARGE_BYTES = 4 << 20


@pytest.fixture
def attached(tmp_path, monkeypatch):
    """Run a script, and yield a session and the process. The block ends when the console does."""
    monkeypatch.chdir(tmp_path)  # restores the directory that `listen` changes
    monkeypatch.setattr(console, "STALL_TIMEOUT_S", STALL_TIMEOUT_S)

    @asynccontextmanager
    async def run(script, kill_remaining=lambda: None):
        spec = Spec(mode=PLAIN, stdin=True, stdin_once=True)
        pipes = console.create_pipes(spec)
        stdin, stdout, stderr = pipes.container_ends
        process = await asyncio.to_thread(
            subprocess.Popen, ["sh", "-c", script], stdin=stdin, stdout=stdout, stderr=stderr
        )
        for descriptor in pipes.container_ends:
            os.close(descriptor)
        exit_fd = exit_descriptor(process.pid)
        log = Log(str(tmp_path / "log"), bytes_max=1 << 30, files_max=2)
        listener = console.listen(str(tmp_path))
        shim = console.Console(
            log=log,
            outputs={pipes.shim_ends[name]: name for name in ("stdout", "stderr")},
            stdin=pipes.shim_ends["stdin"],
            listener=listener,
            terminal=None,
            is_stdin_once=True,
        )
        copying = asyncio.create_task(asyncio.to_thread(shim.run, exit_fd, kill_remaining))
        session = await attach(tmp_path, stdin=True)
        with process, log.file:
            try:
                yield session, process
                await eventually(copying.done)
            finally:
                process.kill()
                await session.close()
                await copying
                os.close(exit_fd)

    return run


async def test_client_that_pauses_loses_no_output(attached):
    async with attached(f"read go; head -c {LARGE_BYTES} /dev/zero; cat") as (session, _):
        await session.write(b"go\n")
        await asyncio.sleep(1.2)  # the pause under test: many times the stall timeout
        received_bytes = 0
        async with aclosing(session.output()) as outputs:
            async for _, data in outputs:
                received_bytes += len(data)
                if received_bytes == LARGE_BYTES:
                    await session.close_stdin()
        assert received_bytes == LARGE_BYTES


async def test_stall_timeout_restarts_at_the_containers_exit(attached, tmp_path, monkeypatch):
    monkeypatch.setattr(console, "STALL_TIMEOUT_S", GENEROUS_TIMEOUT_S)
    polls_since_exit = 0

    def count_poll():
        nonlocal polls_since_exit
        polls_since_exit += 1
        if polls_since_exit == 2:  # the client has passed one check, and need not hurry now
            monkeypatch.setattr(console, "STALL_TIMEOUT_S", 60.0)

    script = f"read go; head -c {LARGE_BYTES} /dev/zero & cat"
    async with attached(script, kill_remaining=count_poll) as (session, _):
        await session.write(b"go\n")
        await eventually(lambda: (tmp_path / "log").stat().st_size > console.BACKLOG_BYTES_MAX)
        await asyncio.sleep(GENEROUS_TIMEOUT_S)  # the pause under test
        await session.close_stdin()
        await eventually(lambda: polls_since_exit >= 2)
        output = b"".join([data async for _, data in session.output()])
        assert len(output) == LARGE_BYTES


async def test_stall_timeout_restarts_when_the_client_reads(monkeypatch):
    monkeypatch.setattr(console, "STALL_TIMEOUT_S", GENEROUS_TIMEOUT_S)
    shim_end, client_end = socket.socketpair()
    with shim_end, client_end:
        client = console.Client(shim_end)
        client.send_frame(FrameKind.STDOUT, bytes(LARGE_BYTES))
        await eventually(lambda: client.is_stalled)
        client_end.recv(LARGE_BYTES)
        client.flush()
        assert (client.is_lagging, client.is_stalled) == (True, False)


async def test_client_that_never_reads_does_not_hold_back_the_exit(attached, tmp_path):
    async with attached("cat; exec cat /dev/zero") as (session, process):
        await session.close_stdin()
        await eventually(lambda: (tmp_path / "log").stat().st_size > console.BACKLOG_BYTES_MAX)
        process.kill()


async def test_talking_container_gets_all_input_of_a_client_that_has_left(attached, tmp_path):
    input_bytes = 200 << 10  # fills the pipe and the shim's buffer, and ends in the socket's
    script = f"read go; head -c {LARGE_BYTES} /dev/zero; cat > {tmp_path}/input"
    async with attached(script) as (session, _):
        await session.write(b"go\n" + bytes(input_bytes))
        await eventually(lambda: (tmp_path / "log").stat().st_size > console.BACKLOG_BYTES_MAX)
        await session.close()
    assert (tmp_path / "input").stat().st_size == input_bytes
