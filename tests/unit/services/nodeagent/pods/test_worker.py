"""The pod worker, on the fake runtime."""

import asyncio

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc_channel import dial
from pybernetes.services.nodeagent.pods.worker import PodWorker
from pybernetes.services.nodeagent.runtime.choose import choose
from tests.support import one_node
from tests.support.builders import pod_tree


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
