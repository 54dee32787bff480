"""Watches the pods of all simulated nodes, and reports their status.

Little state is kept per pod, since there may be hundreds of thousands. A pod with a scheduled
transition is fetched again when that is due.
"""

import asyncio
import random
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import ClassVar, Final

from msgspec import Struct

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.component.logs import get_logger
from pybernetes.component.workqueue import WorkQueue
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Resource

from ..core.pods.status import status_patch
from ..core.simulated.behaviour import Rule, behaviour_of
from ..core.simulated.lifecycle import PodIps, PodState, advance, is_steady, is_terminal
from ..core.simulated.usage import NO_USAGE, PodUsage, usage_of
from .delaying_queue import DelayingQueue
from .feed import Feed
from .nodes import Nodes
from .workers import work

WORKERS: Final = 64
"""The number of concurrent writes."""
NEWS_MAX: Final = 2_000

log = get_logger("pods")


class _Meta(Struct, frozen=True, rename="camel", gc=False):
    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    deletion_timestamp: datetime | None = None
    labels: dict[str, str] = {}


class _Written(Struct, frozen=True, gc=False):
    """The part of a patch response that is decoded."""

    resource: ClassVar[Resource] = Pod.resource
    metadata: _Meta = _Meta()


class TrackedPod:
    """The state kept for each pod."""

    __slots__ = ("changes_at", "name", "namespace", "node", "offset", "revision", "taken")

    def __init__(self, pod: Pod, offset: int | None) -> None:
        self.namespace = sys.intern(pod.metadata.namespace)
        self.name = pod.metadata.name
        self.node = sys.intern(pod.spec.node_name)
        self.offset = offset
        """The offset of the pod's IP in its node's block; None if it has no address there."""
        self.revision = 0
        """The resourceVersion of the last write; older events are ignored."""
        self.taken = NO_USAGE
        self.changes_at: datetime | None = None
        """The time of the next scheduled transition."""


