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
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.services.scheduler.bind.cycle import BindingCycle
from pybernetes.services.scheduler.bind.devices import DeviceBinder
from pybernetes.services.scheduler.bind.pods import Binder
from pybernetes.services.scheduler.bind.volumes import VolumeBinder
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.out_of_tree import OutOfTreePlugin
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.settings.configuration import settings_of
from pybernetes.services.scheduler.extenders import Extenders
from pybernetes.services.scheduler.loop import Scheduler
from pybernetes.services.scheduler.preempt import Evictor
from pybernetes.services.scheduler.report.events import Reporter
from tests.support.builders import node_tree, pod_tree
from tests.support.objects import FakeObjects


class _Stop(Exception):
    pass


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        yield server


@asynccontextmanager
async def scheduling(
    fake: FakeObjects, *profiles: Json, release: Release = DEFAULT, **out_of_tree: Any
) -> AsyncIterator[None]:
    """Run a scheduler inside the block; leaving it cancels the scheduler abruptly.

    `profiles` are its configured profiles; `out_of_tree` are its plugins by name.
    """
    file = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    settings, _ = settings_of({**file, "profiles": profiles})
    plugins = {name: OutOfTreePlugin(name, plugin) for name, plugin in out_of_tree.items()}
    clock = SystemClock()
    rng = random.Random(1)
    async with dial(fake.target, None) as channel:
        client = ObjectsClient(channel, field_manager="scheduler", rng=rng)
        recorder = EventRecorder(
            client, component="default-scheduler", clock=clock, ids=SequentialIds()
        )
        try:
            async with asyncio.TaskGroup() as tasks:
                informers = Informers(client, tasks, rng=rng, release=release)
                cluster = Cluster(release)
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
                raise _Stop
        except* _Stop:
            pass


async def watch_until(
    fake: FakeObjects, condition: Callable[[], bool], timeout_s: float = 10.0
) -> None:
    """Wait until `condition` is true, checking after each write."""
    written = asyncio.Event()
    fake.store.on_commit.append(written.set)
    async with asyncio.timeout(timeout_s):
        while not condition():
            written.clear()
            await written.wait()


def node_of(fake: FakeObjects, name: str) -> str:
    return fake.get(Pod, name, "default").spec.node_name


def messages(fake: FakeObjects, reason: str) -> list[str]:
    return [event.message for event in fake.list(Event) if event.reason == reason]


@pytest.mark.core
async def test_twenty_pods_are_spread_over_two_nodes(fake: FakeObjects) -> None:
    for i in range(2):
        fake.put(Node, node_tree(f"node-{i}"))
    async with scheduling(fake):
        for i in range(20):
            fake.put(Pod, pod_tree(f"web-{i}"))
        await watch_until(fake, lambda: all(pod.spec.node_name for pod in fake.list(Pod)))
        counts = Counter(pod.spec.node_name for pod in fake.list(Pod))
        assert counts == {"node-0": 10, "node-1": 10}
        await watch_until(fake, lambda: len(messages(fake, "Scheduled")) == 20)
    assert "Successfully assigned default/web-3 to node-" in str(messages(fake, "Scheduled"))


