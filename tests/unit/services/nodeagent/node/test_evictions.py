"""What the eviction manager frees before it evicts a pod."""

import asyncio
from dataclasses import replace

from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.core.pods.observed import Observed
from pybernetes.services.nodeagent.core.pods.plan import PodFailure
from pybernetes.services.nodeagent.node.evictions import Evictions
from pybernetes.services.nodeagent.node.image_gc import ImageGarbageCollector
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.node.statistics import Statistics
from pybernetes.services.nodeagent.pods.worker import PodWorker
from tests.support import one_node
from tests.support.objects import FakeObjects
from tests.support.pod_bench import PodBench
from tests.support.waiting import eventually


async def test_disk_pressure_removes_the_containers_of_an_evicted_pod_but_not_its_status(tmp_path):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    config.data_dir.mkdir(exist_ok=True)
    runtime = await create_runtime(config, clock)
    settings = Settings(eviction_hard={"nodefs.available": "1Ei"})
    actions = one_node.actions(replace(config, runtime="process"), runtime)
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        node = PodBench(api, config)
        client = ObjectsClient(channel, field_manager="test")
        node.run("web", restartPolicy="Always")
        worker = PodWorker(node.pod("web"), actions, client, clock)
        await runtime.start(lambda _uid: worker.request_sync())
        statistics = Statistics(config, runtime, actions.groups, tuple, clock)
        images = ImageGarbageCollector(config, settings, runtime, clock)
        evictions = Evictions(
            actions.config, settings, statistics, images, lambda: [worker], actions.recorder, clock
        )
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(worker.run())]
            await eventually(lambda: not worker.left())
            worker.fail(PodFailure("Evicted", "no room"))
            await eventually(lambda: worker.terminated.is_set() and not worker.left())
            before = node.pod("web").status
            running.append(tasks.create_task(evictions.run()))
            await eventually(lambda: runtime.inspect(worker.pod.metadata.uid), Observed())
            await eventually(lambda: not worker.left())
            for each in running:
                each.cancel()
        assert node.pod("web").status == before
        assert before.container_statuses[0].state.terminated
