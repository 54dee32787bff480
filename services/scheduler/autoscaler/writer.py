"""The node autoscaler's writes to pods and nodes: events, taints, evictions and statuses.

A refusal is the reason why a pending pod gets no new node.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from itertools import islice
from typing import Final

import msgspec

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.contracts.node_autoscaling import (
    NOT_TRIGGERED,
    SCALE_DOWN_FAILED,
    SCALE_DOWN_STATUS,
)
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Conflict, NotFound, TooManyRequests

from ..core.autoscaling.drain import DRAIN_TAINT, with_drain_taint, without_drain_taint
from ..core.autoscaling.scale_down import ScaleDown
from ..core.autoscaling.scale_up import ScaleUp

WORKERS: Final = 32
"""The number of concurrent writes."""
EVENTS_MAX: Final = 100
"""The most events of one reason in one step."""
REPEAT_AFTER: Final = timedelta(minutes=5)
"""The interval at which a lasting refusal is recorded again, because events expire."""

log = get_logger("autoscaler")


async def write_all(writes: Iterable[Callable[[], Awaitable[None]]]) -> bool:
    """Perform writes concurrently, and return whether all succeeded.

    Nothing is retried here: the autoscaler's next step decides again which writes are needed.
    """
    todo = list(writes)
    failures = list[str]()
    remaining = iter(todo)  # all workers share this iterator

    async def work() -> None:
        for write in remaining:
            try:
                with suppress(NotFound, Conflict):  # the cache is behind
                    await write()
            except (ApiError, OSError) as error:
                failures.append(str(error))

    async with asyncio.TaskGroup() as tasks:
        for _ in range(min(WORKERS, len(todo))):
            tasks.create_task(work(), name="write")
    if failures:
        log.warning("writes failed, will retry", count=len(failures), why=failures[0])
    return not failures


class Writer:
    """Carries out and reports the decisions, with Cluster Autoscaler's event reasons."""

    def __init__(self, client: ObjectsClient, recorder: EventRecorder) -> None:
        self._client = client
        self._recorder = recorder
        self._reported_at: dict[tuple[str, str], datetime] = {}
        """When each refusal was recorded, by pod uid and reason."""

    def report(self, up: ScaleUp, groups: Sequence[NodeGroup], now: datetime) -> None:
        """Tell pending pods, with events, whether they get a node."""
        self._report_scale_ups(up, groups)
        self._report_refusals(up, now)

    def _report_scale_ups(self, up: ScaleUp, groups: Sequence[NodeGroup]) -> None:
        messages = {}
        for group in groups:
            if group.name not in up.added:
                continue
            size = len(group.members)
            new_size = size + len(up.added[group.name])
            change = f"{group.name} {size}->{new_size} (max: {group.maximum})"
            messages[group.name] = f"pod triggered scale-up: [{{{change}}}]"
            log.info("adding nodes", group=change)
        for pod, group_name in up.triggers[:EVENTS_MAX]:
            self._recorder.event(pod, "Normal", "TriggeredScaleUp", messages[group_name])

    def _report_refusals(self, up: ScaleUp, now: datetime) -> None:
        """Record the refusals that are new, or that were last recorded REPEAT_AFTER ago."""
        refused = {(pod.metadata.uid, reason): pod for pod, reason in up.refused}
        self._reported_at = {
            key: reported_at
            for key, reported_at in self._reported_at.items()
            if key in refused and now < reported_at + REPEAT_AFTER
        }
        unreported = (key for key in refused if key not in self._reported_at)
        for key in list(islice(unreported, EVENTS_MAX)):
            self._reported_at[key] = now
            _, reason = key
            message = f"pod didn't trigger scale-up: {reason}"
            self._recorder.event(refused[key], "Warning", NOT_TRIGGERED, message)

    async def drain(self, down: ScaleDown, nodes: Informer[Node], now: datetime) -> list[Pod]:
        """Taint and untaint nodes, evict pods, and publish statuses; return the evicted pods."""
        evicted: list[Pod] = []
        writes = [partial(self._taint, node, now) for node in down.taint]
        writes += (partial(self._untaint, node, down) for node in down.untaint)
        writes += (partial(self._evict, pod, evicted) for pod in down.evict)
        await write_all(writes)
        # A status is an annotation that says why a node stays, or that it is being removed.
        await write_all(
            partial(self._publish_status, name, status)
            for name, status in down.statuses.items()
            if (node := nodes.get("", name))
            and node.metadata.annotations.get(SCALE_DOWN_STATUS) != status
        )
        return evicted

    async def _taint(self, node: Node, now: datetime) -> None:
        """Begin a node's removal: add the autoscaler's NoSchedule taint, with the current time."""
        taint = msgspec.structs.replace(DRAIN_TAINT, value=str(int(now.timestamp())))
        await self._set_taints(with_drain_taint(node, taint), workloads_checksum=None)
        self._recorder.event(node, "Normal", "ScaleDown", "marked the node as toBeDeleted")

    async def _untaint(self, node: Node, down: ScaleDown) -> None:
        """Abandon a node's removal: take the autoscaler's taint off, and note the failure."""
        untainted = without_drain_taint(node)
        await self._set_taints(untainted, workloads_checksum=down.workloads_checksum)
        message = f"the node stays: {down.statuses[node.metadata.name]}"
        self._recorder.event(node, "Warning", "ScaleDownFailed", message)

    async def _set_taints(self, node: Node, workloads_checksum: str | None) -> None:
        """Write a node's taints and its SCALE_DOWN_FAILED annotation.

        The annotation holds a checksum of the cluster's workloads at the time when the node's drain
        was given up. None removes the annotation.
        """
        version = node.metadata.resource_version
        annotations = {SCALE_DOWN_FAILED: workloads_checksum}
        metadata = {"resourceVersion": version, "annotations": annotations}
        patch = {"metadata": metadata, "spec": {"taints": msgspec.to_builtins(node.spec.taints)}}
        await self._client.patch(Node, node.metadata.name, patch)

    async def _evict(self, pod: Pod, evicted: list[Pod]) -> None:
        meta = pod.metadata
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": meta.name, "namespace": meta.namespace},
            "deleteOptions": {"preconditions": {"uid": meta.uid}},
        }
        with suppress(TooManyRequests):  # a PodDisruptionBudget allows no eviction yet
            await self._client.create(
                Pod, eviction, meta.namespace, subresource="eviction", name=meta.name
            )
            evicted.append(pod)
            self._recorder.event(pod, "Normal", "ScaleDown", "deleting pod for node scale down")

    async def _publish_status(self, name: str, status: str) -> None:
        patch = {"metadata": {"annotations": {SCALE_DOWN_STATUS: status}}}
        await self._client.patch(Node, name, patch)