class Pods:
    """Reconciles all simulated pods through one work queue, keyed by UID."""

    name = "pods"

    def __init__(
        self,
        client: ObjectsClient,
        nodes: Nodes,
        rules: Sequence[Rule],
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self._client = client
        self._nodes = nodes
        self.rules = rules
        self._clock = clock
        self._held: dict[str, TrackedPod] = {}
        self.sharers: Counter[int | None] = Counter()
        """How many pods share the load of each rule, by its index."""
        self._news: dict[str, Pod] = {}
        """The latest version of each pod that is waiting in the queue."""
        self._queue: WorkQueue[str] = WorkQueue(rng=rng, moved=self._moved)
        self._has_room = asyncio.Event()
        self._delayed = DelayingQueue(self._due)
        self._feed = Feed(client, self, rng)
        self._reached: WorkQueue[str] = WorkQueue(rng=rng, moved=client.progress.moved)
        """Nodes whose pods must be relisted."""
        self._missed: set[str] = set()
        """Nodes whose pods were skipped because the node was unknown or unreachable."""
        client.progress.add(self)

    @property
    def held(self) -> Mapping[str, TrackedPod]:
        """The tracked pods, by UID."""
        return self._held

    def left(self) -> Iterator[str]:
        """Yield the pods and nodes that still have pending work."""
        yield from self._queue.left()
        yield from self._reached.left()

    async def run(self) -> None:
        """Watch and reconcile pods until cancelled."""
        self._nodes.on_reached = self._node_reached
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._feed.run(), name="pods")
            tasks.create_task(self._delayed.run(), name="delayed")
            tasks.create_task(work(self._reached, self._feed.visit), name="nodes-reached")
            for _ in range(WORKERS):
                tasks.create_task(work(self._queue, self._sync), name="pod")

    async def follow(self, rules: Sequence[Rule]) -> None:
        """Apply new rules to all pods. Raises ApiError."""
        self.rules = rules
        for held in self._held.values():
            held.revision = 0
        await self._feed.tell_all()

    # --- feed handler ---

    def see(self, pod: Pod) -> None:
        uid, block = pod.metadata.uid, self._nodes.block(pod.spec.node_name)
        if block is None:
            self._missed.add(pod.spec.node_name)
            return
        held = self._held.get(uid)
        if held is None:
            address = "" if is_terminal(pod.status) else pod.status.pod_ip
            offset = block.keep(address) if address else None
            held = self._held[uid] = TrackedPod(pod, offset)
        revision = int(pod.metadata.resource_version)
        if revision <= held.revision:
            return
        behaviour = behaviour_of(pod, self.rules)
        if uid not in self._news and is_steady(pod, behaviour):
            held.revision = revision
            self._take(held, usage_of(pod.status, behaviour))
        else:
            self._news[uid] = pod
            self._queue.add(uid)

    def forget(self, uid: str) -> None:
        self._news.pop(uid, None)
        if held := self._held.pop(uid, None):
            self._take(held, NO_USAGE)
            self._free_address(held)

    def uids(self) -> Collection[str]:
        return self._held.keys()

    def _node_reached(self, name: str) -> None:
        if name in self._missed:
            self._missed.discard(name)
            self._reached.add(name)

    async def caught_up(self) -> None:
        """Wait until few enough pods are pending, since each holds a full object."""
        while len(self._news) > NEWS_MAX:
            self._has_room.clear()
            await self._has_room.wait()

    def _moved(self) -> None:
        self._has_room.set()
        self._client.progress.moved()

    # --- status updates ---

    async def _sync(self, uid: str) -> None:
        """Bring a pod's status up to date, or remove the pod."""
        pod, held = self._news.pop(uid, None), self._held.get(uid)
        if held is None or (pod and int(pod.metadata.resource_version) <= held.revision):
            return
        if not self._nodes.is_reachable(held.node):
            held.revision = 0
            self._missed.add(held.node)
            return
        if pod is None:  # a scheduled transition is due
            with suppress(NotFound):
                pod = await self._client.get(Pod, held.name, held.namespace)
        if pod is None or pod.metadata.uid != uid:
            self.forget(uid)
            return
        now, behaviour = self._clock.now(), behaviour_of(pod, self.rules)
        life = advance(pod, behaviour, self._place(pod, held), now)
        self._take(held, usage_of(life.status, behaviour))
        if not life.is_removed or pod.metadata.finalizers:  # otherwise the pod is deleted at once
            await self._tell(pod, held, life)
        if is_terminal(life.status):
            self._free_address(held)
        if life.is_removed:
            with suppress(NotFound):
                await self._client.delete(Pod, held.name, held.namespace, uid=uid, grace_period_s=0)
        elif life.changes_at not in (None, held.changes_at):
            self._delayed.add(uid, (life.changes_at - now).total_seconds())
        held.changes_at = life.changes_at

    def _due(self, uid: str) -> None:
        """Queue a pod whose transition is due."""
        if held := self._held.get(uid):
            held.changes_at = None
            self._queue.add(uid)

    def _take(self, held: TrackedPod, found: PodUsage) -> None:
        """Record a pod's current usage."""
        self.sharers[held.taken.load] -= 1
        self.sharers[found.load] += 1
        held.taken = found

    def _place(self, pod: Pod, held: TrackedPod) -> PodIps:
        """Return a pod's IPs, allocating one if needed. Raises LookupError if none is left."""
        block = self._nodes.block(held.node)
        if block is None:
            raise LookupError(f"there is no node {held.node}")
        if pod.spec.host_network:
            return PodIps(block.node_ip, block.node_ip)
        if held.offset is None and not pod.status.pod_ip:
            held.offset = block.take()
        ip = pod.status.pod_ip if held.offset is None else block.address(held.offset)
        return PodIps(ip, block.node_ip)

    def _free_address(self, held: TrackedPod) -> None:
        block, offset = self._nodes.block(held.node), held.offset
        held.offset = None
        if block and offset is not None:
            block.release(offset)

    async def _tell(self, pod: Pod, held: TrackedPod, life: PodState) -> None:
        patch = status_patch(pod, life.status)
        if patch is None:
            return
        try:
            written = await self._client.patch(
                _Written,
                held.name,
                patch,
                held.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except NotFound:
            self.forget(pod.metadata.uid)
        else:
            held.revision = max(held.revision, int(written.metadata.resource_version))
