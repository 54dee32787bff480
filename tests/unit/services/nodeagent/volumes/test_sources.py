"""A change of a ConfigMap or Secret wakes only the pods that reference it."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.volumes.sources import Sources
from tests.support.objects import FakeObjects


class _End(Exception):
    pass


class Bench:
    """The watches under test, and the pods that they have woken."""

    def __init__(self, fake: FakeObjects, informers: Informers) -> None:
        self.fake = fake
        self.sources = Sources(informers)
        self.woken: asyncio.Queue[str] = asyncio.Queue()
        self.sources.on_change = self.woken.put_nowait

    async def next(self) -> str:
        async with asyncio.timeout(10):
            return await self.woken.get()

    def text(self, name: str) -> str | None:
        is_synced, config_map = self.sources.get(ConfigMap, "default", name)
        assert is_synced
        return config_map.data["a"] if config_map else None


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    async with FakeObjects() as fake:
        channel = dial(fake.target, None)
        try:
            async with asyncio.TaskGroup() as tasks:
                client = ObjectsClient(channel, field_manager="test", timeout_s=5)
                informers = Informers(client, tasks)
                informers.start()
                yield Bench(fake, informers)
                raise _End
        except* _End:
            await channel.close()


def config(name: str, text: str, **fields: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "data": {"a": text}, **fields}


LATE, FIXED = [(ConfigMap, "default", name) for name in ("late", "fixed")]


async def test_source_change_triggers_a_sync_of_the_pods_that_reference_it(bench: Bench) -> None:
    bench.sources.follow("first", [LATE])
    bench.sources.follow("second", [LATE])
    assert bench.sources.get(ConfigMap, "default", "other") == (False, None)
    bench.fake.put(ConfigMap, config("late", "1"))
    assert [await bench.next(), await bench.next()] == ["first", "second"]
    assert bench.text("late") == "1"
    bench.sources.forget("first")
    bench.fake.put(ConfigMap, config("late", "2"))
    assert await bench.next() == "second"
    assert bench.text("late") == "2"
    bench.fake.remove(ConfigMap, "late", "default")
    assert await bench.next() == "second"
    assert bench.text("late") is None
    bench.sources.forget("second")
    assert bench.sources.get(ConfigMap, "default", "late") == (False, None)


async def test_immutable_object_is_not_watched_until_a_new_pod_references_it(
    bench: Bench,
) -> None:
    bench.fake.put(ConfigMap, config("fixed", "1", immutable=True))
    bench.sources.follow("first", [FIXED])
    assert await bench.next() == "first"
    bench.fake.remove(ConfigMap, "fixed", "default")
    bench.fake.put(ConfigMap, config("fixed", "2", immutable=True))
    bench.sources.follow("first", [FIXED])
    assert bench.text("fixed") == "1"
    bench.sources.follow("second", [FIXED])
    assert await bench.next() == "first"
    assert bench.text("fixed") == "2"
