"""The Job reconciler: runs pods until enough have succeeded, and counts them exactly.

Each reconcile removes the finalizer from pods that the status accounts for (see `tracking`), writes
the status once, and then creates or deletes pods. A Job ends in two steps (see `job_conditions`).

Source: Kubernetes pkg/controller/job/job_controller.go.

Differs: the interim condition is written before the pods are deleted, so that a crash in between
does not count them as failed.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import islice

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import (
    Action,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
    pod_create_events,
    pod_delete_events,
)
from ..ownership import claim, controller_of, without_finalizer
from . import indexes, job_conditions, tracking
from .backoff import Failures, delay, finish_time
from .job_pods import (
    TRACKING,
    all_failures_before,
    index_of,
    is_indexed,
    is_tracked,
    new_pod,
    replaces_failed_only,
    surplus,
)
from .job_status import write_status
from .tracking import Counts, Step

MANAGER = "kubernetes.io/job-controller"
BURST = 500
"""The most pods created or deleted in one reconcile. Source: MaxPodCreateDeletePerSync."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    job: Job
    pods: tuple[Pod, ...]
    """Owned pods that are unfinished or uncounted, and orphans whose labels may match."""
    failures: Failures
    """The recent pod failures. `until()` is the end of the backoff that they cause."""
    now: datetime


def is_managed(job: Job) -> bool:
    """Whether no other controller manages the Job. Kubernetes: `managedByExternalController`."""
    return job.spec.managed_by in (None, MANAGER)


def reconcile(observed: Observed) -> Iterator[Action]:
    """Count the pods, update the status, then create or delete pods. Kubernetes: `syncJob`."""
    job = observed.job
    if job_conditions.final_condition(job) is not None or not is_managed(job):
        return
    if job.spec.completion_mode not in (None, "NonIndexed", "Indexed"):
        text = "Skipped Job sync because completion mode is unknown"
        yield RecordEvent(job, "Warning", "UnknownCompletionMode", text)
        return
    owned = yield from claim(job, job.spec.selector, observed.pods, TRACKING)
    if any(controller_of(pod.metadata) is None for pod in owned):
        return  # adopted pods are counted once the cache shows their ownerReference
    counts = tracking.count(job, owned)
    stored_interim = job_conditions.interim_condition(job)
    new_interim = (
        None if stored_interim else job_conditions.decide(job, owned, counts, observed.now)
    )
    if job_conditions.is_failure(new_interim):
        interim_type = "FailureTarget"
    elif stored_interim is not None:
        interim_type = stored_interim.type
    else:
        interim_type = ""
    steps = {
        pod.metadata.uid: tracking.next_step(job, pod, counts, interim_type=interim_type)
        for pod in owned
        if is_tracked(pod)
    }
    yield from _remove_finalizers(
        pod for pod in owned if steps.get(pod.metadata.uid) is Step.RELEASE
    )
    yield from write_status(
        job=job, owned=owned, steps=steps, counts=counts, new_interim=new_interim, now=observed.now
    )
    if stored_interim:
        # The Job is ending. Delete its active pods, except those that the status has yet to count.
        uncounted_uids = {uid for uid, step in steps.items() if step is not Step.RELEASE}
        active = (
            pod for pod in owned if pods.is_active(pod) and pod.metadata.uid not in uncounted_uids
        )
        yield from _delete_pods(job, active)
    elif new_interim is None and job.metadata.deletion_timestamp is None:
        yield from _scale(observed, owned, counts)
        if (deadline := job_conditions.deadline(job)) is not None:
            yield RecheckAt(deadline)


