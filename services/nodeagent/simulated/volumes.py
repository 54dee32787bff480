"""Does the node agent's part for the local PVs of simulated nodes.

A real agent fills a cloned PV's directory, and removes that of a released PV. Simulated nodes have
no directories, so both are reported as done at once.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.workqueue import WorkQueue
from pybernetes.contracts import local_volumes

from ..volumes.local import awaits_cleanup, pending_source_of, remove_finalizer, report_copy
from .nodes import Nodes
from .workers import work


class Volumes:
    """Watches the local PVs of all simulated nodes."""

    name = "volumes"

    def __init__(self, client: ObjectsClient, informers: Informers, nodes: Nodes) -> None:
        self._client = client
        self._nodes = nodes
        self._queue: WorkQueue[str] = WorkQueue(moved=client.progress.moved)
        self._cache = informers.of(PersistentVolume, label_selector=local_volumes.NODE)
        self._cache.add_handler(self._on_volume_event)
        self._waiting: dict[str, set[str]] = {}
        """By node, the PVs that wait until it is reachable."""
        nodes.on_reachable.append(self._on_node_reachable)
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the PVs that are waiting to be copied or deleted."""
        return self._queue.left()

    async def run(self) -> None:
        """Complete copies and delete released PVs until cancelled."""
        await work(self._queue, self._sync)

    def _on_volume_event(self, old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None and (awaits_cleanup(new) or pending_source_of(new)):
            self._queue.add(new.metadata.name)

    def _on_node_reachable(self, node_name: str) -> None:
        for name in self._waiting.pop(node_name, ()):
            self._queue.add(name)

    async def _sync(self, name: str) -> None:
        volume = self._cache.get("", name)
        if volume is None:
            return
        node_name = volume.metadata.labels[local_volumes.NODE]
        address_block = self._nodes.block(node_name)  # only the nodes simulated here have one
        is_on_simulated_node = address_block is not None
        if not is_on_simulated_node:
            return
        if not self._nodes.is_reachable(node_name):
            self._waiting.setdefault(node_name, set()).add(name)
        elif awaits_cleanup(volume):
            await remove_finalizer(self._client, volume)
        elif pending_source_of(volume):
            await report_copy(self._client, volume)
