"""Leader election: at most one leader, which steps down in time and can be reelected."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.events import EventRecorder
from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SequentialIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually


class Replica:
    """A candidate that signals when it starts and stops leading."""

    def __init__(self, client: ObjectsClient, identity: str, renew_s: float = 1800) -> None:
        self.elected = Elected(
            client,
            lease="test",
            identity=identity,
            clock=SystemClock(),
            lease_s=3600,
            renew_s=renew_s,
            retry_s=0.05,
        )
        self.leads = asyncio.Event()
        self.stopped = asyncio.Event()
        self.terms = 0

    async def lead(self, tasks: asyncio.TaskGroup) -> None:
        tasks.create_task(self._work())

    async def _work(self) -> None:
        self.terms += 1
        self.leads.set()
        self.stopped.clear()
        try:
            await asyncio.Event().wait()
        finally:
            self.leads.clear()
            self.stopped.set()


class _End(Exception):
    pass


@asynccontextmanager
async def running(*replicas: Replica) -> AsyncIterator[list[asyncio.Task[None]]]:
    try:
        async with asyncio.timeout(20), asyncio.TaskGroup() as tasks:
            yield [tasks.create_task(r.elected.run(r.lead)) for r in replicas]
            raise _End
    except* _End:
        pass


async def test_standby_takes_over_when_the_leader_stops(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    one = Replica(client, "one")
    two = Replica(client, "two")
    async with running(one) as (first,):
        await one.leads.wait()
        async with running(two):
            await asyncio.sleep(0.3)
            assert not two.leads.is_set()
            first.cancel()  # a stopping leader releases its Lease
            await two.leads.wait()
            assert one.stopped.is_set()
            lease = fake.get(Lease, "test", "kube-system")
            assert lease.spec.holder_identity == "two"
            assert lease.spec.lease_transitions == 1


async def test_restarted_leader_with_the_same_identity_resumes_at_once(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    spec = {"holderIdentity": "one", "leaseDurationSeconds": 3600}
    fake.put(Lease, {"metadata": {"name": "test", "namespace": "kube-system"}, "spec": spec})
    one = Replica(client, "one")
    async with running(one):
        await one.leads.wait()


async def test_leader_that_cannot_renew_stops_before_its_lease_expires_and_is_reelected(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    one = Replica(client, "one", renew_s=0.5)
    async with running(one):
        await one.leads.wait()
        await fake.stop()
        await one.stopped.wait()
        await fake.start()
        await one.leads.wait()
        assert one.terms == 2


async def test_a_leader_whose_lease_was_taken_stops_at_once(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    one = Replica(client, "one")
    async with running(one):
        await one.leads.wait()
        await client.patch(Lease, "test", {"spec": {"holderIdentity": "thief"}}, "kube-system")
        await one.stopped.wait()


async def test_a_leader_renews_without_reading_its_lease(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    one = Replica(client, "one")
    renewals = set()

    def count_renewals() -> int:
        renewals.add(fake.get(Lease, "test", "kube-system").spec.renew_time)
        return len(renewals)

    async with running(one):
        await one.leads.wait()
        await eventually(lambda: count_renewals() >= 2)
        fake.fail("Get", *[errors.Forbidden("no more reads")] * 1_000)
        await eventually(lambda: count_renewals() >= 5)
        assert one.terms == 1


async def test_lost_race_for_the_lease_is_retried(client: ObjectsClient, fake: FakeObjects) -> None:
    fake.fail("Create", errors.AlreadyExists("somebody was quicker"))
    one = Replica(client, "one")
    async with running(one):
        await one.leads.wait()


async def test_standby_has_no_pending_work(client: ObjectsClient, fake: FakeObjects) -> None:
    async with dial(fake.target, None) as channel:
        other = ObjectsClient(channel, field_manager="other")
        recorders = [
            EventRecorder(each, component="loop", clock=SystemClock(), ids=SequentialIds())
            for each in (client, other)
        ]
        for recorder in recorders:
            recorder.event(Lease(), "Normal", "Found", "work")
        first = Replica(client, "a")
        second = Replica(other, "b")
        async with running(first):
            await first.leads.wait()
            async with running(second):
                assert await other.progress.wait(0, 10) == []
                assert client.progress.left(0) != []


async def test_leader_paused_past_its_renew_deadline_cannot_write(client: ObjectsClient) -> None:
    one = Replica(client, "one", renew_s=0.5)
    async with running(one):
        await one.leads.wait()
        time.sleep(0.6)  # freezes the whole process
        with pytest.raises(errors.Unavailable, match="does not hold the leader election Lease"):
            await client.create(ConfigMap, {"metadata": {"name": "late"}}, "default")


async def test_write_is_not_retried_past_the_fencing_deadline(
    fake: FakeObjects, client: ObjectsClient
) -> None:
    fake.fail("Create", *[errors.Unavailable(errors.NO_QUORUM)] * 5)  # at least 0.7 s of retries
    client.fence.until_s = time.monotonic() + 0.05
    with pytest.raises((errors.Unavailable, errors.Timeout)):
        await client.create(ConfigMap, {"metadata": {"name": "late"}}, "default")
    assert fake.list(ConfigMap, "default") == []