def _scale(observed: Observed, owned: list[Pod], counts: Counts) -> Iterator[Action]:
    """Keep as many pods active as parallelism allows and the remaining completions need.

    Kubernetes: `manageJob`.
    """
    job = observed.job
    spec = job.spec
    active = [pod for pod in owned if pods.is_active(pod)]
    desired = _desired_active(job, len(active), counts)
    surplus_pods = surplus(spec, active, len(active) - desired)[:BURST]
    if surplus_pods:
        # The finalizers go first, so that these deletions do not count as failures.
        yield from _remove_finalizers(surplus_pods)
        yield from _delete_pods(job, surplus_pods)
        return
    # If only failed pods may be replaced, a terminating pod still takes up its place.
    terminating = (
        [pod for pod in owned if pods.is_terminating(pod)] if replaces_failed_only(spec) else []
    )
    missing_count = min(desired - len(active) - len(terminating), BURST)
    if missing_count <= 0:
        return
    if spec.backoff_limit_per_index is None:
        backoff_until = observed.failures.until()
        if backoff_until is not None and backoff_until > observed.now:
            yield RecheckAt(backoff_until)
            return
    if is_indexed(spec):
        pending = _pending_indexes(job, [*active, *terminating], counts, missing_count)
        yield from _create_indexed_pods(observed, pending, counts)
    else:
        yield Batch((Create(Pod, new_pod(job), pod_create_events(job)),) * missing_count)


def _create_indexed_pods(
    observed: Observed, pending: Iterable[int], counts: Counts
) -> Iterator[Action]:
    """Create a pod for each pending index whose backoff has expired; requeue for the others.

    Kubernetes: `getPodCreationInfoForIndependentIndexes`.
    """
    job = observed.job
    backoffs = {
        index: _index_backoff_until(counts.last_failed_pods.get(index)) for index in pending
    }
    later = [until for until in backoffs.values() if until is not None and until > observed.now]
    creates = tuple(
        Create(Pod, new_pod(job, index, counts.last_failed_pods.get(index)), pod_create_events(job))
        for index, until in backoffs.items()
        if until is None or until <= observed.now
    )
    if creates:
        yield Batch(creates)
    if later:
        yield RecheckAt(min(later))


def _desired_active(job: Job, active_count: int, counts: Counts) -> int:
    parallelism = 1 if job.spec.parallelism is None else job.spec.parallelism
    if job.spec.suspend:
        return 0
    if job.spec.completions is None:  # once a pod has succeeded, the others finish their work
        return active_count if counts.succeeded else parallelism
    return max(0, min(parallelism, job.spec.completions - counts.succeeded))


def _pending_indexes(job: Job, busy: Iterable[Pod], counts: Counts, missing: int) -> Iterator[int]:
    """Yield the lowest unfinished indexes that have no active pod.

    Kubernetes: `firstPendingIndexes`.
    """
    busy_indexes = indexes.of(index for pod in busy if (index := index_of(pod)) is not None)
    unavailable = indexes.union(
        (*counts.completed_indexes, *(counts.failed_indexes or ()), *busy_indexes)
    )
    yield from islice(indexes.absent(unavailable, job.spec.completions or 0), missing)


def _index_backoff_until(last_failed: Pod | None) -> datetime | None:
    """Return when the backoff of a failed pod's index expires.

    Kubernetes: `getRemainingTimePerIndex`.
    """
    if last_failed is None:
        return None
    return finish_time(last_failed) + delay(all_failures_before(last_failed) + 1)


def _remove_finalizers(job_pods: Iterable[Pod]) -> Iterator[Action]:
    """Remove the tracking finalizer from these pods.

    Kubernetes: `removeTrackingFinalizerFromPods`.
    """
    patches = tuple(
        Patch(pod, {"metadata": without_finalizer(pod, TRACKING)})
        for pod in job_pods
        if is_tracked(pod)
    )
    if patches:
        yield Batch(patches)


def _delete_pods(job: Job, job_pods: Iterable[Pod]) -> Iterator[Action]:
    """Delete pods of the Job. Kubernetes: `deleteJobPods`, `deleteActivePods`."""
    events = pod_delete_events(job)
    if deletes := tuple(Delete(pod, events=events) for pod in job_pods):
        yield Batch(deletes)
