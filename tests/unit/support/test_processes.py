import asyncio

import pytest

from tests.support.loop import Deadlock
from tests.support.processes import Process, ProcessLoop, current_process


def run(main: object) -> None:
    with asyncio.Runner(loop_factory=ProcessLoop) as runner:
        runner.run(main)  # type: ignore[arg-type]


def running_loop() -> ProcessLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, ProcessLoop)
    return loop


async def record_ticks(times: list[float], every_s: float) -> None:
    while True:
        await asyncio.sleep(every_s)
        times.append(round(running_loop().now_s(), 3))


def test_time_is_virtual_and_a_deadlock_is_detected() -> None:
    async def main() -> None:
        await asyncio.sleep(3_600)
        assert 3_600 <= running_loop().time() < 3_600.001
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(5):
                await asyncio.Event().wait()
        await asyncio.Event().wait()

    with pytest.raises(Deadlock):
        run(main())


def test_a_task_group_cancels_its_tasks_in_the_same_order_in_every_run() -> None:
    orders: list[list[int]] = []
    kept: list[asyncio.Task[None]] = []  # so that the next run's tasks have other addresses

    async def wait(number: int) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            orders[-1].append(number)

    async def main() -> None:
        orders.append([])
        async with asyncio.timeout(1), asyncio.TaskGroup() as tasks:
            kept.extend(tasks.create_task(wait(number)) for number in range(50))

    for _ in range(2):
        with pytest.raises(TimeoutError):
            run(main())
    assert len(orders[0]) == 50
    assert orders[0] == orders[1]


def test_each_process_has_its_own_clock() -> None:
    async def main() -> None:
        loop = running_loop()
        fast = Process(loop, "fast", started_s=50.0)
        slow = Process(loop, "slow")
        fast.run_clock_at(2.0)
        slow.run_clock_at(0.5)
        fast_ticks: list[float] = []
        slow_ticks: list[float] = []
        fast.spawn(record_ticks(fast_ticks, 1.0))
        slow.spawn(record_ticks(slow_ticks, 1.0))
        await asyncio.sleep(4.1)
        assert fast_ticks == [0.5, 1.0, 1.5, 2.0, 2.5, 3.0, 3.5, 4.0]
        assert slow_ticks == [2.0, 4.0]
        assert fast.monotonic_s() == pytest.approx(58.2, abs=0.01)
        assert current_process() is None
        await fast.kill()
        await slow.kill()

    run(main())


def test_a_frozen_process_runs_its_pending_callbacks_when_thawed() -> None:
    async def main() -> None:
        loop = running_loop()
        process = Process(loop, "one")
        times: list[float] = []
        process.spawn(record_ticks(times, 1.0))
        calls: list[int] = []
        await asyncio.sleep(1.5)
        process.freeze()
        process.call_soon(calls.append, 1)
        await asyncio.sleep(4)
        assert times == [1.0]
        assert calls == []
        process.thaw()
        await asyncio.sleep(0.1)
        assert times == [1.0, 5.5]
        assert calls == [1]
        assert process.monotonic_s() == pytest.approx(5.6, abs=0.01)
        await process.kill()

    run(main())


def test_a_killed_process_runs_no_more_timers_or_callbacks() -> None:
    async def main() -> None:
        loop = running_loop()
        process = Process(loop, "one")
        events: list[str] = []

        async def work() -> None:
            asyncio.get_running_loop().call_later(2.0, events.append, "timer")
            try:
                await asyncio.sleep(100)
            finally:
                events.append("cleaned up")

        task = process.spawn(work())
        await asyncio.sleep(1)
        process.freeze()
        await process.kill()
        assert task.cancelled()
        process.call_soon(events.append, "called")
        await asyncio.sleep(5)
        assert events == ["cleaned up"]

    run(main())
