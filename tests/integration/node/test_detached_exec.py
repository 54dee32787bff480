"""An exec'd command outlives its client, but not its container, on every real runtime."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.services.nodeagent.servicers.sessions import Sessions
from tests.support.requirements import require_runtime
from tests.support.runtime_bench import Bench, running

HANG_S = 120.0


@pytest.fixture(
    params=["process", "plain", pytest.param("docker", marks=pytest.mark.docker), "cri"]
)
async def bench(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Bench]:
    require_runtime(request.param)
    socket = request.getfixturevalue("containerd") if request.param == "cri" else ""
    async with running(request.param, tmp_path, socket) as test_bench:
        await test_bench.sandbox()
        await test_bench.start_program("for-ever")
        yield test_bench


async def leave(bench: Bench, sessions: Sessions, script: str, stdin: bytes, *, tty: bool) -> None:
    """Exec a script, send it input once it has printed something, and disconnect."""
    start = pb.ExecStart(command=["sh", "-c", script], stdin=True, tty=tty)
    has_printed = asyncio.Event()

    async def requests() -> AsyncIterator[pb.ExecInput]:
        await has_printed.wait()
        yield pb.ExecInput(stdin=stdin)
        yield pb.ExecInput(detach=True)

    starting = bench.runtime.exec(bench.uid, "main", start.command, tty=tty, stdin=True)
    async with aclosing(sessions.serve((bench.uid, "main"), start, starting, requests())) as call:
        async for output in call:
            if output.stdout:
                has_printed.set()


async def test_command_gets_all_input_and_ends_only_with_its_container(bench: Bench) -> None:
    file = "/dev/shm/size"
    # The task group ends only when every session has.
    async with asyncio.timeout(HANG_S), asyncio.TaskGroup() as tasks:
        script = f"echo on; size=$(wc -c); head -c 200000 /dev/zero && echo $size > {file}"
        await leave(bench, Sessions(tasks), script, bytes(1 << 20), tty=False)
    assert await bench.command(f"cat {file}") == [str(1 << 20)]

    async with asyncio.timeout(HANG_S), asyncio.TaskGroup() as tasks:
        script = f"echo $$ > {file}; echo on; exec cat"
        await leave(bench, Sessions(tasks), script, b"half a line", tty=True)
        assert await bench.command(f"kill -0 $(cat {file}) && echo runs") == ["runs"]
        await bench.runtime.stop_container(bench.uid, "main", 0)