async def test_unschedulable_pod_reports_why_and_is_bound_once_it_fits(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.put(Pod, pod_tree("first", requests={"cpu": "1"}, node="node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("second", requests={"cpu": "1"}))
        await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        message = (
            "0/1 nodes are available: 1 Insufficient cpu. "
            "no new claims to deallocate, preemption: "
            "0/1 nodes are available: 1 No preemption victims found for incoming pod."
        )
        assert messages(fake, "FailedScheduling") == [message]
        await watch_until(fake, lambda: bool(fake.get(Pod, "second", "default").status.conditions))
        (condition,) = fake.get(Pod, "second", "default").status.conditions
        assert (condition.type, condition.status) == ("PodScheduled", "False")
        assert (condition.reason, condition.message) == ("Unschedulable", message)
        assert (
            condition.observed_generation == fake.get(Pod, "second", "default").metadata.generation
        )
        fake.remove(Pod, "first", "default")
        await watch_until(fake, lambda: node_of(fake, "second") == "node-0")


async def test_pending_pod_is_bound_when_a_node_is_added(fake: FakeObjects) -> None:
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        fake.put(Node, node_tree("node-0"))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-0")


async def test_foreign_gated_and_terminating_pods_are_ignored(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    fake.put(Pod, pod_tree("foreign", schedulerName="other"))
    fake.put(Pod, pod_tree("gated", schedulingGates=[{"name": "wait"}]))
    terminating = pod_tree("leaving")
    terminating["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["x/y"]}
    fake.put(Pod, terminating)
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-0")
        assert [node_of(fake, name) for name in ("foreign", "gated", "leaving")] == ["", "", ""]
        fake.put(Pod, pod_tree("gated"))
        await watch_until(fake, lambda: node_of(fake, "gated") == "node-0")


async def test_scheduler_name_selects_the_profile(fake: FakeObjects) -> None:
    for name, used in (("node-0", "1"), ("node-1", "3")):
        fake.put(Node, node_tree(name))
        fake.put(Pod, pod_tree(f"on-{name}", requests={"cpu": used}, node=name))
    fit = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    only = {"enabled": [{"name": "NodeResourcesFit"}], "disabled": [{"name": "*"}]}
    packing = {"schedulerName": "packing", "pluginConfig": [fit], "plugins": {"score": only}}
    async with scheduling(fake, {"schedulerName": "even"}, packing):
        fake.put(Pod, pod_tree("web-0", requests={"cpu": "1"}, schedulerName="even"))
        fake.put(Pod, pod_tree("web-1", requests={"cpu": "1"}, schedulerName="packing"))
        await watch_until(fake, lambda: len(messages(fake, "Scheduled")) == 2)
    assert [node_of(fake, name) for name in ("web-0", "web-1")] == ["node-0", "node-1"]
    components = {each.involved_object.name: each.source.component for each in fake.list(Event)}
    assert components == {"web-0": "even", "web-1": "packing"}


@pytest.mark.core
async def test_plugin_error_is_reported_on_its_pod_and_blocks_no_other(
    fake: FakeObjects,
) -> None:
    class Picky:
        def filter(self, pod: PodInfo, node: NodeInfo) -> None:
            if pod.pod.metadata.labels["team"] not in node.labels:
                raise LookupError("no such team")

    fake.put(Node, node_tree("node-0", labels={"one": ""}))
    profile = {"plugins": {"filter": {"enabled": [{"name": "Picky"}]}}}
    async with scheduling(fake, profile, Picky=Picky()):
        fake.put(Pod, pod_tree("bad", labels={"team": "two"}))
        fake.put(Pod, pod_tree("good", labels={"team": "one"}))
        await watch_until(fake, lambda: node_of(fake, "good") == "node-0")
        await watch_until(fake, lambda: bool(fake.get(Pod, "bad", "default").status.conditions))
        (condition,) = fake.get(Pod, "bad", "default").status.conditions
        message = 'running "Picky" filter plugin: LookupError: no such team'
        assert (condition.reason, condition.message) == ("SchedulerError", message)
        fake.put(Node, node_tree("node-0", labels={"one": "", "two": ""}))
        await watch_until(fake, lambda: node_of(fake, "bad") == "node-0")


async def test_service_change_wakes_pods_with_default_spread_constraints(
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
        await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        fake.put(Service, {**service, "spec": {"selector": {"app": "other"}}})
        await watch_until(fake, lambda: node_of(fake, "web-1") == "node-0")


async def test_binding_is_retried_after_unavailable_and_timeout_errors(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    fake.fail("Create", errors.Unavailable("restarting"), errors.Timeout("too slow"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-0")


@pytest.mark.core
async def test_rejected_binding_forgets_the_assumed_pod_and_retries(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.fail("Create", errors.Forbidden("not now"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("web", requests={"cpu": "1"}))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-0")
        await watch_until(fake, lambda: bool(messages(fake, "Scheduled")))
    assert messages(fake, "FailedScheduling") == ['running Bind plugin "DefaultBinder": not now']


async def test_assumed_pods_prevent_overcommitting_a_node(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0", cpu="3"))
    async with scheduling(fake):
        for i in range(8):
            fake.put(Pod, pod_tree(f"web-{i}", requests={"cpu": "1"}))
        await watch_until(fake, lambda: len(messages(fake, "FailedScheduling")) > 0)
        await watch_until(fake, lambda: len(messages(fake, "Scheduled")) == 3)
    assert sum(bool(pod.spec.node_name) for pod in fake.list(Pod)) == 3


async def test_restarted_scheduler_continues_after_a_kill_at_any_point(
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
            await watch_until(fake, bound)
    assert Counter(pod.spec.node_name for pod in fake.list(Pod)) == {"node-0": 10, "node-1": 10}


async def test_scheduling_resumes_after_an_api_server_restart(fake: FakeObjects) -> None:
    fake.put(Node, node_tree("node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("first"))
        await watch_until(fake, lambda: node_of(fake, "first") == "node-0")
        await fake.stop()
        fake.put(Pod, pod_tree("second"))
        await fake.start()
        await watch_until(fake, lambda: node_of(fake, "second") == "node-0")


async def test_high_priority_pod_preempts_a_pod_gracefully(
    fake: FakeObjects,
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    fake.put(Pod, pod_tree("old", requests={"cpu": "1"}, node="node-0"))
    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests={"cpu": "1"}, priority=5))
        await watch_until(fake, lambda: bool(messages(fake, "Preempted")))
        uid = fake.get(Pod, "new", "default").metadata.uid
        assert messages(fake, "Preempted") == [f"Preempted by pod {uid} on node node-0"]
        old = fake.get(Pod, "old", "default")
        assert old.metadata.deletion_timestamp is not None
        (condition,) = old.status.conditions
        assert (condition.type, condition.reason) == ("DisruptionTarget", "PreemptionByScheduler")
        assert fake.get(Pod, "new", "default").status.nominated_node_name == "node-0"
        fake.put(Pod, pod_tree("late", requests={"cpu": "1"}))
        await watch_until(fake, lambda: len(messages(fake, "FailedScheduling")) == 2)
        fake.remove(Pod, "old", "default")
        await watch_until(fake, lambda: node_of(fake, "new") == "node-0")
        assert node_of(fake, "late") == ""


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_cleared_nomination_frees_the_reserved_resources(
    fake: FakeObjects, is_deleted: bool
) -> None:
    fake.put(Node, node_tree("node-0", cpu="1"))
    first = pod_tree("first", requests={"cpu": "1"}, priority=5, schedulingGates=[{"name": "x"}])
    first["status"]["nominatedNodeName"] = "node-0"
    fake.put(Pod, first)
    async with scheduling(fake):
        fake.put(Pod, pod_tree("late", requests={"cpu": "1"}))
        await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        if is_deleted:
            fake.remove(Pod, "first", "default")
        else:
            fake.put(Pod, first | {"status": {"phase": "Pending"}})
        await watch_until(fake, lambda: node_of(fake, "late") == "node-0")


async def test_restarted_scheduler_does_not_preempt_again_while_victims_terminate(
    fake: FakeObjects,
) -> None:
    for name in ("node-0", "node-1"):
        fake.put(Node, node_tree(name, cpu="1"))
        fake.put(Pod, pod_tree(f"on-{name}", requests={"cpu": "1"}, node=name))

    def terminating() -> list[str]:
        pods = [pod.metadata for pod in fake.list(Pod)]
        return [meta.name for meta in pods if meta.deletion_timestamp is not None]

    async with scheduling(fake):
        fake.put(Pod, pod_tree("new", requests={"cpu": "1"}, priority=5))
        await watch_until(fake, lambda: bool(messages(fake, "Preempted")))
    (victim,) = terminating()
    nominated = victim.removeprefix("on-")
    async with scheduling(fake):
        message = "not eligible due to a terminating pod on the nominated node."
        await watch_until(
            fake, lambda: message in str(fake.get(Pod, "new", "default").status.conditions)
        )
        assert terminating() == [victim]
        fake.remove(Pod, victim, "default")
        await watch_until(fake, lambda: node_of(fake, "new") == nominated)
    assert terminating() == []


@pytest.mark.core
async def test_binding_conditions_delay_binding_and_a_failure_reallocates(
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

    def report_condition(condition: str) -> None:
        status = {"type": condition, "status": "True", "reason": "Checked", "message": "it is so"}
        device = {"driver": "d", "pool": "p", "device": "a", "conditions": [status]}
        tree = msgspec.to_builtins(claim())
        tree["status"]["devices"] = [device]
        fake.put(ResourceClaim, tree)

    async with scheduling(fake):
        entry = {"name": "gpu", "resourceClaimName": "c"}
        fake.put(Pod, pod_tree("web", resourceClaims=[entry]))
        await watch_until(fake, lambda: bool(claim().status.reserved_for))
        report_condition("Broken")
        await watch_until(fake, lambda: bool(messages(fake, "FailedScheduling")))
        message = 'device binding failed: claim=c, reason=Checked, message="it is so"'
        assert messages(fake, "FailedScheduling") == [
            f'running PreBind plugin "DynamicResources": {message}'
        ]
        await watch_until(fake, lambda: bool(claim().status.reserved_for))
        assert node_of(fake, "web") == ""
        report_condition("Attached")
        await watch_until(fake, lambda: node_of(fake, "web") == "node-0")
