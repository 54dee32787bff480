"""The contract tests for every runtime: fake, process (as root) and Docker (if an engine is
running).
"""

import asyncio
import os
import signal
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component.pids import gone
from pybernetes.services.nodeagent.core.pods.observed import Limits, Observed, Phase
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from tests.support.runtime_bench import IMAGE, WITHIN_S, Bench

COMMAND = ["python3", "-c", "print('hi')"]


async def test_a_container_runs_in_its_sandbox(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    seen = await bench.runtime.inspect(bench.uid)
    assert seen.sandbox is not None
    assert seen.sandbox.ip == bench.address
    assert [run.name for run in seen.running()] == ["main"]
    assert bench.uid in await bench.runtime.pods()


async def test_what_a_container_said_and_how_it_ended_is_kept(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("says")
    run = (await bench.until_ended()).newest("main")
    assert run is not None
    assert (run.exit_code, run.reason) == (3, "Error")
    said = [line.text async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True)]
    assert said == [b"hello\n", b"bye"]


async def test_the_last_lines_of_who_never_rests_are_as_many_as_asked_for(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("counts")
    if bench.runtime.name == "fake":
        pytest.skip("what only pretends does not count")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True, tail=0)) as lines:
        first, _, _ = [int((await anext(lines)).text) for _ in range(3)]
    for tail in (1, 2, 1, 0, 1):
        said = bench.runtime.logs(bench.uid, "main", 0, follow=False, tail=tail)
        assert len([line async for line in said]) == tail
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True, tail=2)) as lines:
        found = [int((await anext(lines)).text) for _ in range(1000)]
    assert found == list(range(found[0], found[0] + 1000))
    assert found[0] > first


async def test_a_container_is_the_user_it_should_be_and_so_is_a_command_in_it(
    bench: Bench,
) -> None:
    if bench.runtime.name == "fake" or bench.address.startswith("127."):
        pytest.skip("who runs here is nobody else")
    await bench.sandbox()
    tell = "import os; print(os.getuid(), os.getgid(), sorted({*os.getgroups()} - {7}))"
    who = ContainerConfig(
        name="main",
        attempt=0,
        image=IMAGE,
        command=["python3", "-c", f"{tell}; import sys, time; sys.stdout.flush(); time.sleep(99)"],
        user=5,
        group=7,
        groups=(8, 9),
    )
    await bench.runtime.start_container(bench.uid, who)
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        assert (await anext(lines)).text == b"5 7 [8, 9]\n"
    command = ["python3", "-c", tell]
    session = await bench.runtime.exec(bench.uid, "main", command, tty=False, stdin=False)
    try:
        assert await heard(session, b"\n") == b"5 7 [8, 9]\n"
    finally:
        await session.close()
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    if bench.runtime.name == "process":
        assert run is not None
        os.kill(int(Path(f"/proc/{run.pid}/stat").read_text().split()[3]), signal.SIGKILL)
        await gone(run.pid)  # a container dies with its shim, whichever user it runs as
        assert not (await bench.until_ended()).running()


async def test_a_pod_that_is_done_keeps_what_it_said_without_a_network(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("says")
    before = await bench.until_ended()
    await bench.runtime.release_network(bench.uid)
    await bench.runtime.release_network(bench.uid)
    assert await bench.runtime.inspect(bench.uid) == replace(before, sandbox=None)
    said = [line.text async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True)]
    assert said == [b"hello\n", b"bye"]


async def test_a_container_that_ends_is_told(bench: Bench) -> None:
    await bench.sandbox()
    await bench.wait_for_exit_event(lambda: bench.begin("says"))
    assert (await bench.until_ended()).running() == []


