"""The scheduling loop: pop a pod, schedule it, assume it on its node, bind it asynchronously.

The scheduling cycle is synchronous: nothing runs between reading the cluster cache and assuming the
pod. Binding and reporting are tasks, at most `binds_max` at once; when all slots are taken, the
loop waits.

Several methods here are not `async`, but return a coroutine. They update the cache and the queue at
once, and leave the API calls to that coroutine, which `_schedule_one` runs as a task.
"""

import asyncio
import random
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.client.informer import Informers
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.progress import Progress
from pybernetes.logs import get_logger

from .bind.cycle import BindingCycle
from .bind.pods import Outcome
from .core.cluster import Cluster
from .core.decide import best_still_feasible, decide, unschedulable_after_extenders
from .core.extenders import ExtenderResult
from .core.framework import Change, PluginError, PodInfo, Profile, hints_of, scheduler_of
from .core.nominations import Nominations
from .core.preemption import PreemptionEvaluator
from .core.queue import BACKOFF, Backoff, Queued, SchedulingQueue, State
from .core.schedule import Unschedulable
from .core.volumes import Plan
from .extenders import ExtenderError, Extenders
from .follow.devices import DEVICES, follow_devices
from .follow.nodes import NODES, follow_nodes
from .follow.owners import OWNERS, follow_owners
from .follow.volumes import (
    ATTACHMENTS,
    STORAGE_CAPACITY,
    VOLUMES,
    follow_attachments,
    follow_required_drivers,
    follow_storage_capacity,
    follow_volumes,
)
from .preempt import Evictor, Preemptor
from .report.attempts import Attempts, Result
from .report.events import Reporter
from .report.explanations import Explainer

TERMINAL_PHASES = ("Succeeded", "Failed")
WATCHED_KINDS = (
    Pod,
    *NODES,
    *VOLUMES,
    *STORAGE_CAPACITY,
    *DEVICES,
    *OWNERS,
    *ATTACHMENTS,
    PodDisruptionBudget,
)

BATCH_PODS = 8
"""Pods scheduled without yielding, so that their bindings share network and disk writes.

Far fewer than the bind slots, so that the API server works on one batch during the next.
"""

_GATED = ""
"""The only key of the informer index that lists the pods with scheduling gates."""

log = get_logger("scheduler")


def _gated_index_keys(pod: Pod) -> tuple[str, ...]:
    return (_GATED,) if pod.spec.scheduling_gates else ()


