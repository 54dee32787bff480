"""The controller for the orphaned pods of Jobs."""

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors

from ...core.batch import job_conditions, orphan
from ...core.batch.job_pods import is_job_reference, is_tracked
from ...core.ownership import controller_of
from ..parts import ControllerContext, Loop


def orphan_pods(context: ControllerContext) -> Loop:
    """Remove the tracking finalizer from the pods of deleted or finished Jobs."""
    pods, jobs = context.caches.pods, context.caches.of(Job)

    async def observe(key: Key) -> orphan.Observed | None:
        pod = pods.get(*key)
        if pod is None or not is_tracked(pod):
            return None
        return orphan.Observed(pod, await _job_of(pod))

    async def _job_of(pod: Pod) -> Job | None:
        """Return the pod's Job; on a cache miss, get it from the API server."""
        ref = controller_of(pod.metadata)
        if ref is None or not is_job_reference(ref):
            return None
        job = jobs.get(pod.metadata.namespace, ref.name)
        if job is None or job.metadata.uid != ref.uid:
            try:
                job = await context.client.get(Job, ref.name, pod.metadata.namespace)
            except errors.NotFound:
                return None
        return job if job.metadata.uid == ref.uid else None

    controller = context.controller(
        "job-orphan-pods",
        observe=observe,
        reconcile=orphan.reconcile,
        keys=lambda: [key_of(pod) for pod in pods.list() if is_tracked(pod)],
        needs=(jobs, pods),
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if new is None or not is_tracked(new):
            return
        ref = controller_of(new.metadata)
        job = None if ref is None else jobs.get(new.metadata.namespace, ref.name)
        if job is None or job_conditions.finished(job) is not None:
            controller.queue.add(key_of(new))

    def job_changed(old: Job | None, new: Job | None) -> None:
        """Enqueue the pods of a deleted or finished Job."""
        if old is not None and (new is None or job_conditions.finished(new) is not None):
            for pod in pods.by_index("job", old.metadata.uid):
                controller.queue.add(key_of(pod))

    jobs.add_handler(job_changed)
    pods.add_handler(pod_changed)
    return controller
