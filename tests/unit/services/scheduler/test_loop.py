"""The scheduling loop against a fake API server that fails, restarts and rejects requests."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Event, Node, Pod, Service
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SequentialIds
from pybernetes.component.rpc_channel import dial
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.services.scheduler.bind.cycle import BindingCycle
from pybernetes.services.scheduler.bind.devices import DeviceBinder
from pybernetes.services.scheduler.bind.pods import Binder
from pybernetes.services.scheduler.bind.volumes import VolumeBinder
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins import profile_of
from pybernetes.services.scheduler.core.plugins.out_of_tree import OutOfTreePlugin
from pybernetes.services.scheduler.core.settings import settings_of
from pybernetes.services.scheduler.evict import Evictor
from pybernetes.services.scheduler.extenders import Extenders
from pybernetes.services.scheduler.loop import Scheduler
from pybernetes.services.scheduler.report.events import Reporter
from tests.support.builders import node_tree, pod_tree
from tests.support.objects import FakeObjects


class _End(Exception):
    pass


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        yield server


@asynccontextmanager
async def scheduling(fake: FakeObjects, *said: Json, **own: Any) -> AsyncIterator[None]:
    """Run a scheduler inside the block; leaving it cancels the scheduler abruptly.

    `profiles` are its configured profiles; `out_of_tree` are its plugins by name.
    """
    file = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    settings, _ = settings_of({**file, "profiles": said})
    plugins = {name: OutOfTreePlugin(name, plugin) for name, plugin in own.items()}
    clock, rng = SystemClock(), random.Random(1)
    async with dial(fake.target, None) as channel:
        client = ObjectsClient(channel, field_manager="scheduler", rng=rng)
        recorder = EventRecorder(
            client, component="default-scheduler", clock=clock, ids=SequentialIds()
        )
        try:
            async with asyncio.TaskGroup() as tasks:
                informers = Informers(client, tasks, rng=rng)
                cluster = Cluster()
                reporter = Reporter(client, recorder, clock)
                binder = Binder(client, DeviceBinder(client, cluster, clock), Extenders(), rng)
                scheduler = Scheduler(
                    informers,
                    BindingCycle(cluster, binder, VolumeBinder(client, cluster), reporter),
                    reporter,
                    Evictor(client, recorder, clock),
                    cluster,
                    [profile_of(cluster, each, plugins) for each in settings.profiles],
                    Extenders(),
                    binds_max=8,
                    clock=clock,
                    rng=rng,
                    progress=client.progress,
                )
                informers.start()
                tasks.create_task(recorder.run())
                tasks.create_task(scheduler.run())
                yield
                raise _End
        except* _End:
            pass


async def until(fake: FakeObjects, holds: Callable[[], bool], timeout_s: float = 10.0) -> None:
    """Wait until `condition` is true, checking after each write."""
    written = asyncio.Event()
    fake.store.on_commit.append(written.set)
    async with asyncio.timeout(timeout_s):
        while not holds():
            written.clear()
            await written.wait()


def place(fake: FakeObjects, name: str) -> str:
    return fake.get(Pod, name, "default").spec.node_name


def messages(fake: FakeObjects, reason: str) -> list[str]:
    return [event.message for event in fake.list(Event) if event.reason == reason]


async def test_twenty_pods_are_spread_over_two_nodes(fake: FakeObjects) -> None:
    for i in range(2):
        fake.put(Node, node_tree(f"node-{i}"))
    async with scheduling(fake):
        for i in range(20):
            fake.put(Pod, pod_tree(f"web-{i}"))
        await until(fake, lambda: all(pod.spec.node_name for pod in fake.list(Pod)))
        places = Counter(pod.spec.node_name for pod in fake.list(Pod))
        assert places == {"node-0": 10, "node-1": 10}
        await until(fake, lambda: len(messages(fake, "Scheduled")) == 20)
    assert "Successfully assigned default/web-3 to node-" in str(messages(fake, "Scheduled"))


async def test_a_pod_that_fits_nowhere_says_why_and_is_placed_once_there_is_room(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.put(Pod, pod_tree("first", requests={"cpu": "1"}, node="node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("second", requests={"cpu": "1"}))
        await until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        why = (
            "0/1 nodes are available: 1 Insufficient cpu. "
            "no new claims to deallocate, preemption: "
            "0/1 nodes are available: 1 No preemption victims found for incoming pod."
        )
        assert messages(fake, "FailedScheduling") == [why]
        await until(fake, lambda: bool(fake.get(Pod, "second", "default").status.conditions))
        (condition,) = fake.get(Pod, "second", "default").status.conditions
        assert (condition.type, condition.status) == ("PodScheduled", "False")
        assert (condition.reason, condition.message) == ("Unschedulable", why)
        assert (
            condition.observed_generation == fake.get(Pod, "second", "default").metadata.generation
        )
        fake.remove(Pod, "first", "default")
        await until(fake, lambda: place(fake, "second") == "node-0")


async def test_a_node_that_arrives_late_takes_what_waits(fake: FakeObjects) -> None:
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        fake.put(Node, node_tree("node-0"))
        await until(fake, lambda: place(fake, "web") == "node-0")


async def test_foreign_gated_and_leaving_pods_are_left_alone(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    fake.put(Pod, pod_tree("foreign", schedulerName="other"))
    fake.put(Pod, pod_tree("gated", schedulingGates=[{"name": "wait"}]))
    leaving = pod_tree("leaving")
    leaving["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["x/y"]}
    fake.put(Pod, leaving)
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: place(fake, "web") == "node-0")
        assert [place(fake, name) for name in ("foreign", "gated", "leaving")] == ["", "", ""]
        fake.put(Pod, pod_tree("gated"))
        await until(fake, lambda: place(fake, "gated") == "node-0")


async def test_pods_choose_among_profiles_by_name(fake: FakeObjects) -> None:
    for name, used in (("node-0", "1"), ("node-1", "3")):
        fake.put(Node, node_tree(name))
        fake.put(Pod, pod_tree(f"on-{name}", requests={"cpu": used}, node=name))
    fit = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    only = {"enabled": [{"name": "NodeResourcesFit"}], "disabled": [{"name": "*"}]}
    packing = {"schedulerName": "packing", "pluginConfig": [fit], "plugins": {"score": only}}
    async with scheduling(fake, {"schedulerName": "even"}, packing):
        fake.put(Pod, pod_tree("web-0", requests={"cpu": "1"}, schedulerName="even"))
        fake.put(Pod, pod_tree("web-1", requests={"cpu": "1"}, schedulerName="packing"))
        await until(fake, lambda: len(messages(fake, "Scheduled")) == 2)
    assert [place(fake, name) for name in ("web-0", "web-1")] == ["node-0", "node-1"]
    said = {each.involved_object.name: each.source.component for each in fake.list(Event)}
    assert said == {"web-0": "even", "web-1": "packing"}


async def test_a_plugin_that_fails_is_named_on_its_pod_and_holds_up_no_other(
    fake: FakeObjects,
) -> None:
    class Picky:
        def filter(self, pod: PodInfo, node: NodeInfo) -> None:
            if pod.pod.metadata.labels["team"] not in node.labels:
                raise LookupError("no such team")

    fake.put(Node, node_tree("node-0", labels={"one": ""}))
    said = {"plugins": {"filter": {"enabled": [{"name": "Picky"}]}}}
    async with scheduling(fake, said, Picky=Picky()):
        fake.put(Pod, pod_tree("bad", labels={"team": "two"}))
        fake.put(Pod, pod_tree("good", labels={"team": "one"}))
        await until(fake, lambda: place(fake, "good") == "node-0")
        await until(fake, lambda: bool(fake.get(Pod, "bad", "default").status.conditions))
        (condition,) = fake.get(Pod, "bad", "default").status.conditions
        told = 'running "Picky" filter plugin: LookupError: no such team'
        assert (condition.reason, condition.message) == ("SchedulerError", told)
        fake.put(Node, node_tree("node-0", labels={"one": "", "two": ""}))
        await until(fake, lambda: place(fake, "bad") == "node-0")


async def test_a_service_that_changes_wakes_pods_that_are_spread_by_default(
    fake: FakeObjects,
) -> None:
    strict = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    args = {"defaultingType": "List", "defaultConstraints": [strict]}
    service = {"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}}}
    fake.put(Service, service)
    fake.put(Node, node_tree("node-0", labels={"zone": "a"}))
    fake.put(Node, node_tree("node-1", labels={"zone": "b"}, unschedulable=True))
    fake.put(Pod, pod_tree("web-0", labels={"app": "web"}, node="node-0"))
    async with scheduling(fake, {"pluginConfig": [{"name": "PodTopologySpread", "args": args}]}):
        fake.put(Pod, pod_tree("web-1", labels={"app": "web"}))
        await until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        fake.put(Service, {**service, "spec": {"selector": {"app": "other"}}})
        await until(fake, lambda: place(fake, "web-1") == "node-0")


async def test_a_binding_that_nobody_answers_is_tried_again(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    fake.fail("Create", errors.Unavailable("restarting"), errors.Timeout("too slow"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: place(fake, "web") == "node-0")


async def test_a_refused_binding_gives_the_room_back_and_is_decided_anew(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.fail("Create", errors.Forbidden("not now"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web", requests={"cpu": "1"}))
        await until(fake, lambda: place(fake, "web") == "node-0")
        await until(fake, lambda: bool(messages(fake, "Scheduled")))
    assert messages(fake, "FailedScheduling") == ["binding rejected: not now"]


async def test_room_is_not_given_away_twice(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0", cpu="3"))
    async with scheduling(fake):
        for i in range(8):
            fake.put(Pod, pod_tree(f"web-{i}", requests={"cpu": "1"}))
        await until(fake, lambda: len(messages(fake, "FailedScheduling")) > 0)
        await until(fake, lambda: len(messages(fake, "Scheduled")) == 3)
    assert sum(bool(pod.spec.node_name) for pod in fake.list(Pod)) == 3


async def test_a_scheduler_killed_at_any_moment_is_continued_by_the_next(
    fake: FakeObjects,
) -> None:
    for i in range(2):
        fake.put(Node, node_tree(f"node-{i}", cpu="10"))
    for i in range(20):
        fake.put(Pod, pod_tree(f"web-{i}", requests={"cpu": "1"}))
    for target in (1, 7, 20):

        def bound(target: int = target) -> bool:
            return sum(bool(pod.spec.node_name) for pod in fake.list(Pod)) >= target

        async with scheduling(fake):
            await until(fake, bound)
    assert Counter(pod.spec.node_name for pod in fake.list(Pod)) == {"node-0": 10, "node-1": 10}


async def test_an_absent_api_server_only_delays(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("first"))
        await until(fake, lambda: place(fake, "first") == "node-0")
        await fake.stop()
        fake.put(Pod, pod_tree("second"))
        await fake.start()
        await until(fake, lambda: place(fake, "second") == "node-0")


async def test_an_important_pod_takes_the_place_of_another_that_leaves_gracefully(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.put(Pod, pod_tree("old", requests={"cpu": "1"}, node="node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests={"cpu": "1"}, priority=5))
        await until(fake, lambda: bool(messages(fake, "Preempted")))
        uid = fake.get(Pod, "new", "default").metadata.uid
        assert messages(fake, "Preempted") == [f"Preempted by pod {uid} on node node-0"]
        old = fake.get(Pod, "old", "default")
        assert old.metadata.deletion_timestamp is not None
        (condition,) = old.status.conditions
        assert (condition.type, condition.reason) == ("DisruptionTarget", "PreemptionByScheduler")
        assert fake.get(Pod, "new", "default").status.nominated_node_name == "node-0"
        fake.put(Pod, pod_tree("late", requests={"cpu": "1"}))
        await until(fake, lambda: len(messages(fake, "FailedScheduling")) == 2)
        fake.remove(Pod, "old", "default")
        await until(fake, lambda: place(fake, "new") == "node-0")
        assert place(fake, "late") == ""


@pytest.mark.parametrize("is_gone", [True, False])
async def test_room_that_is_promised_no_more_is_free(fake: FakeObjects, is_gone: bool) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    first = pod_tree("first", requests={"cpu": "1"}, priority=5, schedulingGates=[{"name": "x"}])
    first["status"]["nominatedNodeName"] = "node-0"
    fake.put(Pod, first)
    async with scheduling(fake):
        fake.put(Pod, pod_tree("late", requests={"cpu": "1"}))
        await until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        if is_gone:
            fake.remove(Pod, "first", "default")
        else:
            fake.put(Pod, first | {"status": {"phase": "Pending"}})
        await until(fake, lambda: place(fake, "late") == "node-0")


async def test_while_victims_leave_no_others_have_to_and_the_next_scheduler_knows(
    fake: FakeObjects,
) -> None:
    for name in ("node-0", "node-1"):
        fake.put(Node, node_tree(name, cpu="1"))
        fake.put(Pod, pod_tree(f"on-{name}", requests={"cpu": "1"}, node=name))

    def leaving() -> list[str]:
        pods = [pod.metadata for pod in fake.list(Pod)]
        return [meta.name for meta in pods if meta.deletion_timestamp is not None]

    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests={"cpu": "1"}, priority=5))
        await until(fake, lambda: bool(messages(fake, "Preempted")))
    (victim,) = leaving()
    promised = victim.removeprefix("on-")
    async with scheduling(fake):
        waits = "not eligible due to a terminating pod on the nominated node."
        await until(fake, lambda: waits in str(fake.get(Pod, "new", "default").status.conditions))
        assert leaving() == [victim]
        fake.remove(Pod, victim, "default")
        await until(fake, lambda: place(fake, "new") == promised)
    assert leaving() == []


async def test_a_pod_waits_until_its_device_is_ready_and_gets_another_if_it_never_is(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0"))
    fake.put(DeviceClass, {"metadata": {"name": "gpu"}})
    binding = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]}
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "d", "pool": pool, "allNodes": True, "devices": [{"name": "a", **binding}]}
    fake.put(ResourceSlice, {"metadata": {"name": "s"}, "spec": spec})
    request = {"name": "one", "exactly": {"deviceClassName": "gpu", "count": 1}}
    meta = {"name": "c", "namespace": "default"}
    fake.put(ResourceClaim, {"metadata": meta, "spec": {"devices": {"requests": [request]}}})

    def claim() -> ResourceClaim:
        return fake.get(ResourceClaim, "c", "default")

    def tell(condition: str) -> None:
        said = {"type": condition, "status": "True", "reason": "Checked", "message": "it is so"}
        device = {"driver": "d", "pool": "p", "device": "a", "conditions": [said]}
        tree = msgspec.to_builtins(claim())
        tree["status"]["devices"] = [device]
        fake.put(ResourceClaim, tree)

    async with scheduling(fake):
        entry = {"name": "gpu", "resourceClaimName": "c"}
        fake.put(Pod, pod_tree("web", resourceClaims=[entry]))
        await until(fake, lambda: bool(claim().status.reserved_for))
        tell("Broken")
        await until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        why = 'device binding failed: claim=c, reason=Checked, message="it is so"'
        assert messages(fake, "FailedScheduling") == [why]
        await until(fake, lambda: bool(claim().status.reserved_for))
        assert place(fake, "web") == ""
        tell("Attached")
        await until(fake, lambda: place(fake, "web") == "node-0")
