"""One pod's worker on the fake runtime, without the rest of a node agent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.api.core_v1 import Node, PodStatus
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import NotFound
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.pods.worker import PodWorker
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime

from . import one_node
from .objects import FakeObjects
from .pod_bench import PodBench
from .waiting import eventually


class OneWorker(PodBench):
    """A test may replace `actions` before `start`. Each step returns the pod's settled status."""

    worker: PodWorker

    def __init__(self, api: FakeObjects, config: Config, client: ObjectsClient) -> None:
        super().__init__(api, config)
        clock = SystemClock()
        self.client = client
        self.runtime = FakeRuntime(config, clock)
        self.actions = one_node.actions(config, self.runtime, api.target)
        self.tasks = [asyncio.create_task(self.actions.recorder.run())]

    async def start(self, name: str) -> PodStatus:
        """Start the worker of a pod that `run` has created."""
        self.worker = PodWorker(self.pod(name), self.actions, self.client, SystemClock())
        await self.runtime.start(lambda _uid: self.worker.request_sync())
        self.tasks.append(asyncio.create_task(self.worker.run()))
        self.tasks.append(asyncio.create_task(self._forward_changes(name)))
        return await self.settled()

    async def _forward_changes(self, name: str) -> None:
        """Stand in for the pod informer."""
        changed = asyncio.Event()
        self.api.watchers.add(changed)
        with suppress(NotFound):
            while True:
                changed.clear()
                self.worker.update(self.pod(name))
                await changed.wait()

    async def settled(self) -> PodStatus:
        """Wait until the worker is done, or only waits for a retry."""
        await eventually(lambda: self.worker.is_blocked)
        return self.pod(self.worker.pod.metadata.name).status

    async def updated(self) -> PodStatus:
        """Wait until the worker has acted on a change of the pod."""
        self.worker.update(self.pod(self.worker.pod.metadata.name))
        return await self.settled()

    async def retried(self) -> PodStatus:
        """Skip the back-off of failed steps."""
        self.worker.retry_now()
        return await self.settled()

    async def exit(self, container_name: str, code: int) -> PodStatus:
        """Make a container exit."""
        self.runtime.exit(self.worker.pod.metadata.uid, container_name, code)
        return await self.settled()

    async def messages(self, reason: str) -> list[str]:
        """Return the messages of the pod's events that have this reason."""
        await self.actions.recorder.flushed()
        events = self.events(self.worker.pod.metadata.name)
        return [message for found, message in events if found == reason]


@asynccontextmanager
async def one_worker(directory: Path, **flags: Any) -> AsyncIterator[OneWorker]:
    """Run an in-memory API server for a worker, which ends with the context."""
    config = replace(one_node.config(directory, "127.99", "fake"), **flags)
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        api.put(Node, {"metadata": {"name": config.node_name}})
        node = OneWorker(api, config, ObjectsClient(channel, field_manager="test"))
        try:
            yield node
        finally:
            for task in node.tasks:
                task.cancel()
            await asyncio.wait(node.tasks)
            for task in node.tasks:
                if not task.cancelled():
                    task.result()
