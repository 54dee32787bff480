"""Wires up the Job controller, whose decisions are in `core/batch/job.py`."""

import asyncio
from collections.abc import Iterable

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors

from ...caches import controlled, controller_keys, owners_of, selector_key
from ...config import Config
from ...core.batch import job, job_conditions, orphan
from ...core.batch.backoff import Failures
from ...core.batch.job_pods import is_job_reference, is_relevant, is_tracked
from ...core.ownership import controller_of
from ..parts import ControllerContext, Loop

BATCH_PERIOD_S = 0.05
"""Events of a parallel Job's pods are batched for this long into one reconcile."""


class JobController:
    """The Job controller, and the controller for the orphaned pods of Jobs.

    A Job's pods are counted from both the Job cache and the pod cache, so both must include all
    writes of the previous leader. Otherwise a pod whose finalizer is removed could count twice.
    """

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._caches = context.caches
        self._jobs = context.caches.of(Job)
        self._failures: dict[str, Failures] = {}
        """The pod failures that determine each Job's backoff, by the Job's UID."""
        self._start_revision: int | None = None
        """The store's revision at this leader's first reconcile, which both caches must reach."""
        self._jobs.add_index("selector", lambda owner: (selector_key(owner, owner.spec.selector),))
        self._caches.pods.add_index("job", _job_keys)
        self._controller = context.controller(
            "job",
            observe=self._observe,
            reconcile=job.reconcile,
            keys=lambda: map(key_of, self._jobs.list()),
            needs=(self._jobs, self._caches.pods),
        )
        self._orphan_controller = orphan_pods(context)
        self._jobs.add_handler(self._job_changed)
        self._caches.pods.add_handler(self._pod_changed)

    async def run(self, workers: int) -> None:
        """Run both controllers until cancelled."""
        self._start_revision = None
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._controller.run(workers), name="job")
            tasks.create_task(self._orphan_controller.run(workers), name="orphan-pods")

    async def _observe(self, key: Key) -> job.Observed | None:
        """Return a Job with its pods.

        Raises Conflict, for a retry, while the caches are too old.

        Kubernetes: `getPodsForJob`.
        """
        if self._start_revision is None:
            self._start_revision = int(await self._context.client.request_progress())
        if min(self._jobs.revision, self._caches.pods.revision) < self._start_revision:
            await self._controller.request_bookmark_if_overdue(key)
            raise errors.Conflict("the caches have not caught up since the leader election")
        owner = self._jobs.get(*key)
        if owner is None:
            return None
        owned = controlled(self._caches.pods, owner, index="job")
        # The Job may adopt pods that have no controller, if their labels match its selector.
        adoptable = self._caches.pods.by_index("orphan", selector_key(owner, owner.spec.selector))
        failures = self._failures.get(owner.metadata.uid, Failures())
        return job.Observed(owner, (*owned, *adoptable), failures, self._context.clock.now())

    def _job_changed(self, old: Job | None, new: Job | None) -> None:
        """Enqueue a Job.

        For a newly seen Job, the record of failures is rebuilt from its pods. For a deleted or
        finished Job, the record is dropped.
        """
        if new is None or _is_finished(new):
            for version in (old, new):
                if version is not None:
                    self._failures.pop(version.metadata.uid, None)
                    self._controller.queue.add(key_of(version))
            return
        if old is None:
            for pod in controlled(self._caches.pods, new):
                self._record_result(new, pod)
        self._controller.queue.add(key_of(new))

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        """Enqueue the pod's Job, and record the pod's result for the backoff.

        Kubernetes: `enqueueSyncJobBatched`.
        """
        for pod in (old, new):
            if pod is None:
                continue
            for owner in owners_of(self._jobs, pod):
                if not _is_finished(owner):
                    is_serial = owner.spec.parallelism == 1
                    self._controller.queue.add_after(
                        key_of(owner), 0 if is_serial else BATCH_PERIOD_S
                    )
                    if pod is new and controller_of(pod.metadata) is not None:
                        self._record_result(owner, pod)

    def _record_result(self, owner: Job, pod: Pod) -> None:
        uid = owner.metadata.uid
        self._failures[uid] = self._failures.get(uid, Failures()).with_pod(owner.spec, pod)


def jobs(context: ControllerContext, _: Config) -> Loop:
    return JobController(context)


def _is_finished(owner: Job) -> bool:
    """Whether a Job has the condition Complete or Failed."""
    return job_conditions.final_condition(owner) is not None


def _job_keys(pod: Pod) -> Iterable[str]:
    """Index a pod by its Job, but only while the pod is unfinished or not yet counted.

    A reconcile thus skips most pods of a large Job.
    """
    is_wanted = is_job_reference(controller_of(pod.metadata)) and is_relevant(pod)
    return controller_keys(pod) if is_wanted else ()


def orphan_pods(context: ControllerContext) -> Loop:
    """Remove the tracking finalizer from the pods of deleted or finished Jobs."""
    pod_cache = context.caches.pods
    job_cache = context.caches.of(Job)

    async def observe(key: Key) -> orphan.Observed | None:
        pod = pod_cache.get(*key)
        if pod is None or not is_tracked(pod):
            return None
        return orphan.Observed(pod, await find_job(pod))

    async def find_job(pod: Pod) -> Job | None:
        """Return the pod's Job; on a cache miss, get it from the API server."""
        ref = controller_of(pod.metadata)
        if ref is None or not is_job_reference(ref):
            return None
        owner = job_cache.get(pod.metadata.namespace, ref.name)
        if owner is None or owner.metadata.uid != ref.uid:
            try:
                owner = await context.client.get(Job, ref.name, pod.metadata.namespace)
            except errors.NotFound:
                return None
        return owner if owner.metadata.uid == ref.uid else None

    controller = context.controller(
        "job-orphan-pods",
        observe=observe,
        reconcile=orphan.reconcile,
        keys=lambda: [key_of(pod) for pod in pod_cache.list() if is_tracked(pod)],
        needs=(job_cache, pod_cache),
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if new is None or not is_tracked(new):
            return
        owner = next(owners_of(job_cache, new), None) if controller_of(new.metadata) else None
        if owner is None or _is_finished(owner):
            controller.queue.add(key_of(new))

    def job_changed(old: Job | None, new: Job | None) -> None:
        """Enqueue the pods of a deleted or finished Job."""
        if old is not None and (new is None or _is_finished(new)):
            for pod in controlled(pod_cache, old, index="job"):
                controller.queue.add(key_of(pod))

    job_cache.add_handler(job_changed)
    pod_cache.add_handler(pod_changed)
    return controller