async def test_a_new_agent_finds_what_runs_undisturbed(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    before = await bench.runtime.inspect(bench.uid)
    await bench.restart_agent()
    assert await bench.runtime.inspect(bench.uid) == before


async def test_making_a_sandbox_that_is_there_disturbs_nobody(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    before = await bench.runtime.inspect(bench.uid)
    await bench.sandbox()
    assert await bench.runtime.inspect(bench.uid) == before
    session = await bench.runtime.exec(bench.uid, "main", COMMAND, tty=False, stdin=False)
    try:
        assert [data async for _, data in session.output()]
    finally:
        await session.close()


async def test_a_program_that_heeds_nothing_is_killed_after_the_grace(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        assert (await anext(lines)).text == b"hello\n"
    await bench.runtime.stop_container(bench.uid, "main", 0.2)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    assert (run.phase, run.exit_code) == (Phase.EXITED, 137)


async def test_two_runs_are_kept(bench: Bench) -> None:
    await bench.sandbox()
    for attempt in range(3):
        await bench.begin("says", attempt)
        await bench.until_ended()
    runs = (await bench.runtime.inspect(bench.uid)).runs["main"]
    assert [run.attempt for run in runs] == [1, 2]


async def test_a_program_that_is_missing_is_an_explained_error(bench: Bench) -> None:
    await bench.sandbox()
    with pytest.raises(StartError, match=r"(?i)no such"):
        await bench.begin("missing")
    await bench.runtime.stop_container(bench.uid, "main", 0)
    [run] = (await bench.runtime.inspect(bench.uid)).runs["main"]
    assert (run.phase, run.reason, run.exit_code) == (Phase.EXITED, "StartError", 128)
    assert "no such" in run.message.lower()


async def test_removing_leaves_nothing_and_may_be_repeated(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    await bench.runtime.remove_sandbox(bench.uid)
    await bench.runtime.remove_sandbox(bench.uid)
    assert await bench.runtime.inspect(bench.uid) == Observed()
    assert bench.uid not in await bench.runtime.pods()


async def test_a_command_runs_inside(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    session = await bench.runtime.exec(bench.uid, "main", COMMAND, tty=False, stdin=False)
    try:
        said = [data async for _, data in session.output()]
        assert b"hi" in b"".join(said)
        assert await session.wait() == 0
    finally:
        await session.close()


async def test_a_command_gets_its_input(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    session = await bench.runtime.exec(
        bench.uid, "main", ["sh", "-c", "cat"], tty=False, stdin=True
    )
    try:
        await session.write(b"abc")
        await session.close_stdin()
        session.resize(80, 24)
        said = b"".join([data async for _, data in session.output()])
        assert said.endswith(b"abc")
        assert await session.wait() == 0
    finally:
        await session.close()


async def heard(session: Any, wanted: bytes) -> bytes:
    """Read a session's output until it contains `marker` or ends."""
    said = b""
    async with asyncio.timeout(WITHIN_S), aclosing(session.output()) as outputs:
        async for _, data in outputs:
            said += data
            if wanted in said:
                break
    return said


async def type_until_answered(session: Any) -> bytes:
    """Write a line to stdin until it is echoed, and return the output.

    containerd connects stdin before stdout and signals neither, so early output can be lost.
    """
    async with asyncio.TaskGroup() as tasks:
        listening = tasks.create_task(heard(session, b"abc\n"))
        while not listening.done():
            await session.write(b"abc\n")
            await asyncio.wait([listening], timeout=1)
    return listening.result()


async def test_who_is_attached_types_and_reads_and_leaves_it_running(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("answers")
    for _ in range(2):
        session = await bench.runtime.attach(bench.uid, "main", stdin=True)
        try:
            assert b"abc\n" in await type_until_answered(session)
        finally:
            await session.close()
    assert (await bench.runtime.inspect(bench.uid)).running()


async def test_the_end_of_input_detaches_and_leaves_stdin_open(bench: Bench) -> None:
    await bench.sandbox()
    if bench.runtime.name == "fake":
        pytest.skip("nothing is attached to what only pretends")
    await bench.begin("answers")
    session = await bench.runtime.attach(bench.uid, "main", stdin=True)
    try:
        answer = await type_until_answered(session)
        assert b"abc\n" in answer
        await session.close_stdin()
        assert set((await heard(session, b"nothing")).split()) <= set(answer.split())
    finally:
        await session.close()
    assert (await bench.runtime.inspect(bench.uid)).running()


async def test_nobody_is_attached_to_what_does_not_run(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("says")
    await bench.until_ended()
    with pytest.raises(StartError, match="not running"):
        await bench.runtime.attach(bench.uid, "main", stdin=False)


async def test_a_session_ends_with_its_container(bench: Bench) -> None:
    await bench.sandbox()
    if bench.runtime.name == "fake":
        pytest.skip("nothing is attached to what only pretends")
    await bench.begin("for-ever")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        # otherwise the session could receive this line
        assert (await anext(lines)).text == b"hello\n"
    session = await bench.runtime.attach(bench.uid, "main", stdin=False)
    try:
        async with asyncio.timeout(WITHIN_S), asyncio.TaskGroup() as tasks:
            listening = tasks.create_task(heard(session, b"nothing"))
            await bench.runtime.stop_container(bench.uid, "main", 0)
            assert await listening == b""
    finally:
        await session.close()


async def test_what_listens_at_localhost_is_reached(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("listens")
    if bench.runtime.name == "fake":
        pytest.skip("nobody listens in what only pretends")
    async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True):
        assert line.text == b"listening\n"
        break
    with await bench.runtime.dial(bench.uid, 7000) as made:
        assert await asyncio.get_running_loop().sock_recv(made, 100) == b"hello"
    with pytest.raises(ConnectionRefusedError):
        await bench.runtime.dial(bench.uid, 7001)


async def test_limits_change_or_the_runtime_says_that_it_has_none(bench: Bench) -> None:
    await bench.sandbox()
    await bench.begin("for-ever")
    wanted = Limits(cpu_milli=200, memory_bytes=64 << 20)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    if run.limits is None:
        with pytest.raises(StartError, match="does not enforce cpu or memory"):
            await bench.runtime.resize_container(bench.uid, "main", wanted)
        return
    await bench.runtime.resize_container(bench.uid, "main", wanted)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    assert run.limits == wanted
