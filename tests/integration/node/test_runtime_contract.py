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

from pybernetes.linux.pids import wait_until_gone
from pybernetes.services.nodeagent.core.pods.observed import Limits, Observed, Phase
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from tests.support.runtime_bench import IMAGE, WITHIN_S, Bench

COMMAND = ["python3", "-c", "print('hi')"]


@pytest.mark.quick
async def test_a_container_runs_in_its_sandbox(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    state = await bench.runtime.inspect(bench.uid)
    assert state.sandbox is not None
    assert state.sandbox.ip == bench.address
    assert [run.name for run in state.running()] == ["main"]
    assert bench.uid in await bench.runtime.pods()


async def test_container_logs_and_exit_code_are_retained(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("says")
    run = (await bench.until_ended()).newest("main")
    assert run is not None
    assert (run.exit_code, run.reason) == (3, "Error")
    output = [line.text async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True)]
    assert output == [b"hello\n", b"bye"]


async def test_log_tail_is_exact_while_the_container_keeps_writing(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("counts")
    if bench.runtime.name == "fake":
        pytest.skip("the fake runtime has no continuous output")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True, tail=0)) as lines:
        first, _, _ = [int((await anext(lines)).text) for _ in range(3)]
    for tail in (1, 2, 1, 0, 1):
        output = bench.runtime.logs(bench.uid, "main", 0, follow=False, tail=tail)
        assert len([line async for line in output]) == tail
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True, tail=2)) as lines:
        numbers = [int((await anext(lines)).text) for _ in range(1000)]
    assert numbers == list(range(numbers[0], numbers[0] + 1000))
    assert numbers[0] > first


async def test_container_and_exec_run_as_the_configured_user(
    bench: Bench,
) -> None:
    if bench.runtime.name == "fake" or bench.address.startswith("127."):
        pytest.skip("this runtime cannot change the user")
    await bench.sandbox()
    print_ids = "import os; print(os.getuid(), os.getgid(), sorted({*os.getgroups()} - {7}))"
    config = ContainerConfig(
        name="main",
        attempt=0,
        image=IMAGE,
        command=[
            "python3",
            "-c",
            f"{print_ids}; import sys, time; sys.stdout.flush(); time.sleep(99)",
        ],
        user=5,
        group=7,
        groups=(8, 9),
    )
    await bench.runtime.start_container(bench.uid, config)
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        assert (await anext(lines)).text == b"5 7 [8, 9]\n"
    command = ["python3", "-c", print_ids]
    session = await bench.runtime.exec(bench.uid, "main", command, tty=False, stdin=False)
    try:
        assert await read_until(session, b"\n") == b"5 7 [8, 9]\n"
    finally:
        await session.close()
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    if bench.runtime.name == "process":
        assert run is not None
        os.kill(int(Path(f"/proc/{run.pid}/stat").read_text().split()[3]), signal.SIGKILL)
        await wait_until_gone(run.pid)  # a container dies with its shim, whichever user it runs as
        assert not (await bench.until_ended()).running()


async def test_releasing_the_network_keeps_status_and_logs(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("says")
    before = await bench.until_ended()
    await bench.runtime.release_network(bench.uid)
    await bench.runtime.release_network(bench.uid)
    assert await bench.runtime.inspect(bench.uid) == replace(before, sandbox=None)
    output = [line.text async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True)]
    assert output == [b"hello\n", b"bye"]


async def test_container_exit_emits_an_event(bench: Bench) -> None:
    await bench.sandbox()
    await bench.wait_for_exit_event(lambda: bench.start_program("says"))
    assert (await bench.until_ended()).running() == []


