"""Watches the pods of all simulated nodes, and reports their status.

Pods arrive from the `Feed` at `Pods.on_pod`. A worker then writes the status that the pod should
have by now (`_sync`), and sets a timer for its next transition.

Little state is kept per pod, since there may be hundreds of thousands. A pod with a scheduled
transition is fetched again when that is due.
"""

import asyncio
import heapq
import random
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from datetime import datetime
from sys import intern
from typing import ClassVar, Final

from msgspec import Struct

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component import timers
from pybernetes.component.clock import Clock
from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Resource

from ..core.pods.status import status_patch
from ..core.simulated.behaviour import Rule, behaviour_of
from ..core.simulated.boots import FIRST_BOOT
from ..core.simulated.lifecycle import PodIps, PodState, advance, is_steady, is_terminal
from ..core.simulated.usage import NO_USAGE, PodUsage, usage_of
from .feed import Feed
from .nodes import Nodes
from .workers import work

WORKERS: Final = 64
"""The number of concurrent writes."""
PENDING_MAX: Final = 2_000
"""A list of all pods pauses while more than this many wait in the queue."""
SINGLE_RELISTS_MAX: Final = 20
"""For more nodes, all pods are listed once. The API server scans all pods for each node's list."""

log = get_logger("pods")


class DelayingQueue:
    """Calls `due` with each key when its delay expires, once per `add`."""

    def __init__(self, due: Callable[[str], None]) -> None:
        self._on_due = due
        self._heap: list[tuple[float, str]] = []
        """Pairs of due time and key."""
        self._head_changed = asyncio.Event()

    def add(self, key: str, delay_s: float) -> None:
        """Schedule `key` after `delay_s` seconds."""
        at_s = timers.source().time() + delay_s
        if not self._heap or at_s < self._heap[0][0]:
            self._head_changed.set()
        heapq.heappush(self._heap, (at_s, key))

    async def run(self) -> None:
        """Deliver due keys until cancelled."""
        source = timers.source()
        while True:
            self._head_changed.clear()
            while self._heap and self._heap[0][0] <= source.time():
                _, key = heapq.heappop(self._heap)
                self._on_due(key)
            wait_s = self._heap[0][0] - source.time() if self._heap else None
            try:
                async with timers.timeout(wait_s):
                    await self._head_changed.wait()
            except TimeoutError:
                continue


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

    __slots__ = (
        "boot",
        "changes_at",
        "is_deleted",
        "name",
        "namespace",
        "node",
        "offset",
        "revision",
        "usage",
    )

    def __init__(self, pod: Pod, offset: int | None) -> None:
        self.namespace = intern(pod.metadata.namespace)
        self.name = pod.metadata.name
        self.node = intern(pod.spec.node_name)
        self.offset = offset
        """The offset of the pod's IP in its node's block; None if it has no address there."""
        self.revision = 0
        """The newest resourceVersion that we wrote or found right. Events up to it are ignored."""
        self.boot = FIRST_BOOT
        """The node's boot at the time of `revision`."""
        self.usage = NO_USAGE
        self.changes_at: datetime | None = None
        """The time of the next scheduled transition."""
        self.is_deleted = False
        """Whether our DELETE has succeeded. The pod may still change, and finalizers keep it."""

    def has_seen(self, pod: Pod, boot: str) -> bool:
        """Return whether this version of the pod has been handled during this boot of its node."""
        return int(pod.metadata.resource_version) <= self.revision and boot == self.boot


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
        self._tracked: dict[str, TrackedPod] = {}
        self.pods_per_load: Counter[int | None] = Counter()
        """By a rule's index, how many pods share the CPU load that the rule prescribes.

        The key None stands for the pods without such a load.
        """
        self._queued_pods: dict[str, Pod] = {}
        """The latest version of each pod that is waiting in the queue."""
        self._queue: WorkQueue[str] = WorkQueue(rng=rng, moved=self._on_queue_progress)
        self._has_room = asyncio.Event()
        self._delayed = DelayingQueue(self._on_due)
        self._feed = Feed(client, self, rng)
        self._relist_queue: WorkQueue[str] = WorkQueue(rng=rng, moved=client.progress.moved)
        self._nodes_to_relist: set[str] = set()
        """The nodes in that queue that no list has covered yet."""
        self._skipped_nodes: set[str] = set()
        """Nodes whose pods may be out of date, because the node was unknown or unreachable."""
        nodes.on_unreachable.append(self._skipped_nodes.add)
        nodes.on_reachable.append(self._on_node_reachable)
        client.progress.add(self)

    @property
    def tracked(self) -> Mapping[str, TrackedPod]:
        """The tracked pods, by UID."""
        return self._tracked

    def left(self) -> Iterator[str]:
        """Yield the pods and nodes that still have pending work."""
        yield from self._queue.left()
        yield from self._relist_queue.left()

    async def run(self) -> None:
        """Watch and reconcile pods until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._feed.run(), name="pods")
            tasks.create_task(self._delayed.run(), name="delayed")
            tasks.create_task(work(self._relist_queue, self._relist), name="nodes-reached")
            for _ in range(WORKERS):
                tasks.create_task(work(self._queue, self._sync), name="pod")

    async def follow(self, rules: Sequence[Rule]) -> None:
        """Apply new rules to all pods. Raises ApiError."""
        self.rules = rules
        for tracked in self._tracked.values():
            tracked.revision = 0  # so that an unchanged pod is evaluated again
        await self._feed.list_all()

    # --- called by the Feed ---

    def on_pod(self, pod: Pod) -> None:
        """Track a new or changed pod, and queue it unless its status is already right."""
        uid = pod.metadata.uid
        block = self._nodes.block(pod.spec.node_name)
        if block is None:  # this process does not simulate the node, or not yet
            self._skipped_nodes.add(pod.spec.node_name)
            return
        tracked = self._tracked.get(uid)
        if tracked is None:
            # A pod that is already running, as after a restart of this process, keeps its IP.
            address = "" if is_terminal(pod.status) else pod.status.pod_ip
            offset = block.reserve(address) if address else None
            tracked = TrackedPod(pod, offset)
            self._tracked[uid] = tracked
        boot = self._nodes.boot(tracked.node)
        if tracked.has_seen(pod, boot):
            return
        behaviour = behaviour_of(pod, self.rules)
        if uid not in self._queued_pods and is_steady(pod, behaviour, boot):
            tracked.revision = int(pod.metadata.resource_version)
            tracked.boot = boot
            self._set_usage(tracked, usage_of(pod.status, behaviour))
        else:
            self._queued_pods[uid] = pod
            self._queue.add(uid)

    def forget(self, uid: str) -> None:
        self._queued_pods.pop(uid, None)
        if tracked := self._tracked.pop(uid, None):
            self._set_usage(tracked, NO_USAGE)
            self._free_address(tracked)

    def uids(self) -> Collection[str]:
        return self._tracked.keys()

    def _on_node_reachable(self, name: str) -> None:
        if name in self._skipped_nodes:
            self._skipped_nodes.discard(name)
            self._nodes_to_relist.add(name)
            self._relist_queue.add(name)

    async def _relist(self, name: str) -> None:
        """Relist the pods of a node, or those of all nodes if many wait. Raises ApiError."""
        if name not in self._nodes_to_relist:
            return
        lists_all = len(self._nodes_to_relist) > SINGLE_RELISTS_MAX
        covered = set(self._nodes_to_relist) if lists_all else {name}
        self._nodes_to_relist -= covered  # now, since a node may be added again during the list
        with ExitStack() as on_failure:
            on_failure.callback(self._nodes_to_relist.update, covered)
            if lists_all:
                await self._feed.list_all()
            else:
                await self._feed.relist_node(name)
            on_failure.pop_all()

    async def caught_up(self) -> None:
        """Wait until few enough pods are pending, since each holds a full object."""
        while len(self._queued_pods) > PENDING_MAX:
            self._has_room.clear()
            await self._has_room.wait()

    def _on_queue_progress(self) -> None:
        self._has_room.set()
        self._client.progress.moved()

    # --- status updates ---

    async def _sync(self, uid: str) -> None:
        """Bring a pod's status up to date, or remove the pod."""
        queued_pod = self._queued_pods.pop(uid, None)
        tracked = self._tracked.get(uid)
        if tracked is None:
            return
        if queued_pod and tracked.has_seen(queued_pod, self._nodes.boot(tracked.node)):
            return
        if not self._nodes.is_reachable(tracked.node):
            self._postpone(tracked)
            return
        try:
            # The timer of a scheduled transition queues only the UID, so the pod must be fetched.
            pod = queued_pod or await self._client.get(Pod, tracked.name, tracked.namespace)
        except NotFound:
            self.forget(uid)
            return
        if pod.metadata.uid != uid:  # another pod has taken the name
            self.forget(uid)
            return
        if not self._nodes.is_reachable(tracked.node):  # it has failed during the request
            self._postpone(tracked)
            return
        boot = self._nodes.boot(tracked.node)
        now = self._clock.now()
        behaviour = behaviour_of(pod, self.rules)
        state = advance(pod, behaviour, self._assign_ips(pod, tracked), now, boot)
        self._set_usage(tracked, usage_of(state.status, behaviour))
        should_delete = state.is_removed  # the pod is terminating, and has stopped
        will_remain = not should_delete or pod.metadata.finalizers
        if will_remain:  # only then is its status worth a write
            await self._write_status(pod, tracked, state)
        tracked.boot = boot
        if is_terminal(state.status):
            self._free_address(tracked)
        if should_delete and not self._nodes.is_reachable(tracked.node):
            self._postpone(tracked)
        elif should_delete:
            await self._delete_once(uid, tracked)
        elif state.changes_at not in (None, tracked.changes_at):
            # There is a next transition, and no timer has been set for it yet.
            self._delayed.add(uid, (state.changes_at - now).total_seconds())
        tracked.changes_at = state.changes_at

    async def _delete_once(self, uid: str, tracked: TrackedPod) -> None:
        """Delete a stopped pod, unless that is done.

        A DELETE sets the pod's grace period to 0, and the event of that change queues it again.
        """
        if tracked.is_deleted:
            return
        with suppress(NotFound):
            await self._client.delete(
                Pod, tracked.name, tracked.namespace, uid=uid, grace_period_s=0
            )
        tracked.is_deleted = True

    def _postpone(self, tracked: TrackedPod) -> None:
        """Leave a pod as it is until its node is reachable again."""
        tracked.revision = 0  # so that the pod is evaluated again when its node is relisted
        self._skipped_nodes.add(tracked.node)
        self._set_usage(tracked, NO_USAGE)  # the other pods get its share of a load

    def _on_due(self, uid: str) -> None:
        """Queue a pod whose transition is due."""
        if tracked := self._tracked.get(uid):
            tracked.changes_at = None
            self._queue.add(uid)

    def _set_usage(self, tracked: TrackedPod, pod_usage: PodUsage) -> None:
        """Record a pod's current usage."""
        old_rule_index = tracked.usage.load
        new_rule_index = pod_usage.load
        self.pods_per_load[old_rule_index] -= 1
        self.pods_per_load[new_rule_index] += 1
        tracked.usage = pod_usage

    def _assign_ips(self, pod: Pod, tracked: TrackedPod) -> PodIps:
        """Return a pod's IPs, allocating one if needed. Raises LookupError if none is left."""
        block = self._nodes.block(tracked.node)
        if block is None:
            raise LookupError(f"there is no node {tracked.node}")
        if pod.spec.host_network:
            return PodIps(block.node_ip, block.node_ip)
        if tracked.offset is None and not pod.status.pod_ip:
            tracked.offset = block.take()
        ip = pod.status.pod_ip if tracked.offset is None else block.address(tracked.offset)
        return PodIps(ip, block.node_ip)

    def _free_address(self, tracked: TrackedPod) -> None:
        block = self._nodes.block(tracked.node)
        offset = tracked.offset
        tracked.offset = None
        if block and offset is not None:
            block.release(offset)

    async def _write_status(self, pod: Pod, tracked: TrackedPod, state: PodState) -> None:
        patch = status_patch(pod, state.status)
        if patch is None:
            return
        try:
            written = await self._client.patch(
                _Written,
                tracked.name,
                patch,
                tracked.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except NotFound:
            self.forget(pod.metadata.uid)
        else:
            tracked.revision = max(tracked.revision, int(written.metadata.resource_version))
