"""The event recorder: writing, deduplication, retries and rate limits."""

import asyncio
import gc
import weakref

import pytest

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import errors
from tests.support.objects import FakeObjects

POD = Pod(metadata=ObjectMeta(name="web", namespace="default", uid="u1", resource_version="4"))


@pytest.fixture
def recorder(client: ObjectsClient) -> EventRecorder:
    return EventRecorder(client, component="test-component", clock=FakeClock(), ids=SequentialIds())


async def flush(recorder: EventRecorder) -> None:
    async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
        sender = tasks.create_task(recorder.run())
        await recorder.flushed()
        sender.cancel()


async def test_event_has_source_reason_and_involved_object(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    recorder.event(POD, "Normal", "Scheduled", "assigned")
    await flush(recorder)
    (event,) = fake.list(Event, "default")
    assert event.metadata.name.startswith("web.")
    assert (event.type, event.reason, event.message, event.count) == (
        "Normal",
        "Scheduled",
        "assigned",
        1,
    )
    assert (event.source.component, event.reporting_component) == ("test-component",) * 2
    assert (event.involved_object.kind, event.involved_object.uid) == ("Pod", "u1")
    assert event.first_timestamp == event.last_timestamp is not None


async def test_events_with_one_topic_update_one_event(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    for number in range(12):
        recorder.event(POD, "Warning", "Failed", f"{number} so far", topic="failures")
        await flush(recorder)
    assert [(each.message, each.count) for each in fake.list(Event, "default")] == [
        ("11 so far", 12)
    ]


async def test_unsent_events_count_as_pending_work(
    recorder: EventRecorder, client: ObjectsClient
) -> None:
    recorder.event(POD, "Normal", "Scheduled", "assigned")
    assert client.progress.left(0) == ["events of test-component: Scheduled of default/web"]
    await flush(recorder)
    assert client.progress.left(0) == []


async def test_repeated_event_increments_the_count_after_being_sent(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    recorder.event(POD, "Warning", "Failed", "no")
    recorder.event(POD, "Warning", "Failed", "no")
    await flush(recorder)
    recorder.event(POD, "Warning", "Failed", "no")
    await flush(recorder)
    assert [event.count for event in fake.list(Event)] == [3]
    fake.remove(Event, name := fake.list(Event)[0].metadata.name, "default")
    recorder.event(POD, "Warning", "Failed", "no")
    await flush(recorder)
    assert [(event.metadata.name, event.count) for event in fake.list(Event)] == [(name, 4)]


async def test_events_of_cluster_scoped_objects_use_the_default_namespace(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    recorder.event(Node(metadata=ObjectMeta(name="node-1")), "Normal", "Ready", "ready")
    await flush(recorder)
    assert len(fake.list(Event, "default")) == 1


async def test_unavailable_is_retried_and_forbidden_drops_the_event(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    fake.fail("Create", errors.Unavailable("away"), errors.Forbidden("no"))
    recorder.event(POD, "Normal", "A", "first")
    await flush(recorder)
    assert (fake.list(Event), recorder.dropped) == ([], 1)


async def test_full_queue_drops_the_oldest_event(client: ObjectsClient, fake: FakeObjects) -> None:
    clock = FakeClock()
    ids = SequentialIds()
    recorder = EventRecorder(client, component="test", clock=clock, ids=ids, pending_max=2)
    for reason in ("A", "B", "C"):
        recorder.event(POD, "Normal", reason, "")
    await flush(recorder)
    assert sorted(event.reason for event in fake.list(Event)) == ["B", "C"]
    assert recorder.dropped == 1


async def test_events_that_differ_only_in_their_message_are_aggregated(
    recorder: EventRecorder, fake: FakeObjects
) -> None:
    for number in range(14):
        recorder.event(POD, "Warning", "Unhealthy", f"took {number} ms")
    await flush(recorder)
    stored_events = sorted(fake.list(Event), key=lambda each: each.count)
    assert [each.count for each in stored_events] == [1] * 9 + [5]
    assert stored_events[-1].message == "(combined from similar events): took 13 ms"


async def test_events_are_rate_limited_per_object(client: ObjectsClient, fake: FakeObjects) -> None:
    clock = FakeClock()
    recorder = EventRecorder(client, component="c", clock=clock, ids=SequentialIds())
    for _ in range(100):
        recorder.event(POD, "Warning", "Unhealthy", "no")
    clock.advance(300)
    recorder.event(POD, "Warning", "Unhealthy", "no")
    await flush(recorder)
    assert [each.count for each in fake.list(Event)] == [26]


@pytest.mark.core
async def test_past_objects_are_forgotten_but_events_count_on_after_a_pause(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    class Name(str):
        """Can be referenced weakly."""

    clock = FakeClock()
    names = weakref.WeakSet()
    recorder = EventRecorder(client, component="test", clock=clock, ids=SequentialIds())
    for minute in range(0, 60, 2):
        names.add(name := Name(f"job-{minute}"))
        recorder.event(Pod(metadata=ObjectMeta(name="job", uid=name)), "Normal", "Started", "")
        if minute % 20 == 0:
            recorder.event(POD, "Warning", "Unhealthy", "probe failed")
        await flush(recorder)
        clock.advance(120)
    gc.collect()
    assert set(names) == {f"job-{minute}" for minute in range(48, 60, 2)}
    assert [each.count for each in fake.list(Event, "default") if each.type == "Warning"] == [3]


async def test_a_batch_has_one_event_of_each_object(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    recorder = EventRecorder(
        client, component="test", clock=FakeClock(), ids=SequentialIds(), batch_max=8
    )
    other = Pod(metadata=ObjectMeta(name="db", namespace="default", uid="u2"))
    for pod, reason in ((POD, "First"), (POD, "Second"), (other, "Other")):
        recorder.event(pod, "Normal", reason, "text")
    await flush(recorder)
    written = sorted(fake.list(Event), key=lambda each: int(each.metadata.resource_version))
    assert [each.reason for each in written][2:] == ["Second"]
