import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from pybernetes.component.progress import LISTED_MAX, Progress


@dataclass(eq=False)
class Loop:
    """A fake part whose pending work is `keys`."""

    name: str
    keys: list[str] = field(default_factory=list)

    def left(self) -> Iterator[str]:
        yield from self.keys


@dataclass(eq=False)
class Pods:
    """A fake cache."""

    revision: int
    name: str = "cache of pods"


def test_what_is_left_is_named_and_much_of_it_is_counted() -> None:
    progress = Progress()
    queue, pods = Loop("deployment", ["default/web"]), Pods(3)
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


def test_parts_that_are_gone_have_nothing_left() -> None:
    progress = Progress()
    part = Loop("deployment", ["default/web"])
    progress.add(part)
    del part
    assert progress.left(0) == []


async def test_waiting_ends_when_the_last_part_is_done_and_the_last_cache_has_seen_all() -> None:
    progress = Progress()
    queue, pods = Loop("deployment", ["default/web"]), Pods(3)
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


async def test_waiting_ends_with_what_is_left_when_its_time_is_over() -> None:
    progress = Progress()
    queue = Loop("deployment", ["default/web"])
    progress.add(queue)
    assert await progress.wait(0, 0.01) == ["deployment: default/web"]


async def test_who_stands_by_has_nothing_to_do() -> None:
    progress = Progress()
    queue = Loop("deployment", ["default/web"])
    progress.add(queue)
    waiting = asyncio.ensure_future(progress.wait(0, 10))
    await asyncio.sleep(0)
    progress.stand_by(stands_by=True)
    async with asyncio.timeout(5):
        assert await waiting == []
    progress.stand_by(stands_by=False)
    assert progress.left(0) == ["deployment: default/web"]
