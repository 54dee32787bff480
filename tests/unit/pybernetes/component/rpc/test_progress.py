import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from pybernetes.component.rpc.progress import LISTED_MAX, Progress


@dataclass(eq=False)
class FakePart:
    """A fake part whose pending work is `keys`."""

    name: str
    keys: list[str] = field(default_factory=list)

    def left(self) -> Iterator[str]:
        yield from self.keys


@dataclass(eq=False)
class FakeCache:
    """A fake cache."""

    revision: int
    name: str = "cache of pods"


def test_pending_work_is_listed_up_to_a_limit_then_counted() -> None:
    progress = Progress()
    queue = FakePart("deployment", ["default/web"])
    pods = FakeCache(3)
    progress.add(queue)
    progress.follow(pods)
    assert progress.left(3) == ["deployment: default/web"]
    assert progress.left(5) == [
        "cache of pods: at revision 3, waiting for 5",
        "deployment: default/web",
    ]
    queue.keys = [str(number) for number in range(LISTED_MAX + 2)]
    assert len(progress.left(3)) == LISTED_MAX + 1
    assert "deployment: 2 more" in progress.left(3)


def test_garbage_collected_component_has_no_pending_work() -> None:
    progress = Progress()
    part = FakePart("deployment", ["default/web"])
    progress.add(part)
    del part
    assert progress.left(0) == []


async def test_wait_returns_when_parts_are_idle_and_caches_are_current() -> None:
    progress = Progress()
    queue = FakePart("deployment", ["default/web"])
    pods = FakeCache(3)
    progress.add(queue)
    progress.follow(pods)
    waiting = asyncio.ensure_future(progress.wait(5, 10))
    for done in (queue.keys.clear, lambda: setattr(pods, "revision", 5)):
        await asyncio.sleep(0)
        assert not waiting.done()
        done()
        progress.moved()
    async with asyncio.timeout(5):
        assert await waiting == []


async def test_wait_returns_the_pending_work_on_timeout() -> None:
    progress = Progress()
    queue = FakePart("deployment", ["default/web"])
    progress.add(queue)
    assert await progress.wait(0, 0.01) == ["deployment: default/web"]


async def test_standby_replica_has_no_pending_work() -> None:
    progress = Progress()
    queue = FakePart("deployment", ["default/web"])
    progress.add(queue)
    waiting = asyncio.ensure_future(progress.wait(0, 10))
    await asyncio.sleep(0)
    progress.stand_by(stands_by=True)
    async with asyncio.timeout(5):
        assert await waiting == []
    progress.stand_by(stands_by=False)
    assert progress.left(0) == ["deployment: default/web"]
