"""The alignment of periodic tasks."""

import asyncio

import pytest

from pybernetes.tasks import until_tick_s
from tests.support.loop import simulate


@pytest.mark.sampled
@pytest.mark.parametrize("period_s", [0.1, 0.5, 2, 10])
def test_tasks_run_once_in_each_period_at_the_same_times(period_s):
    async def times_s(rng):
        loop = asyncio.get_running_loop()
        found = []
        await asyncio.sleep(rng.uniform(0, period_s / 2))
        for _ in range(100):
            await asyncio.sleep(until_tick_s(period_s) - rng.uniform(0, 0.001))  # fires early
            found.append(loop.time())
            await asyncio.sleep(rng.choice((0, period_s / 2)))  # its work
        return found

    ticks_s = [period_s * each for each in range(1, 101)]
    for seed in range(5):
        assert simulate(times_s, seed=seed) == pytest.approx(ticks_s, abs=0.001)


def test_a_tick_that_was_missed_is_overdue():
    async def delay_s(_rng):
        await asyncio.sleep(4.5)
        return until_tick_s(2, after_s=2)

    assert simulate(delay_s, seed=0) == -0.5
