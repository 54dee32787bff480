import asyncio

import pytest

from pybernetes.services.nodeagent.boundaries import contain_errors, run_with_retries


async def test_work_is_restarted_after_an_error_and_after_cancelling_itself():
    attempts = []
    errors = []

    async def work():
        attempts.append(None)
        if len(attempts) == 1:
            raise OSError("out of descriptors")
        if len(attempts) == 2:
            asyncio.current_task().cancel()
            await asyncio.sleep(0)
        return "done"

    assert await run_with_retries("work", work, errors.append) == "done"
    assert (len(attempts), errors) == (3, ["out of descriptors"])


async def test_a_bug_in_a_loop_of_the_agent_is_raised():
    async def work():
        raise KeyError("a bug")

    with pytest.raises(ExceptionGroup) as raised:
        await run_with_retries("work", work)
    assert raised.group_contains(KeyError)


async def test_a_cancellation_is_not_lost_when_its_cleanup_fails():
    async def work():
        with contain_errors("work"):
            try:
                await asyncio.Event().wait()
            finally:
                raise OSError("the cleanup failed")

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await work()
