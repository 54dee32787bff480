"""Creates the configured simulated nodes, and sends their heartbeats.

A node is *unreachable* while an annotation says so, or while `pybernetes node` has stopped or
paused it. It then shortens its Lease once, so that its silence is soon noticed. It writes nothing
else to the API, and serves no logs or metrics.
"""

import asyncio
import math
import random
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from typing import Final

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import AlreadyExists, NotFound
from pybernetes.machinery.releases import DEFAULT, Release

from ..core.node.lease import LEASE_NAMESPACE, lease_patch
from ..core.simulated import nodes
from ..core.simulated.addresses import Block, Blocks
from ..core.simulated.boots import FIRST_BOOT, reported_boot
from ..core.simulated.nodes import NodeAddresses
from ..core.simulated.settings import Group, Settings
from .workers import work

WORKERS: Final = 64
"""Concurrent writes: as many as the scheduler's, so that new nodes keep up with pending pods."""
BEATS_PER_SILENCE: Final = 3
SLOTS_PER_PERIOD: Final = 100
"""Heartbeats are due only at this many instants of their period, so that they share messages."""
UNREACHABLE_LEASE_S: Final = 1
"""The Lease duration of an unreachable node, so that the default grace period applies."""

log = get_logger("nodes")


class Nodes:
    """Manages all Nodes that have the simulated label."""

    name = "nodes"

    def __init__(
        self,
        client: ObjectsClient,
        informers: Informers,
        settings: Settings,
        agent: str,
        clock: Clock,
        rng: random.Random,
        release: Release = DEFAULT,
    ) -> None:
        """`agent` is the listen address that all nodes share."""
        self.on_reachable: list[Callable[[str], None]] = []
        """Called with a node's name when it is first managed, or becomes reachable again."""
        self.on_unreachable: list[Callable[[str], None]] = []
        self._client = client
        self._settings = settings
        self._agent_address = agent
        self._release = release
        self._clock = clock
        self._rng = rng
        self._blocks = Blocks()
        self._next_beat_s: dict[str, float] = {}
        """The time of each node's next heartbeat."""
        self._patched_version: dict[str, int] = {}
        """The resourceVersion that our last patch gave each node, to detect a stale cache."""
        self._unreachable: set[str] = set()
        self._short_leases: set[str] = set()
        """The unreachable nodes whose Lease has been shortened."""
        self._down: Set[str] = frozenset()
        self._to_register: set[str] = set()
        """The nodes that are created if missing once they are up, as by a kubelet that starts."""
        self._boots: Mapping[str, str] = {}
        self._queue: WorkQueue[str] = WorkQueue(rng=rng, moved=client.progress.moved)
        self._node_cache = informers.of(Node, label_selector=nodes.LABEL)
        self._node_cache.add_handler(self._on_node_event)
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the nodes that still have pending work."""
        return self._queue.left()

    def block(self, name: str) -> Block | None:
        """Return a node's address block; None if this process does not simulate the node."""
        return self._blocks.get(name)

    async def wait_until_known(self, timeout_s: float) -> bool:
        """Wait until `block` knows the existing nodes, and return whether it does."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._node_cache.synced.wait()
        return self._node_cache.synced.is_set()

    def is_reachable(self, name: str) -> bool:
        """Return whether a node is simulated here and not unreachable."""
        return name in self._blocks and name not in self._unreachable

    def boot(self, name: str) -> str:
        """Return a node's current boot, or the next one while it is stopped."""
        if name in self._boots:
            return self._boots[name]
        node = self._node_cache.get("", name)
        return FIRST_BOOT if node is None else reported_boot(node)

    def set_faults(self, *, stopped: Set[str], paused: Set[str], boots: Mapping[str, str]) -> None:
        """Set the nodes that are stopped or paused, and the boots of those ever stopped."""
        down = stopped | paused
        changed = self._down ^ down
        self._to_register |= stopped
        self._down = down
        self._boots = boots
        for name in changed:
            if node := self._node_cache.get("", name):
                self._track_reachability(node)
            self._queue.add(name)

    async def follow(self, settings: Settings) -> None:
        """Apply new settings. Raises ApiError."""
        self._settings = settings
        await self.register()
        for node in self._node_cache.list():
            self._queue.add(node.metadata.name)

    async def register(self) -> None:
        """Create the configured nodes that are missing. Raises ApiError."""
        await self._node_cache.synced.wait()
        missing = self._missing_nodes()  # all workers take their next node from this one generator
        async with asyncio.TaskGroup() as tasks:
            for _ in range(WORKERS):
                tasks.create_task(self._create_nodes(missing), name="register")

    async def run(self) -> None:
        """Reconcile the nodes until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for _ in range(WORKERS):
                tasks.create_task(work(self._queue, self._sync), name="node")

    def _missing_nodes(self) -> Iterator[tuple[Group, int]]:
        """Yield the configured nodes that do not exist. Those that are down are created later."""
        for group in self._settings.nodes:
            for index in nodes.initial_indexes(group):
                name = nodes.name_of(group, index)
                if name in self._blocks:
                    continue
                if name in self._down:
                    self._to_register.add(name)
                else:
                    yield group, index

    async def _create_nodes(self, missing: Iterator[tuple[Group, int]]) -> None:
        for group, index in missing:
            await self._create_node(group, index)

    async def _create_node(self, group: Group, index: int) -> None:
        name = nodes.name_of(group, index)
        block = self._blocks.get(name) or self._blocks.take(name)
        tree = nodes.new_node(
            group, index, self._addresses(block), self._clock.now(), self._release
        )
        try:
            node = await self._client.create(Node, tree)
        except AlreadyExists:
            return  # the informer will deliver it
        # Renew at once, or the node is soon marked NotReady.
        self._next_beat_s[name] = self._beat_slot_s(periods=self._rng.random())
        await self._renew_lease(node, self._settings.silence_s, is_new=True)

    async def _register_again(self, name: str) -> None:
        """Create a missing node that has come up, unless it is not a configured one."""
        if configured := nodes.find_configured(name, self._settings):
            await self._create_node(*configured)
        else:
            self._to_register.discard(name)
            self._release_addresses(name)

    def _release_addresses(self, name: str) -> None:
        self._blocks.release(name)
        self._unreachable.discard(name)

    def _addresses(self, block: Block) -> NodeAddresses:
        return NodeAddresses(block.cidr, block.node_ip, self._agent_address)

    def _on_node_event(self, old: Node | None, new: Node | None) -> None:
        name = (new or old or Node()).metadata.name
        if new is None:
            if name in self._to_register:  # its pods may outlast the Node, and keep their IPs
                self._queue.add(name)
            else:
                self._release_addresses(name)
            self._next_beat_s.pop(name, None)
            self._patched_version.pop(name, None)
            self._short_leases.discard(name)
            return
        if name not in self._blocks:
            try:
                self._blocks.take(name, new.spec.pod_cidr)
            except LookupError as error:
                log.error("node cannot be simulated", node=name, why=str(error))
                return
        self._track_reachability(new, is_new=old is None)
        self._queue.add(name)

    def _track_reachability(self, node: Node, *, is_new: bool = False) -> None:
        """Record whether a node is unreachable, and announce a change."""
        name = node.metadata.name
        is_unreachable = name in self._down or nodes.is_unreachable(node)
        if is_unreachable == (name in self._unreachable) and not is_new:
            return
        if is_unreachable:
            self._unreachable.add(name)
        else:
            self._unreachable.discard(name)
        for handler in self.on_unreachable if is_unreachable else self.on_reachable:
            handler(name)

    async def _sync(self, name: str) -> None:
        """Bring a node and its Lease up to date."""
        node = self._node_cache.get("", name)
        block = self._blocks.get(name)
        if node is None and name in self._to_register and name not in self._down:
            await self._register_again(name)
        if node is None or block is None:
            return
        if nodes.is_surplus(node, self._settings):  # we created it, but the settings have shrunk
            with suppress(NotFound):
                await self._client.delete(Node, name, uid=node.metadata.uid)
            return
        if name in self._unreachable:
            await self._shorten_lease(node)
            return
        self._short_leases.discard(name)
        await self._beat(node)
        if int(node.metadata.resource_version) < self._patched_version.get(name, 0):
            return  # the cache lacks our last patch, so we would send that patch again
        addresses = self._addresses(block)
        for subresource, patch in nodes.repair_patches(
            node, self._settings, addresses, self._clock.now(), self._release, self.boot(name)
        ):
            if name in self._unreachable:  # it has failed during the last request
                return
            written = await self._client.patch(
                Node, name, patch, patch_type=PatchType.STRATEGIC, subresource=subresource
            )
            self._patched_version[name] = int(written.metadata.resource_version)
        if name not in self._down:
            self._to_register.discard(name)

    async def _shorten_lease(self, node: Node) -> None:
        """Send an unreachable node's last heartbeat, so that its silence is soon noticed."""
        name = node.metadata.name
        self._next_beat_s.pop(name, None)  # the next heartbeat is due as soon as it is reachable
        if name not in self._short_leases and not nodes.is_known_to_be_silent(node):
            await self._renew_lease(node, UNREACHABLE_LEASE_S)
            self._short_leases.add(name)

    async def _beat(self, node: Node) -> None:
        """Renew a node's Lease if it is due, and schedule the next renewal."""
        name = node.metadata.name
        is_first = name not in self._next_beat_s
        if is_first or self._next_beat_s[name] <= self._clock.monotonic_s():
            await self._renew_lease(
                node, self._settings.silence_s, is_new=not node.status.conditions
            )
            periods = self._rng.random() if is_first else 1
            self._next_beat_s[name] = self._beat_slot_s(periods)
        self._queue.recheck_after(name, self._next_beat_s[name] - self._clock.monotonic_s())

    def _beat_slot_s(self, periods: float) -> float:
        """Return the time that is some periods from now, rounded down to a slot.

        A node's second heartbeat comes after a random part of a period, which spreads the load.
        """
        period_s = self._settings.silence_s / BEATS_PER_SILENCE
        slot_s = period_s / SLOTS_PER_PERIOD
        due_s = self._clock.monotonic_s() + periods * period_s
        return math.floor(due_s / slot_s) * slot_s

    async def _renew_lease(self, node: Node, duration_s: int, *, is_new: bool = False) -> None:
        """Renew a node's Lease, creating it if necessary. With `is_new`, try creating it first."""
        name = node.metadata.name
        tree = lease_patch(name, node.metadata.uid, duration_s, self._clock.now())
        if not is_new:
            with suppress(NotFound):
                await self._client.patch_raw(Lease.resource, name, tree, LEASE_NAMESPACE)
                return
        tree["metadata"] |= {"name": name, "namespace": LEASE_NAMESPACE}
        try:
            await self._client.create(Lease, tree, LEASE_NAMESPACE)
        except AlreadyExists:  # of an earlier node with this name, or from before a restart
            await self._client.patch_raw(Lease.resource, name, tree, LEASE_NAMESPACE)
