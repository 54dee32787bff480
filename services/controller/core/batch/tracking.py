"""Job tracking: counts each pod exactly once, despite crashes and deletions.

A finished pod keeps its finalizer until its outcome is in the Job's status. First its uid or index
is recorded there, then the finalizer is removed, then the uid is moved into the counter. So at any
time a pod still exists, is recorded, or is counted.

A pod is *tracked* while it has the finalizer, and *released* when it loses it.

Source: Kubernetes pkg/controller/job/job_controller.go (trackJobStatusAndRemoveFinalizers).
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from enum import Enum

from pybernetes.api.batch_v1 import Job, UncountedTerminatedPods
from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from . import indexes, policies
from .backoff import finish_time
from .indexes import Ranges
from .job_pods import (
    all_failures_before,
    failures_before,
    has_failed,
    index_of,
    is_indexed,
    is_tracked,
)

_NO_INDEX = -1


class Step(Enum):
    """The next step for a pod that has the tracking finalizer."""

    KEEP = "it is not over"
    SUCCEEDED = "it is recorded as succeeded"
    FAILED = "it is recorded as failed"
    RELEASE = "the finalizer goes: the status accounts for the pod"


@dataclass(frozen=True, slots=True)
class Counts:
    """A Job's pod results, including those that are not in its status yet."""

    succeeded: int
    failed: int
    recorded_indexes: Ranges = ()
    """The indexes in status.completedIndexes."""
    completed_indexes: Ranges = ()
    """The `recorded_indexes`, and the indexes of newly succeeded pods."""
    failed_indexes: Ranges | None = None
    """The failed indexes; None if the Job has no backoffLimitPerIndex."""
    last_failed_pods: Mapping[int, Pod] = field(default_factory=dict)
    """The last failed pod of each index; its replacement will inherit its failure count."""


def count(job: Job, owned: Iterable[Pod]) -> Counts:
    """Count the finished pods, whether or not the status records them.

    Kubernetes: `getNewFinishedPods`, `calculateSucceededIndexes`, `calculateFailedIndexes`.
    """
    status = job.status
    spec = job.spec
    owned = [pod for pod in owned if _is_countable(job, pod)]
    recorded = uncounted(job)
    recorded_uids = {*recorded.succeeded, *recorded.failed}
    unrecorded = [pod for pod in owned if is_tracked(pod) and pod.metadata.uid not in recorded_uids]
    failed_pods = [pod for pod in unrecorded if has_failed(spec, pod)]
    succeeded_pods = [pod for pod in unrecorded if pod.status.phase == "Succeeded"]
    failed_count = status.failed + len(recorded.failed)
    failed_count += sum(
        policies.match_failure_policy(spec.pod_failure_policy, pod).is_counted
        for pod in failed_pods
    )
    if not is_indexed(spec):
        return Counts(
            succeeded=status.succeeded + len(recorded.succeeded) + len(succeeded_pods),
            failed=failed_count,
        )
    recorded_indexes = indexes.parse(status.completed_indexes, spec.completions or 0)
    completed = indexes.union((*recorded_indexes, *indexes.of(map(_index, succeeded_pods))))
    succeeded_count = indexes.total(completed)
    if spec.backoff_limit_per_index is None:
        return Counts(
            succeeded=succeeded_count,
            failed=failed_count,
            recorded_indexes=recorded_indexes,
            completed_indexes=completed,
        )
    recorded_failed = indexes.parse(status.failed_indexes, spec.completions or 0)
    newly_failed = indexes.of(_index(pod) for pod in failed_pods if _fails_index(job, pod))
    failed_indexes = indexes.union((*recorded_failed, *newly_failed))
    last_failed_pods = _last_failed_pods(job, owned, indexes.union((*completed, *failed_indexes)))
    return Counts(
        succeeded=succeeded_count,
        failed=failed_count,
        recorded_indexes=recorded_indexes,
        completed_indexes=completed,
        failed_indexes=failed_indexes,
        last_failed_pods=last_failed_pods,
    )


def uncounted(job: Job) -> UncountedTerminatedPods:
    """Return the pods that are recorded and not counted yet."""
    return job.status.uncounted_terminated_pods or UncountedTerminatedPods()


def next_step(job: Job, pod: Pod, counts: Counts, *, interim_type: str) -> Step:
    """Return the next step for a pod that has the tracking finalizer.

    `interim_type` is the Job's interim condition, or "". With FailureTarget, all pods that have not
    succeeded count as failed; with SuccessCriteriaMet, running pods are not counted.

    Kubernetes: `trackJobStatusAndRemoveFinalizers`, `canRemoveFinalizer`.
    """
    recorded = uncounted(job)
    uid = pod.metadata.uid
    if uid in recorded.succeeded or uid in recorded.failed:
        return Step.RELEASE
    if pod.status.phase == "Succeeded":
        is_recorded = is_indexed(job.spec) and indexes.has(counts.recorded_indexes, _index(pod))
        return Step.RELEASE if is_recorded or not _is_countable(job, pod) else Step.SUCCEEDED
    is_deleted = pod.metadata.deletion_timestamp is not None
    if interim_type == "SuccessCriteriaMet" and (is_deleted or not pods.is_terminal(pod)):
        return Step.RELEASE
    if has_failed(job.spec, pod) or interim_type == "FailureTarget":
        is_ending = bool(interim_type) or job.metadata.deletion_timestamp is not None
        if not is_ending and counts.last_failed_pods.get(_index(pod)) is pod:
            return Step.KEEP  # until its replacement has inherited its failure count
        is_failure = policies.match_failure_policy(job.spec.pod_failure_policy, pod).is_counted
        return Step.FAILED if is_failure and _is_countable(job, pod) else Step.RELEASE
    return Step.RELEASE if job.metadata.deletion_timestamp is not None else Step.KEEP


def _index(pod: Pod) -> int:
    """Return the pod's completion index, or _NO_INDEX."""
    index = index_of(pod)
    return _NO_INDEX if index is None else index


def _is_countable(job: Job, pod: Pod) -> bool:
    """Whether the pod counts: in an Indexed Job it needs a valid index."""
    return not is_indexed(job.spec) or 0 <= _index(pod) < (job.spec.completions or 0)


def _fails_index(job: Job, pod: Pod) -> bool:
    """Whether a pod's failure marks its index as failed, with no further retry.

    Kubernetes: `isIndexFailed`.
    """
    verdict = policies.match_failure_policy(job.spec.pod_failure_policy, pod)
    limit = job.spec.backoff_limit_per_index or 0
    return verdict.action == "FailIndex" or (verdict.is_counted and failures_before(pod) >= limit)


def _last_failed_pods(job: Job, owned: Iterable[Pod], finished_indexes: Ranges) -> dict[int, Pod]:
    """Return the last failed pod of each unfinished index that has no active pod.

    Kubernetes: `getPodsWithDelayedDeletionPerIndex`.
    """
    owned = list(owned)
    active_indexes = {_index(pod) for pod in owned if pods.is_active(pod)}
    by_index: dict[int, Pod] = {}
    failed = (pod for pod in owned if is_tracked(pod) and has_failed(job.spec, pod))
    # Sort by the index's number of earlier failures, so that its latest pod is assigned last.
    for pod in sorted(failed, key=lambda pod: (all_failures_before(pod), finish_time(pod))):
        if _index(pod) not in active_indexes and not indexes.has(finished_indexes, _index(pod)):
            by_index[_index(pod)] = pod
    return by_index
