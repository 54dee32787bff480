"""Performs a preemption: marks the victims with the reason, and deletes them."""

from collections.abc import Iterable

from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.component.logs import get_logger
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.transport.tasks import TaskGroup

from .core.framework import PodInfo
from .core.preemption import REASON, Preemption

log = get_logger("scheduler")


class Evictor:
    """Evicts preemption victims. Retries are safe: deletes have a uid precondition."""

    def __init__(self, client: ObjectsClient, recorder: EventRecorder, clock: Clock) -> None:
        self._client = client
        self._recorder = recorder
        self._clock = clock

    async def evict(self, preemptor: Pod, preemption: Preemption) -> list[PodInfo]:
        """Delete the victims gracefully; return those whose deletion failed."""
        async with TaskGroup() as tasks:
            evictions = [
                (each, tasks.create_task(self._evict(preemptor, each.pod, preemption.node)))
                for each in preemption.victims
            ]
        return [each for each, task in evictions if not task.result()]

    async def clear_nominations(self, pods: Iterable[PodInfo]) -> None:
        """Clear nominatedNodeName on pods that a higher-priority pod displaced."""
        for each in pods:
            await self._patch(each.pod, {"nominatedNodeName": None})

    async def _evict(self, preemptor: Pod, victim: Pod, node: str) -> bool:
        meta = victim.metadata
        scheduler = preemptor.spec.scheduler_name or "default-scheduler"
        condition = {
            "type": "DisruptionTarget",
            "status": "True",
            "reason": REASON,
            "message": f"{scheduler}: preempting to accommodate a higher priority pod",
            "lastTransitionTime": timestamps.format(self._clock.now()),
        }
        if not await self._patch(victim, {"conditions": [condition]}):
            return False
        try:
            await self._client.delete(Pod, meta.name, meta.namespace, uid=meta.uid)
        except (errors.NotFound, errors.Conflict):
            return True  # already deleted
        except errors.ApiError as error:
            log.warning("victim not deleted", pod=meta.name, message=error.message)
            return False
        log.info("pod preempted", pod=f"{meta.namespace}/{meta.name}", node=node)
        message = f"Preempted by pod {preemptor.metadata.uid} on node {node}"
        self._recorder.event(victim, "Normal", "Preempted", message)
        return True

    async def _patch(self, pod: Pod, status: Json) -> bool:
        """Patch a pod's status; return True on success, or if the pod no longer exists."""
        meta = pod.metadata
        try:
            await self._client.patch(
                Pod,
                meta.name,
                {"metadata": {"uid": meta.uid}, "status": status},
                meta.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except (errors.NotFound, errors.Conflict):
            log.debug("pod changed before its status was set", pod=meta.name)
        except errors.ApiError as error:
            log.warning("status not set", pod=meta.name, message=error.message)
            return False
        return True
