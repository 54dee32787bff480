"""Waits for the pods of a real cluster with a watch."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import plan
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.resource import Json

from .local_cluster import LocalCluster

NAMESPACE = "default"
CHANGED_S = 120.0
"""The timeout for a pod to reach an expected state."""


class Pods:
    """A live view of a cluster's pods."""

    def __init__(self, client: ObjectsClient, informer: Informer[Pod]) -> None:
        self.client = client
        self.informer = informer
        self._waiting: set[asyncio.Event] = set()
        informer.add_handler(self._changed)

    def _changed(self, _old: Pod | None, _new: Pod | None) -> None:
        for event in self._waiting:
            event.set()

    async def watch_until(self, name: str, predicate: Callable[[Pod | None], bool]) -> None:
        """Wait until the predicate holds for a pod, which is None if it does not exist."""
        changed = asyncio.Event()
        self._waiting.add(changed)
        try:
            async with asyncio.timeout(CHANGED_S):
                while not predicate(self.informer.get(NAMESPACE, name)):
                    changed.clear()
                    await changed.wait()
        finally:
            self._waiting.discard(changed)

    async def create(self, tree: Json) -> str:
        """Create a pod and return its name once the informer has it."""
        name = (await self.client.create(Pod, tree, NAMESPACE)).metadata.name
        await self.watch_until(name, lambda pod: pod is not None)
        return name

    async def delete(self, name: str) -> None:
        """Delete a pod, and wait until it is gone."""
        await self.client.delete(Pod, name, NAMESPACE, grace_period_s=1)
        await self.watch_until(name, lambda pod: pod is None)


@asynccontextmanager
async def pods_of(cluster: LocalCluster) -> AsyncIterator[Pods]:
    """Watch the pods of a cluster as its administrator."""
    files = cluster.spec.pki
    admin = TlsFiles(files / "ca.crt", files / "admin.crt", files / "admin.key")
    apiserver = next(each for each in plan.processes(cluster.spec) if each.name == "apiserver")
    async with dial(apiserver.health, admin) as channel, asyncio.TaskGroup() as tasks:
        client = ObjectsClient(channel, field_manager="test")
        informers = Informers(client, tasks)
        pods = Pods(client, informers.of(Pod))
        informers.start()
        await informers.wait_synced()
        yield pods
        informers.stop()


def is_ready(pod: Pod | None) -> bool:
    """Return whether a pod exists and is ready."""
    conditions = pod.status.conditions if pod else ()
    return any(each.type == "Ready" and each.status == "True" for each in conditions)
