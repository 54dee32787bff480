"""Informer caches stay in sync with the server across changes, broken watches and restarts."""

import asyncio
import weakref
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.writes import SWEEP_KEYS_MIN, Writes
from pybernetes.component import stale_watches
from pybernetes.machinery import errors
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually


class Log:
    """A handler that records an informer's changes, and lets a test wait for them."""

    def __init__(self) -> None:
        self.changes: list[tuple[str, str]] = []
        self._changed = asyncio.Event()

    def __call__(self, old: Pod | None, new: Pod | None) -> None:
        obj = new or old
        assert obj is not None
        action = "added" if old is None else "deleted" if new is None else "changed"
        self.changes.append((action, obj.metadata.name))
        self._changed.set()

    async def watch_until(self, condition: Callable[[list[tuple[str, str]]], bool]) -> None:
        async with asyncio.timeout(10):
            while not condition(self.changes):
                self._changed.clear()
                await self._changed.wait()


class _End(Exception):
    pass


@asynccontextmanager
async def running_informer(client: ObjectsClient) -> AsyncIterator[tuple[Informer[Pod], Log]]:
    log = Log()
    try:
        async with asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks)
            pods = informers.of(Pod)
            assert informers.of(Pod) is pods
            pods.add_index("node", lambda pod: [pod.spec.node_name] if pod.spec.node_name else [])
            pods.add_handler(log)
            informers.start()
            await informers.wait_synced(10)
            yield pods, log
            raise _End
    except* _End:
        pass


def pod(name: str, node: str = "") -> dict[str, object]:
    return {"metadata": {"name": name}, "spec": {"nodeName": node} if node else {}}


async def test_cache_and_indexes_stay_in_sync_with_the_server(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, pod("a"))
    async with running_informer(client) as (pods, log):
        assert log.changes == [("added", "a")]
        fake.put(Pod, pod("a", "node-1"))
        fake.put(Pod, pod("b", "node-1"), "other")
        await log.watch_until(lambda changes: len(changes) == 3)
        assert {p.metadata.name for p in pods.by_index("node", "node-1")} == {"a", "b"}
        assert [p.metadata.name for p in pods.list("other")] == ["b"]
        fake.remove(Pod, "b", "other")
        await log.watch_until(lambda changes: len(changes) == 4)
        assert log.changes[-1] == ("deleted", "b")
        assert pods.get("other", "b") is None
        assert len(pods.by_index("node", "node-1")) == 1


async def test_late_handler_receives_the_cached_objects(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, pod("a"))
    async with running_informer(client) as (pods, _):
        late = Log()
        pods.add_handler(late)
        assert late.changes == [("added", "a")]


async def test_broken_watch_resumes_without_a_relist(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, pod("a"))
    async with running_informer(client) as (_, log):
        fake.break_watches()
        fake.put(Pod, pod("b"))
        await log.watch_until(lambda changes: ("added", "b") in changes)
        assert [call[0] for call in fake.calls].count("List") == 1


async def test_cache_is_stale_until_an_idle_watch_is_open_again(
    client: ObjectsClient, fake: FakeObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stale_watches, "STALE_AFTER_S", 0.05)
    monkeypatch.setattr(stale_watches, "SHORT_WATCH_S", 0.01)
    async with running_informer(client):
        await fake.stop()
        staleness = await eventually(client.watches.staleness)
        assert staleness.reason.startswith("cannot watch pods: ")
        await fake.start()
        await eventually(lambda: client.watches.staleness() is None)
        assert [call[0] for call in fake.calls].count("List") == 1


async def test_relist_after_compaction_reports_deletions(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, pod("a"))
    fake.put(Pod, pod("b"))
    async with running_informer(client) as (pods, log):
        await fake.stop()
        fake.remove(Pod, "a", "default")
        fake.put(Pod, pod("c"))
        fake.store.compact()
        fake.fail("List", errors.Unavailable("still starting"))
        await fake.start()
        await log.watch_until(lambda changes: ("added", "c") in changes)
        assert ("deleted", "a") in log.changes
        assert sorted(p.metadata.name for p in pods.list()) == ["b", "c"]


async def test_writes_are_settled_once_the_cache_has_seen_them(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    async with running_informer(client) as (pods, log):
        writes = Writes[str]()
        created = await client.create(Pod, pod("a"), "default")
        writes.wrote("key", pods, created)
        assert writes.settled("other")
        assert writes.settled("key") == (pods.get("default", "a") is not None)
        await log.watch_until(lambda changes: bool(changes))
        assert writes.settled("key")
        writes.deleted("key", pods, created)
        assert not writes.settled("key")
        await client.delete(Pod, "a", "default")
        await log.watch_until(lambda changes: ("deleted", "a") in changes)
        assert writes.settled("key")


async def test_writes_of_keys_that_never_return_are_forgotten(client: ObjectsClient) -> None:
    class Key:
        pass

    async with running_informer(client) as (pods, log):
        created = await client.create(Pod, pod("a"), "default")
        await log.watch_until(bool)
        writes = Writes[Key]()
        unseen = Key()
        writes.deleted(unseen, pods, created)
        kept = weakref.WeakSet[Key]()
        for _ in range(10 * SWEEP_KEYS_MIN):
            kept.add(key := Key())
            writes.wrote(key, pods, created)
        assert len(kept) < 2 * SWEEP_KEYS_MIN
        assert not writes.settled(unseen)


async def test_writes_do_not_wait_for_a_dropped_informer(client: ObjectsClient) -> None:
    async with asyncio.TaskGroup() as tasks:
        informers = Informers(client, tasks)
        writes = Writes[str]()
        pods = informers.of(Pod)
        writes.wrote("key", pods, await client.create(Pod, pod("a"), "default"))
        assert not writes.settled("key")
        informers.drop(pods)
        assert writes.settled("key")
