"""Which of the manifests of static pods a node runs."""

import asyncio
from contextlib import asynccontextmanager

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.core.pods.static import static_pod
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods.manager import PodManager
from tests.support import one_node
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually


def manifest(file, image="app", **meta):
    tree = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", **meta}}
    tree["spec"] = {"containers": [{"name": "main", "image": image}]}
    return static_pod(tree, file, "node")


@asynccontextmanager
async def agent(config, runtime):
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        api.put(Node, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node"}})
        client = ObjectsClient(channel, field_manager="test")
        actions = one_node.actions(config, runtime)
        started = asyncio.Future()

        async def serve():
            async with asyncio.TaskGroup() as tasks:
                informers = Informers(client, tasks)
                manager = PodManager(informers.of(Pod), actions, client, SystemClock(), tasks)
                await runtime.start(manager.on_change)
                informers.start()
                tasks.create_task(manager.run())
                await manager.synced.wait()
                started.set_result(manager)

        async with asyncio.TaskGroup() as outer:
            serving = outer.create_task(serve())
            yield await started
            serving.cancel()


async def test_one_of_two_manifests_of_a_pod_runs_also_after_an_agent_restart(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    first = manifest("web.yaml")
    copy = manifest("copy.yaml")
    for pods in ([first, copy], [copy, first]):
        async with agent(config, runtime) as manager:
            manager.follow_static(pods)
            assert [each.metadata.uid for each in manager.pods()] == [first.metadata.uid]
            await eventually(lambda: [*manager.running()] and not [*manager.left()])


async def test_a_manifest_with_a_fixed_uid_can_be_edited(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    async with agent(config, await create_runtime(config, SystemClock())) as manager:

        def images():
            return [each.spec.containers[0].image for each in manager.running()]

        for image in ("old", "new"):
            manager.follow_static([manifest("web.yaml", image, uid="fixed")])
            await eventually(lambda image=image: images() == [image] and not [*manager.left()])
