"""A movable clock fires the cluster's timers early, and leaves all others alone."""

import asyncio
from datetime import timedelta

import pytest

from pybernetes.component import timers
from pybernetes.component.clock import SystemClock, use_cluster_clock
from pybernetes.component.timers import MovableClock
from pybernetes.component.workqueue import WorkQueue

HOUR = timedelta(hours=1)
HOUR_S = 3600


async def turns() -> None:
    """Let the callbacks that are ready run, and those that they schedule."""
    for _ in range(5):
        await asyncio.sleep(0)


async def test_a_jump_fires_the_due_timers_in_order_and_shortens_the_others() -> None:
    clock = MovableClock()
    fired = []
    for hours in (5, 2, 1):
        clock.call_at(clock.time() + hours * HOUR_S, fired.append, hours)
    clock.call_at(clock.time() + HOUR_S, fired.append, "cancelled").cancel()
    clock.advance(3 * HOUR)
    await turns()
    assert fired == [1, 2]
    clock.advance(3 * HOUR)
    await turns()
    assert fired == [1, 2, 5]


async def test_only_the_waits_of_tasks_that_use_the_clock_end() -> None:
    async def time_out() -> None:
        with pytest.raises(TimeoutError):
            async with timers.timeout(HOUR_S):
                await asyncio.Event().wait()

    others = [asyncio.create_task(timers.sleep(HOUR_S)), asyncio.create_task(time_out())]
    use_cluster_clock(clock := MovableClock())
    others.append(asyncio.create_task(asyncio.sleep(HOUR_S)))
    waits = [asyncio.create_task(timers.sleep(HOUR_S)), asyncio.create_task(time_out())]
    await turns()
    clock.advance(2 * HOUR)
    await asyncio.gather(*waits)
    assert [each.cancel() for each in others] == [True, True, True]


async def test_a_work_queue_keeps_the_shortest_delay_across_a_jump() -> None:
    use_cluster_clock(clock := MovableClock())
    queue: WorkQueue[str] = WorkQueue()
    queue.recheck_after("a", 10 * HOUR_S)
    clock.advance(8 * HOUR)
    queue.recheck_after("a", 5 * HOUR_S)
    await turns()
    assert (len(queue), queue.is_delayed("a")) == (0, True)
    clock.advance(3 * HOUR)
    await turns()
    assert (len(queue), queue.is_delayed("a")) == (1, False)


async def test_a_system_time_gets_the_offset_that_applied_then() -> None:
    clock = MovableClock()
    now = SystemClock().now()
    clock.advance(HOUR)
    clock.advance(HOUR)
    assert clock.shown_at(now - HOUR) == now - HOUR
    assert clock.shown_at(now + HOUR) == now + 3 * HOUR