async def test_restarted_agent_finds_running_containers_unchanged(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    before = await bench.runtime.inspect(bench.uid)
    await bench.restart_agent()
    assert await bench.runtime.inspect(bench.uid) == before


async def test_create_sandbox_is_idempotent(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    before = await bench.runtime.inspect(bench.uid)
    await bench.sandbox()
    assert await bench.runtime.inspect(bench.uid) == before
    session = await bench.runtime.exec(bench.uid, "main", COMMAND, tty=False, stdin=False)
    try:
        assert [data async for _, data in session.output()]
    finally:
        await session.close()


async def test_container_ignoring_sigterm_is_killed_after_the_grace_period(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        assert (await anext(lines)).text == b"hello\n"
    await bench.runtime.stop_container(bench.uid, "main", 0.2)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    assert (run.phase, run.exit_code) == (Phase.EXITED, 137)


async def test_only_the_last_two_container_attempts_are_retained(bench: Bench) -> None:
    await bench.sandbox()
    for attempt in range(3):
        await bench.start_program("says", attempt)
        await bench.until_ended()
    runs = (await bench.runtime.inspect(bench.uid)).runs["main"]
    assert [run.attempt for run in runs] == [1, 2]


async def test_missing_executable_is_a_start_error(bench: Bench) -> None:
    await bench.sandbox()
    with pytest.raises(StartError, match=r"(?i)no such"):
        await bench.start_program("missing")
    await bench.runtime.stop_container(bench.uid, "main", 0)
    [run] = (await bench.runtime.inspect(bench.uid)).runs["main"]
    assert (run.phase, run.reason, run.exit_code) == (Phase.EXITED, "StartError", 128)
    assert "no such" in run.message.lower()


async def test_remove_sandbox_removes_everything_and_is_idempotent(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    await bench.runtime.remove_sandbox(bench.uid)
    await bench.runtime.remove_sandbox(bench.uid)
    assert await bench.runtime.inspect(bench.uid) == Observed()
    assert bench.uid not in await bench.runtime.pods()


async def test_exec_runs_a_command_in_the_container(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    session = await bench.runtime.exec(bench.uid, "main", COMMAND, tty=False, stdin=False)
    try:
        output = [data async for _, data in session.output()]
        assert b"hi" in b"".join(output)
        assert await session.wait() == 0
    finally:
        await session.close()


@pytest.mark.parametrize("bench", [pytest.param("docker", marks=pytest.mark.docker)], indirect=True)
async def test_exec_is_disconnected_even_if_closing_it_is_cancelled(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    session = await bench.runtime.exec(bench.uid, "main", ["cat"], tty=False, stdin=True)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await session.close()
    with pytest.raises(BrokenPipeError):
        await session.write(b"abc")


async def test_exec_forwards_stdin(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    session = await bench.runtime.exec(
        bench.uid, "main", ["sh", "-c", "cat"], tty=False, stdin=True
    )
    try:
        await session.write(b"abc")
        await session.close_stdin()
        session.resize(80, 24)
        output = b"".join([data async for _, data in session.output()])
        assert output.endswith(b"abc")
        assert await session.wait() == 0
    finally:
        await session.close()


async def test_exec_output_flows_while_stdin_is_backed_up(bench: Bench) -> None:
    await bench.sandbox()
    if bench.runtime.name == "fake":
        pytest.skip("the fake runtime runs no commands")
    await bench.start_program("for-ever")
    size = 32 << 20  # more than all buffers of one direction
    script = f"import sys; print('x' * {size}, flush=True); print(len(sys.stdin.read({size})))"
    command = ["python3", "-c", script]
    session = await bench.runtime.exec(bench.uid, "main", command, tty=False, stdin=True)

    async def write_input() -> None:
        for _ in range(1024):
            await session.write(bytes(size // 1024))

    try:
        async with asyncio.timeout(WITHIN_S), asyncio.TaskGroup() as tasks:
            tasks.create_task(write_input())
            output = b"".join([data async for _, data in session.output()])
        line, input_bytes = output.split()
        assert (len(line), int(input_bytes)) == (size, size)
    finally:
        await session.close()


async def read_until(session: Any, marker: bytes) -> bytes:
    """Read a session's output until it contains `marker` or ends."""
    output = b""
    async with asyncio.timeout(WITHIN_S), aclosing(session.output()) as outputs:
        async for _, data in outputs:
            output += data
            if marker in output:
                break
    return output


async def write_until_echoed(session: Any) -> bytes:
    """Write a line to stdin until it is echoed, and return the output.

    containerd connects stdin before stdout and signals neither, so early output can be lost.
    """
    async with asyncio.TaskGroup() as tasks:
        reader = tasks.create_task(read_until(session, b"abc\n"))
        while not reader.done():
            await session.write(b"abc\n")
            await asyncio.wait([reader], timeout=1)
    return reader.result()


async def test_attach_streams_stdio_and_detaching_keeps_the_container(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("answers")
    for _ in range(2):
        session = await bench.runtime.attach(bench.uid, "main", stdin=True)
        try:
            assert b"abc\n" in await write_until_echoed(session)
        finally:
            await session.close()
    assert (await bench.runtime.inspect(bench.uid)).running()


async def test_stdin_eof_detaches_without_closing_the_container_stdin(bench: Bench) -> None:
    await bench.sandbox()
    if bench.runtime.name == "fake":
        pytest.skip("the fake runtime does not support attach")
    await bench.start_program("answers")
    session = await bench.runtime.attach(bench.uid, "main", stdin=True)
    try:
        echoed = await write_until_echoed(session)
        assert b"abc\n" in echoed
        await session.close_stdin()
        assert set((await read_until(session, b"nothing")).split()) <= set(echoed.split())
    finally:
        await session.close()
    assert (await bench.runtime.inspect(bench.uid)).running()


async def test_attach_to_an_exited_container_fails(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("says")
    await bench.until_ended()
    with pytest.raises(StartError, match="not running"):
        await bench.runtime.attach(bench.uid, "main", stdin=False)


async def test_attach_session_ends_when_the_container_stops(bench: Bench) -> None:
    await bench.sandbox()
    if bench.runtime.name == "fake":
        pytest.skip("the fake runtime does not support attach")
    await bench.start_program("for-ever")
    async with aclosing(bench.runtime.logs(bench.uid, "main", 0, follow=True)) as lines:
        # otherwise the session could receive this line
        assert (await anext(lines)).text == b"hello\n"
    session = await bench.runtime.attach(bench.uid, "main", stdin=False)
    try:
        async with asyncio.timeout(WITHIN_S), asyncio.TaskGroup() as tasks:
            reader = tasks.create_task(read_until(session, b"nothing"))
            await bench.runtime.stop_container(bench.uid, "main", 0)
            assert await reader == b""
    finally:
        await session.close()


async def test_dial_reaches_a_port_on_the_pod_loopback(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("listens")
    if bench.runtime.name == "fake":
        pytest.skip("containers of the fake runtime do not listen on ports")
    async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True):
        assert line.text == b"listening\n"
        break
    with await bench.runtime.dial(bench.uid, 7000) as connection:
        assert await asyncio.get_running_loop().sock_recv(connection, 100) == b"hello"
    with pytest.raises(ConnectionRefusedError):
        await bench.runtime.dial(bench.uid, 7001)


async def test_resize_changes_limits_or_reports_that_it_is_unsupported(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    limits = Limits(cpu_milli=200, memory_bytes=64 << 20)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    if run.limits is None:
        with pytest.raises(StartError, match="does not enforce cpu or memory"):
            await bench.runtime.resize_container(bench.uid, "main", limits)
        return
    await bench.runtime.resize_container(bench.uid, "main", limits)
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    assert run.limits == limits
