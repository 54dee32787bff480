"""A feed against an in-memory API server that refuses requests on demand."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import DECODED_AT_ONCE, ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.console.changes import Changes
from pybernetes.console.core.model import Model
from pybernetes.console.feeds import Feed
from pybernetes.machinery.errors import Forbidden, Gone
from tests.support.console_objects import pod
from tests.support.objects import FakeObjects

WAIT_S = 30
FORBIDDEN = Forbidden("no")


class FeedHarness:
    def __init__(self, fake: FakeObjects, client: ObjectsClient, tasks: asyncio.TaskGroup) -> None:
        self.fake = fake
        self.model = Model()
        self.changes = Changes()
        self.feed = Feed(client, Pod, self.model, tasks, self.changes.notify)

    def names(self) -> list[str]:
        return sorted(each.metadata.name for each in self.model.snapshot.list(Pod))

    async def watch_until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(WAIT_S):
            while not (self.feed.is_settled and condition()):
                await self.changes.after(self.changes.version)

    async def recheck_until(self, condition: Callable[[], object]) -> None:
        """A recheck is ignored while a list is in flight, so it is repeated."""
        async with asyncio.timeout(WAIT_S):
            while not (self.feed.is_settled and condition()):
                self.feed.recheck()
                await self.changes.after(self.changes.version, 0.2)


@asynccontextmanager
async def running_feed() -> AsyncIterator[FeedHarness]:
    async with FakeObjects() as fake, dial(fake.target, None) as channel:
        fake.put(Pod, pod("a"))
        fake.put(Pod, pod("b") | {"metadata": {"name": "b", "namespace": "other"}})
        async with asyncio.TaskGroup() as tasks:
            harness = FeedHarness(fake, ObjectsClient(channel, field_manager="test"), tasks)
            yield harness
            harness.feed.close()
        assert (harness.names(), harness.model.unreadable("")) == ([], [])


async def test_a_forbidden_list_is_retried_only_on_a_recheck() -> None:
    async with running_feed() as harness:
        harness.fake.fail("List", FORBIDDEN)
        harness.feed.want({"other"})
        await harness.watch_until(lambda: harness.names() == ["b"])
        assert (harness.model.unreadable(""), harness.model.unreadable("other")) == (["pods"], [])
        harness.feed.want({"default"})
        await harness.watch_until(lambda: harness.names() == ["a"])
        assert [each[0] for each in harness.fake.calls].count("List") == 3

        harness.feed.recheck()
        await harness.watch_until(lambda: not harness.model.unreadable(""))
        assert (harness.names(), harness.model.pod_states("")) == (["a", "b"], {"ok": 2})


async def test_revoked_access_drops_the_objects() -> None:
    async with running_feed() as harness:
        await harness.watch_until(harness.names)
        harness.fake.fail("Watch", FORBIDDEN)
        harness.fake.fail("List", FORBIDDEN)
        harness.fake.break_watches()
        await harness.watch_until(lambda: harness.model.unreadable(""))
        assert (harness.names(), harness.model.workloads.roots("")) == ([], [])


async def test_forbidden_watch_falls_back_to_polling() -> None:
    async with running_feed() as harness:
        harness.fake.fail("Watch", *[FORBIDDEN] * 1000)
        await harness.watch_until(harness.names)
        for name in "cd":
            harness.fake.put(Pod, pod(name))
            await harness.recheck_until(lambda name=name: name in harness.names())
        assert harness.model.unreadable("") == []


async def test_a_long_list_is_read_completely_after_410_gone() -> None:
    async with running_feed() as harness:
        harness.fake.fail("List", Gone("compacted"))
        for number in range(2 * DECODED_AT_ONCE):
            harness.fake.put(Pod, pod(f"pod-{number}"))
        await harness.watch_until(harness.names)
        assert len(harness.names()) == 2 * DECODED_AT_ONCE + 2
