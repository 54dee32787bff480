"""Handles an unschedulable pod: preempts other pods, or reports why that cannot help.

The `PreemptionEvaluator` finds the candidates, `Preemptor` chooses one, and `Evictor` makes the API
calls. `Preemptor` also maintains the evaluator's `pdbs` and `evicted`.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import replace
from functools import partial
from itertools import filterfalse
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import Histogram
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json

from .core.framework import PluginError, PodInfo, Profile
from .core.nominations import Nominations
from .core.preemption import (
    DISRUPTION_REASON,
    Declined,
    Preemption,
    PreemptionEvaluator,
    best,
    declined_message,
)
from .core.schedule import Unschedulable
from .extenders import ExtenderError, Extenders
from .report.events import Reporter

VICTIM_BUCKETS = (1, 2, 4, 8, 16, 32, 64)
"""The histogram buckets for victims per preemption."""
log = get_logger("scheduler")


class Evictor:
    """Evicts preemption victims. Retries are safe: deletes have a uid precondition."""

    def __init__(self, client: ObjectsClient, recorder: EventRecorder, clock: Clock) -> None:
        self._client = client
        self._recorder = recorder
        self._clock = clock

    async def evict(self, preemptor: Pod, preemption: Preemption) -> list[PodInfo]:
        """Delete the victims gracefully; return those that were not deleted.

        The last victim is spared if another cannot be deleted, since the preemptor would not fit.
        """
        others = preemption.victims[:-1]
        last = preemption.victims[-1:]
        if undeleted := await self._evict_all(preemptor, others, preemption.node):
            return [*undeleted, *last]
        return await self._evict_all(preemptor, last, preemption.node)

    async def _evict_all(
        self, preemptor: Pod, victims: Iterable[PodInfo], node: str
    ) -> list[PodInfo]:
        """Evict victims concurrently; return those whose deletion failed."""
        async with asyncio.TaskGroup() as tasks:
            evictions = [
                (victim, tasks.create_task(self._evict_one(preemptor, victim.pod, node)))
                for victim in victims
            ]
        return [victim for victim, task in evictions if not task.result()]

    async def clear_nominations(self, pods: Iterable[PodInfo]) -> None:
        """Clear nominatedNodeName on pods that a higher-priority pod displaced.

        Kubernetes: `clearNominatedNodeName`.
        """
        for info in pods:
            await self._patch_status(info.pod, {"nominatedNodeName": None})

    async def _evict_one(self, preemptor: Pod, victim: Pod, node: str) -> bool:
        """Mark a victim with DisruptionTarget and delete it; return whether that succeeded."""
        meta = victim.metadata
        scheduler = preemptor.spec.scheduler_name or "default-scheduler"
        condition = {
            "type": "DisruptionTarget",
            "status": "True",
            "observedGeneration": meta.generation,
            "reason": DISRUPTION_REASON,
            "message": f"{scheduler}: preempting to accommodate a higher priority pod",
            "lastTransitionTime": timestamps.format(self._clock.now()),
        }
        if not await self._patch_status(victim, {"conditions": [condition]}):
            return False
        try:
            await self._client.delete(Pod, meta.name, meta.namespace, uid=meta.uid)
        except errors.NotFound, errors.Conflict:
            return True  # already deleted
        except errors.ApiError as error:
            log.warning("victim not deleted", pod=meta.name, message=error.message)
            return False
        log.info("pod preempted", pod=f"{meta.namespace}/{meta.name}", node=node)
        self.record_event(preemptor, victim, node)
        return True

    def record_event(self, preemptor: Pod, victim: Pod, node: str, suffix: str = "") -> None:
        """Record a victim's Preempted Event."""
        message = f"Preempted by pod {preemptor.metadata.uid} on node {node}{suffix}"
        self._recorder.event(victim, "Normal", "Preempted", message)

    async def _patch_status(self, pod: Pod, status: Json) -> bool:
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
        except errors.NotFound, errors.Conflict:
            log.debug("pod changed before its status was set", pod=meta.name)
        except errors.ApiError as error:
            log.warning("status not set", pod=meta.name, message=error.message)
            return False
        return True


