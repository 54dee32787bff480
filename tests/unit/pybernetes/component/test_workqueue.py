"""WorkQueue: FIFO order, deduplication, one worker per key, and delays."""

import asyncio
import random

import uvloop

from pybernetes.component.workqueue import WorkQueue


async def test_duplicate_keys_are_deduplicated_and_dequeued_in_order() -> None:
    queue = WorkQueue[str]()
    for key in ("a", "b", "a"):
        queue.add(key)
    assert (await queue.get(), await queue.get(), len(queue)) == ("a", "b", 0)


async def test_key_added_during_processing_is_requeued_after_done() -> None:
    queue = WorkQueue[str]()
    queue.add("a")
    assert await queue.get() == "a"
    queue.add("a")
    assert len(queue) == 0
    queue.done("a")
    assert await queue.get() == "a"
    queue.done("a")
    assert len(queue) == 0


async def test_shortest_of_several_delays_applies() -> None:
    queue = WorkQueue[str]()
    queue.add_after("a", 60)
    queue.add_after("a", 0.01)
    queue.add_after("a", 30)
    async with asyncio.timeout(5):
        assert await queue.get() == "a"


async def test_retries_are_counted_until_forget() -> None:
    queue = WorkQueue[str](retry_initial_s=0.001, retry_max_s=0.01, rng=random.Random(1))
    for attempt in range(3):
        assert queue.retries("a") == attempt
        queue.retry("a")
        async with asyncio.timeout(5):
            assert await queue.get() == "a"
        queue.done("a")
    queue.forget("a")
    assert queue.retries("a") == 0


async def test_every_waiting_worker_gets_a_key() -> None:
    queue = WorkQueue[int]()
    async with asyncio.timeout(5), asyncio.TaskGroup() as tasks:
        workers = [tasks.create_task(queue.get()) for _ in range(3)]
        await asyncio.sleep(0)
        for key in range(3):
            queue.add(key)
    assert sorted(worker.result() for worker in workers) == [0, 1, 2]


async def test_pending_work_excludes_rechecks() -> None:
    queue = WorkQueue[str]()
    queue.recheck_after("look", 60)
    assert [*queue.left()] == []
    queue.add_after("later", 60)
    queue.add("now")
    assert sorted(queue.left()) == ["later", "now"]
    assert await queue.get() == "now"
    assert sorted(queue.left()) == ["later", "now"]
    queue.retry("now", ValueError("broken"))
    queue.done("now")
    assert sorted(queue.left()) == ["later", "now"]
    assert str(queue.failure("now")) == "broken"


async def test_get_cancels_the_pending_delay_of_a_key() -> None:
    queue = WorkQueue[str]()
    queue.add_after("a", 0.01)
    queue.add("a")
    assert await queue.get() == "a"
    queue.done("a")
    assert [*queue.left()] == []
    await asyncio.sleep(0.03)
    assert len(queue) == 0


async def test_done_calls_the_progress_callback() -> None:
    notifications: list[list[str]] = []
    queue = WorkQueue[str](moved=lambda: notifications.append([*queue.left()]))
    queue.add("a")
    await queue.get()
    queue.done("a")
    assert notifications == [[]]


async def test_drop_timers_keeps_only_queued_keys() -> None:
    queue: WorkQueue[str] = WorkQueue()
    queue.add("now")
    queue.add_after("put off", 0.01)
    queue.recheck_after("looked at", 0.01)
    queue.drop_timers()
    assert list(queue.left()) == ["now"]
    await asyncio.sleep(0.02)
    assert len(queue) == 1


async def test_throttled_key_coalesces_repeated_adds() -> None:
    queue = WorkQueue[str]()
    queue.add("a")
    assert await queue.get() == "a"
    queue.rest("a", 0.02)
    queue.add("a")
    queue.done("a")
    for _ in range(3):
        queue.add("a")
    queue.add("b")
    assert [*queue.left()], "it is not done with"
    assert await queue.get() == "b"
    async with asyncio.timeout(5):
        assert await queue.get() == "a"
    queue.done("a")
    queue.done("b")
    assert ([*queue.left()], len(queue)) == ([], 0)


async def test_drop_timers_releases_throttled_keys() -> None:
    queue = WorkQueue[str]()
    queue.add("a")
    assert await queue.get() == "a"
    queue.rest("a", 60)
    queue.add("a")
    queue.done("a")
    assert len(queue) == 0
    queue.drop_timers()
    assert len(queue) == 1


def test_a_delay_under_a_millisecond_can_be_followed_by_another() -> None:
    async def first_key() -> str:
        queue = WorkQueue[str]()
        queue.add_after("a", 0.0001)
        queue.add_after("a", 60)
        return await queue.get()

    assert uvloop.run(first_key()) == "a"
