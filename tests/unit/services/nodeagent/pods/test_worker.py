"""The pod worker, on the fake runtime."""

import asyncio

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc_channel import dial
from pybernetes.services.nodeagent.pods.worker import PodWorker
from pybernetes.services.nodeagent.runtime.choose import choose
from tests.support import one_node
from tests.support.builders import pod_tree
from tests.support.objects import FakeObjects
from tests.support.pod_bench import PodBench, container
from tests.support.waiting import eventually


@pytest.mark.parametrize("turns", range(5))
async def test_a_pod_can_be_force_deleted_while_its_deletion_cancels_a_sync(tmp_path, turns):
    clock, config = SystemClock(), one_node.config(tmp_path, "127.99", "fake")
    runtime = await choose(config, clock)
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


async def test_a_deferred_resize_restarts_its_container_once(tmp_path):
    clock, config = SystemClock(), one_node.config(tmp_path, "127.99", "fake")
    runtime = await choose(config, clock)
    old, new = ({"requests": {"memory": each}} for each in ("32Mi", "48Mi"))
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node, client = PodBench(api, config), ObjectsClient(channel, field_manager="test")
        main = container("main", "", resources=old, resizePolicy=policy)
        node.run("web", containers=[main], restartPolicy="Always")
        worker = PodWorker(node.pod("web"), one_node.actions(config, runtime), client, clock)
        await runtime.start(lambda _uid: worker.poke())

        async def settled():
            await eventually(lambda: not worker.left())
            return node.pod("web").status

        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(worker.run())
            await settled()
            worker.shortage = lambda _pod: "no memory"
            node.change("web", {"spec": {"containers": [{"name": "main", "resources": new}]}})
            worker.update(node.pod("web"))
            assert "Deferred" in [each.reason for each in (await settled()).conditions]
            worker.shortage = lambda _pod: ""
            worker.poke()
            [status] = (await settled()).container_statuses
            running.cancel()
    assert (status.restart_count, status.resources.requests) == (1, new["requests"])