class Scheduler:
    """Keeps its cache and queue current at all times; schedules only while `run` is running.

    Kubernetes: `Scheduler`, `addAllEventHandlers`.
    """

    name = "scheduler"
    """The label of this object's pending work in progress reports; see `left`."""

    def __init__(
        self,
        informers: Informers,
        binding_cycle: BindingCycle,
        reporter: Reporter,
        evictor: Evictor,
        cluster: Cluster,
        profiles: Sequence[Profile],
        extenders: Extenders,
        *,
        binds_max: int,
        backoff: Backoff = BACKOFF,
        clock: Clock,
        rng: random.Random,
        progress: Progress,
    ) -> None:
        self._progress = progress
        self._informers = informers
        self._binding_cycle = binding_cycle
        self._reporter = reporter
        self._profiles = {profile.name: profile for profile in profiles}
        self._binds_max = binds_max
        self._slots = asyncio.Semaphore(binds_max)  # the bind slots of the current run
        self._clock = clock
        self._rng = rng
        self._cluster = cluster
        self._nominations = Nominations(cluster)
        evaluator = PreemptionEvaluator(cluster, self._nominations, rng)
        self._extenders = extenders
        self.preemptor = Preemptor(
            self._nominations, evaluator, evictor, reporter, extenders, self._cancel_binding
        )
        self.queue = SchedulingQueue({**hints_of(profiles), **extenders.hints}, backoff)
        self.explainer = Explainer(
            informers,
            self._profiles,
            cluster,
            self._nominations,
            evaluator,
            self.queue,
            extenders,
            clock,
        )
        self.attempts = Attempts()
        self._queue_changed = asyncio.Event()
        """Makes `_next_pod` look at the queue again."""
        self._binding_or_at_extenders: set[str] = set()  # pod uids
        self._tasks: dict[asyncio.Task[None], Pod] = {}  # the running binding and reporting tasks
        progress.add(self)
        informers.of(Pod).add_handler(self._on_pod)
        informers.of(Pod).add_index("gated", _gated_index_keys)
        follow_nodes(
            informers,
            cluster,
            self._retry_unschedulable,
            binding_cycle.volume_binder.wake_pods_waiting_for,
        )
        follow_volumes(
            informers,
            cluster.volumes,
            binding_cycle.volume_binder.wake_pods_waiting_for,
            self._retry_unschedulable,
        )
        follow_storage_capacity(informers, cluster.volumes.capacity, self._retry_unschedulable)
        follow_devices(informers, cluster.devices, self._on_claim_of, self._retry_unschedulable)
        follow_owners(informers, cluster.owners, self._retry_unschedulable)
        follow_attachments(informers, cluster.attachments, self._retry_unschedulable)
        if not any(profile.release.disables("VolumeLimitScaling") for profile in profiles):
            follow_required_drivers(informers, cluster.attachments, self._retry_unschedulable)
        self.preemptor.follow(informers)

    def left(self) -> Iterator[str]:
        """Yield the pods whose scheduling or binding is pending, for progress reporting.

        Pods that wait in PreBind for their volumes or devices are left out.
        """
        waiting = [info.pod for info in self.queue.left()]
        by_uid = {pod.metadata.uid: pod for pod in (*waiting, *self._tasks.values())}
        for pod in by_uid.values():
            if not self._binding_cycle.is_waiting(pod.metadata.uid):
                yield f"{pod.metadata.namespace}/{pod.metadata.name}"

    def pending(self) -> dict[str, int]:
        """Return the number of pending pods in each sub-queue, including gated pods."""
        counts = self.queue.counts()
        gated = self._informers.of(Pod).by_index("gated", _GATED)
        by_state = {state.value: counts[state] for state in State if state is not State.IN_FLIGHT}
        return by_state | {"gated": sum(map(self._is_responsible_for, gated))}

    async def run(self) -> None:
        """Schedule pods until cancelled. A later call resumes with the same queue."""
        for kind in WATCHED_KINDS:
            await self._informers.of(kind).synced.wait()
        log.info("scheduling", waiting=len(self.queue))
        slots = self._slots = asyncio.Semaphore(self._binds_max)
        try:
            async with asyncio.TaskGroup() as tasks:
                for cycle in count(1):
                    await slots.acquire()
                    queued = await self._next_pod()
                    self._schedule_one(queued, tasks)
                    # Yield after each batch, and after each pod that did not get a node at once.
                    if cycle % BATCH_PODS == 0 or not self._cluster.is_assumed(queued.pod.uid):
                        await asyncio.sleep(0)  # yield to events, bindings and preemption
        finally:
            self._requeue_interrupted_pods()

    async def _next_pod(self) -> Queued:
        """Wait for the next active pod."""
        while True:
            self._queue_changed.clear()
            queued = self.queue.pop(self._now_s())
            if queued is not None:
                return queued
            due_s = self.queue.next_due_s()
            with suppress(TimeoutError):
                async with asyncio.timeout(None if due_s is None else due_s - self._now_s()):
                    await self._queue_changed.wait()

    def _schedule_one(self, queued: Queued, tasks: asyncio.TaskGroup) -> None:
        """Run a pod's scheduling cycle, and start the task that binds it or reports the failure.

        The task releases the bind slot that the caller has acquired.

        Kubernetes: `ScheduleOne`, `scheduleOnePod`.
        """
        pod = queued.pod
        slots = self._slots
        try:
            work = self._scheduling_cycle(pod, self._profile_of(pod.pod))
        except PluginError as error:
            work = self._handle_error(pod, str(error))
        task = tasks.create_task(work)
        self._tasks[task] = pod.pod

        def release_slot(task: asyncio.Task[None]) -> None:
            del self._tasks[task]
            slots.release()
            self._progress.moved()

        task.add_done_callback(release_slot)

    def _scheduling_cycle(self, pod: PodInfo, profile: Profile) -> Coroutine[Any, Any, None]:
        """Run the scheduling cycle; return the coroutine that completes it. Raises PluginError.

        Kubernetes: `schedulingCycle`, `schedulingAlgorithm`.
        """
        started_s = self._now_s()
        decision = decide(pod, profile, self._cluster, self._nominations, self._rng)
        self.attempts.algorithm_s.observe(self._now_s() - started_s)
        if isinstance(decision, Unschedulable):
            return self._handle_unschedulable(pod, decision, profile)
        if self._extenders.filters_or_scores(pod.pod):
            self._binding_or_at_extenders.add(pod.uid)
            return self._call_extenders(pod, dict(decision.totals), profile)
        return self._assume(pod, decision.node, profile)

    def _handle_error(
        self, pod: PodInfo, message: str, *, may_be_nominated: bool = False
    ) -> Coroutine[Any, Any, None]:
        """Clear a pod's nomination and requeue it; return the coroutine that reports the error.

        `may_be_nominated` says that nominatedNodeName may have been written since the pod was read.

        Kubernetes: `handleSchedulingFailure`.
        """
        self._record_attempt(pod.uid, Result.ERROR)
        self._nominations.remove(pod.uid)
        self.queue.back_off(pod.uid, self._now_s())
        self._queue_changed.set()
        return self._reporter.failed(
            pod.pod, "SchedulerError", message, may_be_nominated=may_be_nominated
        )

    def _handle_unschedulable(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile
    ) -> Coroutine[Any, Any, None]:
        """Requeue a pod as unschedulable; return the PostFilter coroutine. Raises PluginError.

        Kubernetes: `handleSchedulingFailure`, `RunPostFilterPlugins`.
        """
        device_binder = self._binding_cycle.device_binder
        # An allocated ResourceClaim may keep the pod off nodes that would otherwise fit.
        # `_post_filter` then deallocates that claim.
        claim_to_free = device_binder.claim_to_free(pod, unschedulable)
        dra_text = device_binder.post_filter_text(pod, unschedulable, claim_to_free)
        preemption = self.preemptor.post_filter(pod, unschedulable, profile, dra_text)
        self._record_attempt(pod.uid, Result.UNSCHEDULABLE)
        self.queue.mark_unschedulable(pod.uid, unschedulable.plugins, self._now_s())
        return self._post_filter(pod, claim_to_free, preemption)

    async def _call_extenders(
        self, pod: PodInfo, node_scores: Mapping[str, int], profile: Profile
    ) -> None:
        """Call the extenders for the feasible nodes; other pods are scheduled meanwhile."""
        nodes = [node for name in node_scores if (node := self._cluster.node(name)) is not None]
        try:
            result = await self._extenders.evaluate(pod.pod, nodes, node_scores)
            work = self._resume_after_extenders(pod, result, profile)
        except (ExtenderError, PluginError) as error:
            self._binding_or_at_extenders.discard(pod.uid)
            work = self._handle_error(pod, str(error))
        self._queue_changed.set()  # if the pod was requeued, `_next_pod` must recompute its timeout
        if work is not None:
            await work

    def _resume_after_extenders(
        self, pod: PodInfo, result: ExtenderResult, profile: Profile
    ) -> Coroutine[Any, Any, None] | None:
        """Finish the cycle with the extenders' result, on the current cache. Raises PluginError.

        Return None if nothing is left to do: the pod is gone, or was requeued because the cluster
        changed during the call.
        """
        self._binding_or_at_extenders.discard(pod.uid)
        queued = self.queue.find(pod.uid)
        if queued is None or queued.state is not State.IN_FLIGHT:
            return None
        pod = queued.pod
        cluster = self._cluster
        nominations = self._nominations
        node = best_still_feasible(pod, result.totals, profile, cluster, nominations, rng=self._rng)
        if node is not None:
            return self._assume(pod, node, profile)
        if not result.totals:  # no node has a score, so the extenders have rejected all
            unschedulable = unschedulable_after_extenders(
                pod, result.rejected, profile, cluster, nominations
            )
            if unschedulable is not None:
                return self._handle_unschedulable(pod, unschedulable, profile)
        self._nominations.remove(pod.uid)
        self.queue.back_off(pod.uid, self._now_s())
        return None

    def _assume(self, pod: PodInfo, node: str, profile: Profile) -> Coroutine[Any, Any, None]:
        """Assume a pod on a node; return the coroutine that binds it.

        Kubernetes: `assume`, `assumeAndReserve`, `prepareForBindingCycle`.
        """
        self._nominations.remove(pod.uid)
        plan = self._cluster.assume(
            pod,
            node,
            binds_volumes=profile.volumes is not None,
            binds_devices=profile.devices is not None,
        )
        self._binding_or_at_extenders.add(pod.uid)
        return self._bind(pod, plan, profile)

    async def _post_filter(
        self,
        pod: PodInfo,
        claim_to_free: ResourceClaim | None,
        preemption: Coroutine[Any, Any, frozenset[str]],
    ) -> None:
        """Run preemption and claim deallocation, and requeue the pods that they affect."""
        affected = await preemption
        if claim_to_free is not None and self._cluster.node_of(pod.uid) is None:
            affected |= await self._binding_cycle.device_binder.post_filter(pod, claim_to_free)
        for uid in sorted(affected):
            if self.queue.state_of(uid) is State.UNSCHEDULABLE:
                self.queue.back_off(uid, self._now_s())
                self._queue_changed.set()

    async def _bind(self, pod: PodInfo, plan: Plan, profile: Profile) -> None:
        """Run the binding cycle, and undo the assumption if it fails.

        Kubernetes: `handleBindingCycleError`, `unreserveAndForget`.
        """
        queued = self.queue.find(pod.uid)  # look it up now: the binding's watch event removes it
        outcome, message = await self._binding_cycle.run(pod, plan, profile, self._slots)
        self._binding_or_at_extenders.discard(pod.uid)
        match outcome:
            case Outcome.BOUND:
                if queued is not None:
                    self.attempts.end(queued, Result.SCHEDULED, self._now_s())
                self.queue.remove(pod.uid)
                self._reporter.scheduled(pod.pod, plan.node)
            case Outcome.SETTLED_ELSEWHERE:  # the pod is gone, or on another node
                self.queue.remove(pod.uid)
                self._retry_unschedulable(self._cluster.forget(pod.uid))
            case Outcome.FAILED:
                self._retry_unschedulable(self._cluster.forget(pod.uid))
                if self.queue.find(pod.uid) is not None:  # neither deleted nor bound meanwhile
                    await self._handle_error(pod, message, may_be_nominated=True)

    def _cancel_binding(self, uid: str) -> bool:
        """Fail the binding of a pod that waits in PreBind; return whether it was waiting."""
        is_waiting = self._cluster.is_assumed(uid) and self._binding_cycle.is_waiting(uid)
        if is_waiting:
            self._release_pod(uid)
        return is_waiting

    def _record_attempt(self, uid: str, result: Result) -> None:
        """Record an attempt's result, unless the pod was deleted meanwhile."""
        if (queued := self.queue.find(uid)) is not None:
            self.attempts.end(queued, result, self._now_s())

    def _requeue_interrupted_pods(self) -> None:
        """Requeue the pods whose tasks were cancelled with `run`: their outcome is unknown."""
        for uid in sorted(self._binding_or_at_extenders):
            self._retry_unschedulable(self._cluster.forget(uid))
            self.queue.back_off(uid, self._now_s())
        self._binding_or_at_extenders.clear()
        self.preemptor.abandon()

    def _on_claim_of(self, pod: Pod) -> None:
        """Handle a change of one of the pod's ResourceClaims."""
        self._binding_cycle.device_binder.wake_pod(pod.metadata.uid)
        self._on_pod(pod, pod)

    def _on_pod(self, old: Pod | None, new: Pod | None) -> None:
        """Apply a pod's watch event to the queue and the cache.

        Kubernetes: `addAssignedPodToCache`, `updateAssignedPodInCache`,
        `deletePodFromSchedulingQueue`.
        """
        if new is None:
            if old is not None:
                self.queue.remove(old.metadata.uid)
                self._release_pod(old.metadata.uid)
            return
        uid = new.metadata.uid
        old_nomination = old.status.nominated_node_name if old is not None else ""
        is_still_nominated = new.status.nominated_node_name == old_nomination
        is_bound_there = new.spec.node_name == old_nomination
        if not is_still_nominated and not is_bound_there:  # the room that it held there is free
            self._retry_pods_that_fit_on(old_nomination)
        is_deleted_before_binding = (
            new.metadata.deletion_timestamp is not None and not new.spec.node_name
        )
        if is_deleted_before_binding or new.status.phase in TERMINAL_PHASES:
            self.queue.remove(uid)
            self._release_pod(uid)
        elif new.spec.node_name:
            self.queue.remove(uid)
            self._retry_unschedulable(self._cluster.set_pod(new))
        else:
            self._on_pending_pod(old, new)

    def _on_pending_pod(self, old: Pod | None, new: Pod) -> None:
        """Add, update or remove an unassigned pod in the queue.

        Kubernetes: `addPodToSchedulingQueue`, `updatePodInSchedulingQueue`.
        """
        uid = new.metadata.uid
        node = self._nominations.node_of(uid)
        if node and old is not None and old.metadata.labels != new.metadata.labels:
            self._nominations.set(PodInfo.of(new), node)
            self._retry_unschedulable(frozenset({Change.POD_CHANGED}))
        if self._is_responsible_for(new):
            is_new = self.queue.state_of(uid) is None
            if is_new and (
                self._cluster.is_assumed(uid) or self._profile_of(new).held_back_by(new)
            ):
                return  # a stale event for an assumed pod, or a gated pod
            self.queue.set(PodInfo.of(new), self._now_s())
            self._queue_changed.set()
        else:
            self.queue.remove(uid)

    def _release_pod(self, uid: str) -> None:
        """Release the resources or the nomination of a pod that will not run on its node.

        Kubernetes: `handleAssumedPodDeletion`.
        """
        node_name = self._cluster.node_of(uid) or self._nominations.node_of(uid)
        self._cluster.remove_pod(uid)
        self._binding_cycle.wake_pod(uid)
        self._retry_pods_that_fit_on(node_name)

    def _retry_pods_that_fit_on(self, node: str) -> None:
        """Retry the pods that may fit now that a pod or a nomination has left this node."""
        if node:
            has_room = self._cluster.may_fit_on(node)
            self.queue.wake(frozenset({Change.POD_REMOVED}), self._now_s(), has_room=has_room)
            self._queue_changed.set()

    def _is_responsible_for(self, pod: Pod) -> bool:
        """Whether an unassigned pod is this scheduler's to schedule.

        Kubernetes: `responsibleForPod`.
        """
        return scheduler_of(pod) in self._profiles and pod.metadata.deletion_timestamp is None

    def _profile_of(self, pod: Pod) -> Profile:
        return self._profiles[scheduler_of(pod)]

    def _retry_unschedulable(self, changes: frozenset[Change], *, claim: str = "") -> None:
        """Retry the unschedulable pods that the changes may help.

        If `claim` is set, only the pods that use that claim are retried.
        """
        if changes:
            self.queue.wake(changes, self._now_s(), claim=claim)
            self._queue_changed.set()

    def _now_s(self) -> float:
        return self._clock.monotonic_s()
