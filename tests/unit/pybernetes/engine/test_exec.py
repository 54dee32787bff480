"""Exec sessions own their descriptors, on both event loops."""

import asyncio
import os
import random
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import uvloop

from pybernetes.engine.exec import start_exec

LOOPS = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
TERMINALS = pytest.mark.parametrize("terminals", [None, Path("/dev/ptmx")], ids=["pipes", "tty"])


async def shim(held, descriptors):
    """Stand in for a shim whose command keeps its streams open until `held` is closed."""
    held += [os.dup(each) for each in descriptors]
    ours, theirs = socket.socketpair()
    held.append(theirs.detach())
    return await asyncio.open_unix_connection(sock=ours)


async def use_sessions(terminals, count):
    """End sessions at random stages: starting, reading, and blocked in a write."""
    rng = random.Random(0)
    for _ in range(count):
        held = []

        async def use(held=held):
            session = await start_exec(partial(shim, held), ptmx_path=terminals, stdin=True)
            try:
                os.write(held[1], b"output")
                async for _ in session.output():
                    await session.write(b"x\n" * 100_000)
            finally:
                await session.close()

        task = asyncio.ensure_future(use())
        for _ in range(rng.randrange(10)):
            await asyncio.sleep(0)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
        for each in held:
            os.close(each)
    await asyncio.sleep(0)  # the standard loop closes a transport in its next iteration


@pytest.mark.sampled
@LOOPS
@TERMINALS
def test_sessions_leave_no_descriptor(run, terminals):
    async def main():
        await use_sessions(terminals, 5)
        before = os.listdir("/proc/self/fd")
        await use_sessions(terminals, 100)
        assert os.listdir("/proc/self/fd") == before

    run(main())


@LOOPS
@TERMINALS
def test_closing_a_session_ends_its_blocked_reads_and_writes(run, terminals):
    async def main():
        held = []
        session = await start_exec(partial(shim, held), ptmx_path=terminals, stdin=True)

        async def read():
            async for _ in session.output():
                pass

        async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
            blocked = [tasks.create_task(read()), tasks.create_task(session.write(b"x\n" * 10**6))]
            await asyncio.sleep(0)
            assert not any(each.done() for each in blocked)
            await session.close()
        for each in held:
            os.close(each)

    run(main())
