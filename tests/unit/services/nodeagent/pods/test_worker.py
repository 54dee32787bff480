"""The pod worker, on the fake runtime."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import Unavailable
from pybernetes.services.nodeagent.cgroups.hierarchy import V2, Mount
from pybernetes.services.nodeagent.cgroups.pods import PodGroups
from pybernetes.services.nodeagent.core.pods.observed import Observed, Sandbox
from pybernetes.services.nodeagent.core.pods.resize import DEFERRED, Shortage
from pybernetes.services.nodeagent.core.resources.groups import pod_path
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods import worker as worker_module
from pybernetes.services.nodeagent.pods.worker import PodWorker
from tests.support import one_node
from tests.support.builders import pod_tree
from tests.support.objects import FakeObjects
from tests.support.pod_bench import PodBench, container
from tests.support.waiting import eventually


@pytest.mark.parametrize("turns", range(5))
async def test_a_pod_can_be_force_deleted_while_its_deletion_cancels_a_sync(tmp_path, turns):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    await runtime.start(lambda _uid: None)
    tree = pod_tree(uid="u")
    tree["metadata"]["resourceVersion"] = "1"
    async with dial(one_node.UNUSED_APISERVER, None) as channel, asyncio.TaskGroup() as tasks:
        client = ObjectsClient(channel, field_manager="test")
        worker = PodWorker(
            msgspec.convert(tree, Pod), one_node.actions(config, runtime), client, clock
        )
        tasks.create_task(worker.run())
        await asyncio.sleep(0)
        worker.end()
        for _ in range(turns):
            await asyncio.sleep(0)
        worker.mark_removed()
    assert worker.terminated.is_set()
    assert (await runtime.inspect("u")).sandbox is None


async def test_an_exceeded_deadline_outlasts_the_sandbox_that_it_was_counted_from(tmp_path):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        node.run("late", activeDeadlineSeconds=600)
        sandbox = Sandbox(ip="127.99.0.2", created_at=clock.now() - timedelta(hours=1))
        worker = PodWorker(node.pod("late"), one_node.actions(config, runtime), client, clock)
        await runtime.start(lambda _uid: worker.request_sync())
        runtime.restore(node.pod("late").metadata, Observed(sandbox, {}))
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(worker.run())
            await eventually(lambda: not worker.left())
            running.cancel()
        status = node.pod("late").status
    assert (status.phase, status.reason) == ("Failed", "DeadlineExceeded")


async def test_a_deferred_resize_restarts_its_container_once(tmp_path):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    old, new = ({"requests": {"memory": each}} for each in ("32Mi", "48Mi"))
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        main = container("main", "", resources=old, resizePolicy=policy)
        node.run("web", containers=[main], restartPolicy="Always")
        worker = PodWorker(node.pod("web"), one_node.actions(config, runtime), client, clock)
        await runtime.start(lambda _uid: worker.request_sync())

        async def settled():
            await eventually(lambda: not worker.left())
            return node.pod("web").status

        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(worker.run())
            await settled()
            worker.shortage = lambda _pod: Shortage(DEFERRED, "no memory")
            node.change("web", {"spec": {"containers": [{"name": "main", "resources": new}]}})
            worker.update(node.pod("web"))
            assert "Deferred" in [each.reason for each in (await settled()).conditions]
            worker.shortage = lambda _pod: None
            worker.request_sync()
            [status] = (await settled()).container_statuses
            running.cancel()
    assert (status.restart_count, status.resources.requests) == (1, new["requests"])


async def test_a_pod_level_memory_limit_below_usage_is_an_error_until_usage_falls(tmp_path):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    groups = PodGroups(V2(Mount(tmp_path / "cgroup", "/")))
    actions = replace(one_node.actions(config, runtime), groups=groups)
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        node.run("web", resources={"limits": {"memory": "64Mi"}})
        group = tmp_path / "cgroup" / pod_path(node.pod("web"))
        group.mkdir(parents=True)
        (group / "cgroup.controllers").write_text("memory")
        (group / "memory.max").touch()
        worker = PodWorker(node.pod("web"), actions, client, clock)
        await runtime.start(lambda _uid: worker.request_sync())

        async def settled(limit, used_mib):
            (group / "memory.current").write_text(str(used_mib << 20))
            node.change("web", {"spec": {"resources": {"limits": {"memory": limit}}}})
            worker.update(node.pod("web"))
            worker.request_sync()
            await eventually(lambda: not worker.left())
            status = node.pod("web").status
            reasons = [x.reason for x in status.conditions if x.type == "PodResizeInProgress"]
            written_mib = int((group / "memory.max").read_text()) >> 20
            return written_mib, status.resources.limits["memory"], reasons

        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(worker.run())
            assert await settled("64Mi", 64) == (64, "64Mi", [])
            assert await settled("32Mi", 48) == (64, "64Mi", ["Error"])
            assert await settled("32Mi", 16) == (32, "32Mi", [])
            running.cancel()


def stall(monkeypatch, owner, method_name):
    """Make a method hang until the returned event is set."""
    method = getattr(owner, method_name)
    released = asyncio.Event()

    async def stalled(*arguments):
        await released.wait()
        return await method(*arguments)

    monkeypatch.setattr(owner, method_name, stalled)
    return released


@pytest.mark.parametrize(
    ("source", "pulling_method"),
    [({"emptyDir": {}}, "start_container"), ({"image": {"reference": "data"}}, "image_layers")],
)
async def test_the_pod_ip_is_hidden_during_a_mount_and_shown_during_a_pull(
    tmp_path, monkeypatch, source, pulling_method
):
    monkeypatch.setattr(worker_module, "INTERIM_REPORT_S", 0)
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    actions = one_node.actions(config, runtime)
    may_mount = stall(monkeypatch, actions.volumes, "set_up")
    stall(monkeypatch, runtime, pulling_method)
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        main = container("main", "", volumeMounts=[{"name": "v", "mountPath": "/mnt"}])
        node.run("web", containers=[main], volumes=[{"name": "v", **source}])
        worker = PodWorker(node.pod("web"), actions, client, clock)
        actions.volumes.on_change = lambda _uid: worker.retry_now()
        await runtime.start(lambda _uid: worker.request_sync())
        await actions.create_sandbox(node.pod("web"))
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(worker.run())
            await node.watch_until(lambda: bool(node.pod("web").status.container_statuses))
            assert node.pod("web").status.pod_ip == ""
            may_mount.set()
            await node.watch_until(lambda: bool(node.pod("web").status.pod_ip))
            running.cancel()
        assert node.pod("web").status.phase == "Pending"


@pytest.mark.parametrize("can_write_status", [True, False])
async def test_a_rebooted_pod_is_marked_unready_and_starts_even_if_that_fails(
    tmp_path, can_write_status
):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        node.run("web", restartPolicy="Always")

        async def boot():
            """Run a new worker on an empty runtime; return the pod as `up` would leave it."""
            runtime = await create_runtime(config, clock)
            worker = PodWorker(node.pod("web"), one_node.actions(config, runtime), client, clock)
            await runtime.start(lambda _uid: worker.request_sync())
            async with asyncio.TaskGroup() as tasks:
                running = tasks.create_task(worker.run())
                await worker.readiness_checked.wait()
                checked = node.pod("web")
                await eventually(lambda: not worker.left())
                running.cancel()
            return checked

        await boot()
        if not can_write_status:
            api.fail("Patch", Unavailable("the store has no quorum"))
        [checked] = (await boot()).status.container_statuses
        [restarted] = node.pod("web").status.container_statuses
    assert checked.ready is not can_write_status
    assert (restarted.ready, restarted.restart_count) == (True, 1)
