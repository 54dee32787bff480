"""The node autoscaler's provider of simulated nodes.

It only creates and deletes Node objects. The agent of the simulated nodes does the rest.
"""

from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path

from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.machinery.releases import DEFAULT, Release

from ..core.simulated import nodes
from .settings import changes, read


class SimulatedNodes:
    """Scales the node groups of the configuration file that have a `max`."""

    def __init__(
        self,
        file: Path,
        count: int | None,
        client: ObjectsClient,
        cache: Informer[Node],
        wake: Callable[[], None],
        release: Release = DEFAULT,
    ) -> None:
        """Read the configuration file. Raises ConfigError.

        `count` is the number of nodes given on the command line, if any. `wake` is called whenever
        the file has changed.
        """
        self._file = file
        self._count = count
        self._settings = read(file, count)
        self._client = client
        self._wake = wake
        self._release = release
        self._members: dict[str, set[int]] = {}
        """By group, the numbers of its existing nodes, which are named GROUP-NUMBER."""
        cache.add_handler(self._on_node)

    def groups(self) -> Sequence[NodeGroup]:
        """Return the groups in the file's order."""
        return [
            NodeGroup(
                name=group.name,
                minimum=group.min,
                maximum=group.max,
                # The nodes 1 to `min` are permanent, and count even before their Nodes exist.
                members=frozenset(self._members.get(group.name, ())).union(range(1, group.min + 1)),
                template=partial(nodes.autoscaled_node, group, release=self._release),
                zones=len(group.zones) or 1,
            )
            for group in self._settings.nodes
            if group.max is not None
        ]

    async def add(self, group: str, number: int) -> None:
        """Create a Node. Raises ApiError."""
        if settings := self._settings.group(group):
            await self._client.create(Node, nodes.autoscaled_node(settings, number, self._release))
            self._members.setdefault(group, set()).add(number)

    async def remove(self, group: str, number: int) -> None:
        """Delete a Node. Raises ApiError."""
        await self._client.delete(Node, f"{group}-{number}")

    async def run(self) -> None:
        """Follow the configuration file until cancelled."""
        async with aclosing(changes(self._file, self._count, self._settings)) as updates:
            async for settings in updates:
                self._settings = settings
                self._wake()

    def _on_node(self, old: Node | None, new: Node | None) -> None:
        """Update `_members` when a Node is added, changed or deleted."""
        group, _, number = (new or old or Node()).metadata.name.rpartition("-")
        if not number.isdecimal():
            return
        if new is not None and new.metadata.labels.get(nodes.LABEL) == group:
            self._members.setdefault(group, set()).add(int(number))
        elif group in self._members:
            self._members[group].discard(int(number))
