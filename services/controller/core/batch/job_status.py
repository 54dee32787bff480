"""Computes a Job's status: counts, indexes and ordered conditions.

Of the three writes that count a finished pod (see `tracking`), this module does the first and the
last: it adds the uid to status.uncountedTerminatedPods, and later exchanges it for an increment of
status.succeeded or status.failed.

Source: Kubernetes pkg/controller/job/job_controller.go (syncJob, enactJobFinished).
"""

from collections.abc import Iterator, Mapping
from datetime import datetime

import msgspec

from pybernetes.api.batch_v1 import Job, JobCondition, JobStatus, UncountedTerminatedPods
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Patch, RecordEvent, replacement_patch
from . import indexes, job_conditions
from .job_pods import is_indexed
from .tracking import Counts, Step, uncounted

UNCOUNTED_MAX = 500
"""The most uids in uncountedTerminatedPods: about 20 kB. Source: MaxUncountedPods."""


def write_status(
    job: Job,
    owned: list[Pod],
    steps: Mapping[str, Step],
    counts: Counts,
    new_interim: JobCondition | None,
    now: datetime,
) -> Iterator[Action]:
    """Write the status if it changed, and record Events for the transitions.

    `steps` has the step of each pod that had the finalizer, by uid. The finalizers of those with
    RELEASE have just been removed.

    `new_interim` is the FailureTarget or SuccessCriteriaMet that the Job has just reached, if any.
    """
    now = now.replace(microsecond=0)
    active = [pod for pod in owned if pods.is_active(pod)]
    status = msgspec.structs.replace(
        _with_counts(job, steps, counts),
        active=len(active),
        ready=sum(map(pods.is_ready, active)),
        terminating=sum(map(pods.is_terminating, owned)),
    )
    if status.start_time is None and not job.spec.suspend:
        status = msgspec.structs.replace(status, start_time=now)
    stored_interim = job_conditions.interim_condition(job)
    events: list[RecordEvent] = []
    if new_interim is not None:
        status = _with_condition(status, new_interim)
    elif stored_interim is not None:
        is_counted = all(step is Step.RELEASE for step in steps.values())
        if is_counted and not status.active and not status.terminating:
            status, events = _finish(job, status, stored_interim, now)
    elif job.spec.suspend and job_conditions.has_enough_successes(job, counts):
        pass  # deleting its pods completes the Job, so it is never suspended
    elif job.metadata.deletion_timestamp is None:
        status, events = _with_suspension(job, status, now)
    if status != job.status:
        yield Patch(job, {"status": _status_patch(status)}, subresource="status")
    yield from events


def _with_counts(job: Job, steps: Mapping[str, Step], counts: Counts) -> JobStatus:
    """Move released pods into the counters, and add finished pods to the uncounted lists.

    Kubernetes: `flushUncountedAndRemoveFinalizers`, `cleanUncountedPodsWithoutFinalizers`.
    """
    recorded = uncounted(job)  # status.uncountedTerminatedPods
    # Pods that still have the finalizer stay in the lists. Each other uid increments a counter.
    tracked_uids = {uid for uid, step in steps.items() if step is not Step.RELEASE}
    succeeded_uids = [uid for uid in recorded.succeeded if uid in tracked_uids]
    failed_uids = [uid for uid in recorded.failed if uid in tracked_uids]
    succeeded_total = job.status.succeeded + len(recorded.succeeded) - len(succeeded_uids)
    failed_total = job.status.failed + len(recorded.failed) - len(failed_uids)
    for uid, step in steps.items():
        if len(succeeded_uids) + len(failed_uids) >= UNCOUNTED_MAX:
            break
        if step is Step.FAILED:
            failed_uids.append(uid)
        elif step is Step.SUCCEEDED and not is_indexed(job.spec):
            # An Indexed Job records successes in completedIndexes instead.
            succeeded_uids.append(uid)
    failed_indexes = None
    if counts.failed_indexes is not None:
        failed_indexes = indexes.format(counts.failed_indexes)
    return msgspec.structs.replace(
        job.status,
        succeeded=counts.succeeded if is_indexed(job.spec) else succeeded_total,
        failed=failed_total,
        uncounted_terminated_pods=UncountedTerminatedPods(
            succeeded=tuple(succeeded_uids), failed=tuple(failed_uids)
        ),
        completed_indexes=indexes.format(counts.completed_indexes),
        failed_indexes=failed_indexes,
    )


def _finish(
    job: Job, status: JobStatus, interim: JobCondition, now: datetime
) -> tuple[JobStatus, list[RecordEvent]]:
    """Return the status with its Complete or Failed condition, and the Events for it.

    Kubernetes: `enactJobFinished`, `recordJobFinished`.
    """
    type_ = job_conditions.FINAL[interim.type]
    status = _with_condition(
        status, job_conditions.condition(type_, interim.reason, interim.message, now)
    )
    if type_ == "Failed":
        return status, [RecordEvent(job, "Warning", interim.reason, interim.message)]
    events = [RecordEvent(job, "Normal", "Completed", "Job completed")]
    if job.spec.completions is not None and status.succeeded > job.spec.completions:
        text = "Too many succeeded pods running after completion count reached"
        events.insert(0, RecordEvent(job, "Warning", "TooManySucceededPods", text))
    end = max(now, status.start_time or now)  # an earlier leader's clock may have been ahead
    return msgspec.structs.replace(status, completion_time=end), events


def _with_suspension(
    job: Job, status: JobStatus, now: datetime
) -> tuple[JobStatus, list[RecordEvent]]:
    """Update the Suspended condition; startTime is reset when the Job resumes."""
    before = next(
        (condition for condition in status.conditions if condition.type == "Suspended"), None
    )
    is_suspended = before is not None and before.status == "True"
    if bool(job.spec.suspend) == is_suspended:
        return status, []
    reason, condition_status = ("Suspended", "True") if job.spec.suspend else ("Resumed", "False")
    text = f"Job {reason.lower()}"
    condition = job_conditions.condition(
        "Suspended", f"Job{reason}", text, now, status=condition_status
    )
    start = None if job.spec.suspend else now
    status = msgspec.structs.replace(_with_condition(status, condition), start_time=start)
    return status, [RecordEvent(job, "Normal", reason, text)]


def _with_condition(status: JobStatus, new: JobCondition) -> JobStatus:
    """Return the status with a condition set, keeping its position if it exists."""
    conditions = [new if old.type == new.type else old for old in status.conditions]
    if new not in conditions:
        conditions.append(new)
    return msgspec.structs.replace(status, conditions=tuple(conditions))


def _status_patch(status: JobStatus) -> Json:
    """Return a merge patch that also clears the empty lists of uncountedTerminatedPods."""
    recorded = status.uncounted_terminated_pods or UncountedTerminatedPods()
    return replacement_patch(status) | {"uncountedTerminatedPods": replacement_patch(recorded)}
