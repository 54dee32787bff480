import asyncio
import sys

import pytest

from pybernetes.tasks import TaskGroup

before_3_13 = pytest.mark.skipif(
    sys.version_info >= (3, 13), reason="asyncio's own group cancels a cancelled parent again"
)


async def fail_after(steps):
    for _ in range(steps):
        await asyncio.sleep(0)
    raise OSError("failed")


@pytest.mark.sampled
@pytest.mark.parametrize("task_steps", range(3))
@pytest.mark.parametrize("block_steps", range(5))
@pytest.mark.parametrize("requests", [0, pytest.param(1, marks=before_3_13)])
async def test_a_failed_group_leaves_the_cancel_requests_of_its_parent_as_they_were(
    task_steps, block_steps, requests
):
    async def fail():
        async with TaskGroup() as tasks:
            tasks.create_task(fail_after(task_steps))
            tasks.create_task(asyncio.Event().wait())
            for _ in range(block_steps):
                await asyncio.sleep(0)

    async def parent():
        task = asyncio.current_task()
        for _ in range(requests):  # it cleans up after a cancellation
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(0)
        with pytest.raises(ExceptionGroup):
            await fail()
        return task.cancelling()

    assert await asyncio.create_task(parent()) == requests


async def test_a_timeout_after_a_failed_group_is_a_timeout():
    with pytest.raises(ExceptionGroup):
        async with TaskGroup() as tasks:
            tasks.create_task(fail_after(1))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await asyncio.Event().wait()


async def test_a_timeout_around_a_group_is_a_timeout():
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0), TaskGroup() as tasks:
            tasks.create_task(asyncio.Event().wait())


@before_3_13
async def test_a_cancellation_from_outside_stays_if_a_task_fails_during_its_cleanup():
    started = asyncio.Event()

    async def fail_when_cancelled():
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            raise OSError("failed")

    async def parent():
        with pytest.raises(ExceptionGroup):
            async with TaskGroup() as tasks:
                tasks.create_task(fail_when_cancelled())
        return asyncio.current_task().cancelling()

    task = asyncio.create_task(parent())
    await started.wait()
    task.cancel()
    assert await task == 1
