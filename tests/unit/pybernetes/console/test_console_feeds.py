"""A feed against an in-memory API server that refuses requests on demand."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import DECODED_AT_ONCE, ObjectsClient
from pybernetes.component.rpc_channel import dial
from pybernetes.console.changes import Changes
from pybernetes.console.core.model import Model
from pybernetes.console.feeds import Feed
from pybernetes.machinery.errors import Forbidden, Gone
from tests.support.console_objects import pod
from tests.support.objects import FakeObjects

WAIT_S = 30
REFUSED = Forbidden("no")


class Lab:
    def __init__(self, fake: FakeObjects, client: ObjectsClient, tasks: asyncio.TaskGroup) -> None:
        self.fake, self.model, self.changes = fake, Model(), Changes()
        self.feed = Feed(client, Pod, self.model, tasks, self.changes.notify)

    def names(self) -> list[str]:
        return sorted(each.metadata.name for each in self.model.snapshot.list(Pod))

    async def until(self, wanted: Callable[[], object]) -> None:
        async with asyncio.timeout(WAIT_S):
            while not (self.feed.is_settled and wanted()):
                await self.changes.after(self.changes.version)

    async def recheck_until(self, wanted: Callable[[], object]) -> None:
        """A recheck is ignored while a list is in flight, so it is repeated."""
        async with asyncio.timeout(WAIT_S):
            while not (self.feed.is_settled and wanted()):
                self.feed.recheck()
                await self.changes.after(self.changes.version, 0.2)


@asynccontextmanager
async def feeding() -> AsyncIterator[Lab]:
    async with FakeObjects() as fake, dial(fake.target, None) as channel:
        fake.put(Pod, pod("a"))
        fake.put(Pod, pod("b") | {"metadata": {"name": "b", "namespace": "other"}})
        async with asyncio.TaskGroup() as tasks:
            lab = Lab(fake, ObjectsClient(channel, field_manager="test"), tasks)
            yield lab
            lab.feed.close()
        assert (lab.names(), lab.model.unreadable("")) == ([], [])


async def test_a_refused_list_is_repeated_only_at_a_recheck() -> None:
    async with feeding() as lab:
        lab.fake.fail("List", REFUSED)
        lab.feed.want({"other"})
        await lab.until(lambda: lab.names() == ["b"])
        assert (lab.model.unreadable(""), lab.model.unreadable("other")) == (["pods"], [])
        lab.feed.want({"default"})
        await lab.until(lambda: lab.names() == ["a"])
        assert [each[0] for each in lab.fake.calls].count("List") == 3

        lab.feed.recheck()
        await lab.until(lambda: not lab.model.unreadable(""))
        assert (lab.names(), lab.model.pod_states("")) == (["a", "b"], {"ok": 2})


async def test_revoked_access_drops_the_objects() -> None:
    async with feeding() as lab:
        await lab.until(lab.names)
        lab.fake.fail("Watch", REFUSED)
        lab.fake.fail("List", REFUSED)
        lab.fake.break_watches()
        await lab.until(lambda: lab.model.unreadable(""))
        assert (lab.names(), lab.model.workloads.roots("")) == ([], [])


async def test_a_user_who_may_not_watch_gets_a_list_at_each_recheck() -> None:
    async with feeding() as lab:
        lab.fake.fail("Watch", *[REFUSED] * 1000)
        await lab.until(lab.names)
        for name in "cd":
            lab.fake.put(Pod, pod(name))
            await lab.recheck_until(lambda name=name: name in lab.names())
        assert lab.model.unreadable("") == []


async def test_a_long_list_is_read_whole_after_an_expired_one() -> None:
    async with feeding() as lab:
        lab.fake.fail("List", Gone("compacted"))
        for number in range(2 * DECODED_AT_ONCE):
            lab.fake.put(Pod, pod(f"pod-{number}"))
        await lab.until(lab.names)
        assert len(lab.names()) == 2 * DECODED_AT_ONCE + 2