class Preemptor:
    """Selects victims synchronously, and evicts them asynchronously.

    The pod is nominated for the victims' node. Pods of lower priority that were nominated for that
    node are *displaced*. `post_filter` and `_nominate` return coroutines instead of being `async`,
    so that they update this state before the next pod is scheduled.
    """

    def __init__(
        self,
        nominations: Nominations,
        evaluator: PreemptionEvaluator,
        evictor: Evictor,
        reporter: Reporter,
        extenders: Extenders,
        cancel_binding: Callable[[str], bool],
    ) -> None:
        self._cancel_binding = cancel_binding
        """Cancels a pod's pending binding, by uid; returns whether there was one to cancel."""
        self._extenders = extenders
        self._nominations = nominations
        self._evaluator = evaluator
        self._evictor = evictor
        self._reporter = reporter
        # uids of pods with an extender preempt call in flight
        self._awaiting_extenders: set[str] = set()
        self.attempts = 0
        self.victims = Histogram(VICTIM_BUCKETS)

    def follow(self, informers: Informers) -> None:
        """Register handlers that track nominations, victim deletions and PDBs."""
        informers.of(Pod).add_handler(self._on_pod)
        informers.of(PodDisruptionBudget).add_handler(self._on_pdb)

    def post_filter(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile, dra_text: str
    ) -> Coroutine[Any, Any, frozenset[str]]:
        """Select victims for an unschedulable pod; return the coroutine that evicts them.

        `dra_text` is what the DRA plugin's PostFilter adds to the message for a pod that stays
        unschedulable. The coroutine returns the uids of pods to requeue.

        Kubernetes: `DefaultPreemption.PostFilter`, `Preempt`.
        """
        if not unschedulable.rejections:
            self._nominations.remove(pod.uid)
            return self._report_unschedulable(pod, unschedulable.message)
        # This builds the pod's whole message from the reason why preemption does not help.
        format_declined = partial(declined_message, unschedulable, profile, dra_text)
        if profile.preemption is None:
            return self._report_unschedulable(pod, format_declined(""))
        self.attempts += 1
        candidates = self._evaluator.candidates(pod, unschedulable, profile)
        if isinstance(candidates, Declined):
            if not candidates.keeps_nomination:
                self._nominations.remove(pod.uid)
            return self._report_unschedulable(pod, format_declined(candidates.message))
        if pod.uid in self._awaiting_extenders:
            return self._report_unschedulable(pod, unschedulable.message)
        cheapest = best(candidates)
        if cheapest.victims and self._extenders.preempts(pod.pod):
            self._awaiting_extenders.add(pod.uid)
            return self._call_extenders(pod, unschedulable, candidates, profile, format_declined)
        return self._nominate(pod, unschedulable.message, cheapest, profile)

    async def _call_extenders(
        self,
        pod: PodInfo,
        unschedulable: Unschedulable,
        candidates: Sequence[Preemption],
        profile: Profile,
        format_declined: Callable[[str], str],
    ) -> frozenset[str]:
        """Pass the candidates to the extenders, then preempt if that is still needed and helps."""
        current_pods = self._evaluator.pods_of(candidates)
        try:
            accepted = await self._extenders.preempt(pod.pod, candidates, current_pods)
            # The pod may have been deleted, or have got a node, during the call; see `_on_pod`.
            if pod.uid not in self._awaiting_extenders or self._evaluator.is_assigned(pod):
                return frozenset()
            still_valid = [
                current
                for candidate in accepted
                if (current := self._evaluator.revalidate(pod, candidate, profile))
            ]
        except (ExtenderError, PluginError) as error:
            return await self._report_unschedulable(pod, format_declined(str(error)))
        finally:
            self._awaiting_extenders.discard(pod.uid)
        if not still_valid:
            return await self._report_unschedulable(
                pod, format_declined("no candidate node for preemption")
            )
        cheapest = best(still_valid)
        if not cheapest.victims:
            return frozenset({pod.uid})  # the victims were deleted meanwhile
        return await self._nominate(pod, unschedulable.message, cheapest, profile)

    def _nominate(
        self, pod: PodInfo, message: str, preemption: Preemption, profile: Profile
    ) -> Coroutine[Any, Any, frozenset[str]]:
        """Nominate a pod for the node; return the coroutine that evicts the victims."""
        if not profile.release.predates("1.37"):
            placement = f"found a potential placement for pod on node {preemption.node}"
            message += f" preemption: {placement}, preempting {len(preemption.victims)} victims"
        self.victims.observe(len(preemption.victims))
        displaced = self._nominations.lower_priority_pods(pod, preemption.node)
        for other in displaced:
            self._nominations.remove(other.uid)
        self._nominations.set(pod, preemption.node)
        victims = tuple(filterfalse(self._evaluator.is_terminating, preemption.victims))
        self._evaluator.evicted.update(victim.uid for victim in victims)
        return self._evict_victims(pod, message, replace(preemption, victims=victims), displaced)

    def abandon(self) -> None:
        """Forget the pending evictions: it is unknown which deletes were sent."""
        self._evaluator.evicted.clear()

    async def _evict_victims(
        self, pod: PodInfo, message: str, preemption: Preemption, displaced: list[PodInfo]
    ) -> frozenset[str]:
        """Report the nomination and evict the victims; return the uids of pods to requeue.

        Kubernetes: `prepareCandidate`, `prepareCandidateAsync`.
        """
        await self._report_unschedulable(pod, message)
        # A victim that still waits to be bound returns to the queue instead of being deleted.
        requeued = {victim.uid for victim in preemption.victims if self._cancel_binding(victim.uid)}
        self._evaluator.evicted.difference_update(requeued)
        for victim in preemption.victims:
            if victim.uid in requeued:
                suffix = " (in kube-scheduler memory)."
                self._evictor.record_event(pod.pod, victim.pod, preemption.node, suffix)
        victims = tuple(victim for victim in preemption.victims if victim.uid not in requeued)
        undeleted = await self._evictor.evict(pod.pod, replace(preemption, victims=victims))
        self._evaluator.evicted.difference_update(victim.uid for victim in undeleted)
        await self._evictor.clear_nominations(displaced)
        to_retry = {other.uid for other in displaced}
        if undeleted:
            to_retry.add(pod.uid)
        return frozenset(to_retry)

    async def _report_unschedulable(self, pod: PodInfo, message: str) -> frozenset[str]:
        """Report a pod as unschedulable, unless it has a node by now; requeue no pod."""
        if not self._evaluator.is_assigned(pod):
            node = self._nominations.node_of(pod.uid)
            await self._reporter.failed(pod.pod, "Unschedulable", message, nominated=node)
        return frozenset()

    def _on_pod(self, old: Pod | None, new: Pod | None) -> None:
        """Follow nominatedNodeName, and forget pods that are bound or deleted.

        Kubernetes: `UpdateNominatedPod`.
        """
        is_deleted = new is None or new.metadata.deletion_timestamp is not None
        if new is None or new.spec.node_name or is_deleted:
            if (pod := new or old) is not None:
                self._awaiting_extenders.discard(pod.metadata.uid)
                self._nominations.remove(pod.metadata.uid)
                if is_deleted:
                    self._evaluator.evicted.discard(pod.metadata.uid)
            return
        nominated = new.status.nominated_node_name
        previously_nominated = old.status.nominated_node_name if old is not None else ""
        if nominated != previously_nominated:
            info = PodInfo.of(new)
            if self._evaluator.is_assigned(info):  # it is being bound, and counts on its node
                self._nominations.remove(info.uid)
            else:
                self._nominations.set(info, nominated)

    def _on_pdb(self, old: PodDisruptionBudget | None, new: PodDisruptionBudget | None) -> None:
        if (pdb := new or old) is not None:
            key = f"{pdb.metadata.namespace}/{pdb.metadata.name}"
            if new is not None:
                self._evaluator.pdbs[key] = new
            else:
                self._evaluator.pdbs.pop(key, None)
