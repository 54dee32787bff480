import asyncio
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any

import pytest

from pybernetes.transport.http import eager

VAR: ContextVar[str] = ContextVar("VAR", default="outside")


async def start(tasks: asyncio.TaskGroup, coroutine: Coroutine[Any, Any, None]) -> Any:
    """Start a coroutine from an event loop callback, outside any task."""
    started: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def call() -> None:
        try:
            started.set_result(eager.run(tasks, coroutine, "test"))
        except Exception as error:
            started.set_exception(error)

    asyncio.get_running_loop().call_soon(call)
    return await started


async def test_coroutine_that_never_suspends_needs_no_task() -> None:
    events: list[str] = []

    async def work() -> None:
        events.append("done")

    async with asyncio.TaskGroup() as tasks:
        assert await start(tasks, work()) is None
        assert eager.run(tasks, work(), "from a task") is None
    assert events == ["done", "done"]


async def test_suspended_coroutine_continues_as_a_task() -> None:
    events: list[Any] = []
    gate: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def work() -> None:
        events.append("begun")
        events.append(await gate)
        await asyncio.sleep(0)
        task = asyncio.current_task()
        assert task is not None
        events.append(task.get_name())

    async with asyncio.TaskGroup() as tasks:
        task = await start(tasks, work())
        assert events == ["begun"]
        gate.set_result("open")
        await task
    assert events == ["begun", "open", "test"]


async def test_cancellation_is_raised_at_the_await() -> None:
    events: list[str] = []

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            events.append("cancelled")
            await asyncio.sleep(0)
            raise
        finally:
            events.append("cleaned")

    async with asyncio.TaskGroup() as tasks:
        task = await start(tasks, work())
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
    assert events == ["cancelled", "cleaned"]


async def test_timeouts_and_task_groups_work_in_the_first_step() -> None:
    events: list[str] = []

    async def child() -> None:
        await asyncio.sleep(0)
        events.append("part")

    async def work() -> None:
        try:
            async with asyncio.timeout(0.01):
                await asyncio.Event().wait()
        except TimeoutError:
            events.append("late")
        async with asyncio.timeout(5):
            await asyncio.sleep(0)
            events.append("in time")

    async def group() -> None:
        async with asyncio.TaskGroup() as inner:
            inner.create_task(child())
            inner.create_task(child())

    async with asyncio.TaskGroup() as tasks:
        await (await start(tasks, work()))
        await (await start(tasks, group()))
    assert events == ["late", "in time", "part", "part"]


async def test_self_cancellation_in_the_first_step_cancels_the_task() -> None:
    async def work() -> None:
        task = asyncio.current_task()
        assert task is not None
        task.cancel()
        assert task.cancelling() == 1
        await asyncio.sleep(10)

    async with asyncio.TaskGroup() as tasks:
        task = await start(tasks, work())
        with pytest.raises(asyncio.CancelledError):
            await task


async def test_first_step_errors_propagate_to_the_caller() -> None:
    async def work() -> None:
        raise LookupError("mine")

    async with asyncio.TaskGroup() as tasks:
        with pytest.raises(LookupError, match="mine"):
            await start(tasks, work())


async def test_context_variables_do_not_leak_to_the_caller() -> None:
    events: list[str] = []

    async def work() -> None:
        VAR.set("inside")
        await asyncio.sleep(0)
        events.append(VAR.get())

    async with asyncio.TaskGroup() as tasks:
        await (await start(tasks, work()))
    assert events == ["inside"]
    assert VAR.get() == "outside"


async def test_callers_current_task_is_restored() -> None:
    async def work() -> None:
        await asyncio.sleep(0)

    caller = asyncio.current_task()
    async with asyncio.TaskGroup() as tasks:
        eager.run(tasks, work(), "test")
        assert asyncio.current_task() is caller


async def test_a_timeout_that_expires_before_the_task_starts_raises_timeout_error() -> None:
    events: list[str] = []

    async def work() -> None:
        try:
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        except TimeoutError:
            events.append("late")

    async with asyncio.TaskGroup() as tasks:
        eager.run(tasks, work(), "test")
    assert events == ["late"]


@pytest.mark.parametrize("state", ["pending", "done", "none"])
async def test_a_cancellation_before_the_task_starts_reaches_the_coroutine(state: str) -> None:
    events: list[tuple[str, ...]] = []
    gate: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def work() -> None:
        try:
            await (asyncio.sleep(0) if state == "none" else gate)
        except asyncio.CancelledError as error:
            await asyncio.sleep(0)
            events.append(error.args)
            raise

    async with asyncio.TaskGroup() as tasks:
        task = eager.run(tasks, work(), "test")
        assert task is not None
        if state == "done":
            gate.set_result(None)
        task.cancel("gone")
    assert (events, task.cancelled(), gate.cancelled()) == ([("gone",)], True, state == "pending")


async def test_two_coroutines_may_first_wait_for_the_same_future() -> None:
    events: list[str] = []
    gate: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def work() -> None:
        events.append(await gate)

    async with asyncio.TaskGroup() as tasks:
        eager.run(tasks, work(), "first")
        eager.run(tasks, work(), "second")
        await asyncio.sleep(0)
        gate.set_result("open")
    assert events == ["open", "open"]
