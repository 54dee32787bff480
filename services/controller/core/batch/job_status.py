"""Computes a Job's status: counts, indexes and ordered conditions.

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
from .job_pods import is_indexed, is_terminating
from .tracking import Counts, Step, uncounted

UNCOUNTED_MAX = 500
"""The most uids in uncountedTerminatedPods: about 20 kB. Source: MaxUncountedPods."""


def report(
    job: Job,
    mine: list[Pod],
    steps: Mapping[str, Step],
    counts: Counts,
    new: JobCondition | None,
    now: datetime,
) -> Iterator[Action]:
    """Write the status if it changed, and record Events for the transitions.

    Pods whose step is RELEASE have already lost their finalizer. `new` is the condition that the
    Job has just reached.
    """
    now = now.replace(microsecond=0)
    active = [pod for pod in mine if pods.is_active(pod)]
    status = msgspec.structs.replace(
        _counted(job, steps, counts),
        active=len(active),
        ready=sum(map(pods.is_ready, active)),
        terminating=sum(map(is_terminating, mine)),
    )
    if status.start_time is None and not job.spec.suspend:
        status = msgspec.structs.replace(status, start_time=now)
    reached = job_conditions.interim(job)
    events: list[RecordEvent] = []
    if new is not None:
        status = _with(status, new)
    elif reached is not None:
        is_counted = all(step is Step.RELEASE for step in steps.values())
        if is_counted and not status.active and not status.terminating:
            status, events = _ended(job, status, reached, now)
    elif job.metadata.deletion_timestamp is None:
        status, events = _suspended(job, status, now)
    if status != job.status:
        yield Patch(job, {"status": _tree(status)}, subresource="status")
    yield from events


def _counted(job: Job, steps: Mapping[str, Step], counts: Counts) -> JobStatus:
    """Move released pods into the counters, and add finished pods to the uncounted lists."""
    recorded = uncounted(job)
    held = {uid for uid, step in steps.items() if step is not Step.RELEASE}
    succeeded = [uid for uid in recorded.succeeded if uid in held]
    failed = [uid for uid in recorded.failed if uid in held]
    now_succeeded = job.status.succeeded + len(recorded.succeeded) - len(succeeded)
    now_failed = job.status.failed + len(recorded.failed) - len(failed)
    room = UNCOUNTED_MAX - len(succeeded) - len(failed)
    for uid, step in steps.items():
        listed = {Step.SUCCEEDED: succeeded, Step.FAILED: failed}.get(step)
        if listed is None or room <= 0 or (listed is succeeded and is_indexed(job.spec)):
            continue
        listed.append(uid)
        room -= 1
    failed_indexes = None
    if counts.failed_indexes is not None:
        failed_indexes = indexes.format(counts.failed_indexes)
    return msgspec.structs.replace(
        job.status,
        succeeded=counts.succeeded if is_indexed(job.spec) else now_succeeded,
        failed=now_failed,
        uncounted_terminated_pods=UncountedTerminatedPods(
            succeeded=tuple(succeeded), failed=tuple(failed)
        ),
        completed_indexes=indexes.format(counts.completed_indexes),
        failed_indexes=failed_indexes,
    )


def _ended(
    job: Job, status: JobStatus, reached: JobCondition, now: datetime
) -> tuple[JobStatus, list[RecordEvent]]:
    type_ = job_conditions.FINAL[reached.type]
    status = _with(status, job_conditions.condition(type_, reached.reason, reached.message, now))
    if type_ == "Failed":
        return status, [RecordEvent(job, "Warning", reached.reason, reached.message)]
    events = [RecordEvent(job, "Normal", "Completed", "Job completed")]
    if job.spec.completions is not None and status.succeeded > job.spec.completions:
        text = "Too many succeeded pods running after completion count reached"
        events.insert(0, RecordEvent(job, "Warning", "TooManySucceededPods", text))
    return msgspec.structs.replace(status, completion_time=now), events


def _suspended(job: Job, status: JobStatus, now: datetime) -> tuple[JobStatus, list[RecordEvent]]:
    """Update the Suspended condition; startTime is reset when the Job resumes."""
    before = next((found for found in status.conditions if found.type == "Suspended"), None)
    is_halted = before is not None and before.status == "True"
    if bool(job.spec.suspend) == is_halted:
        return status, []
    word, said = ("Suspended", "True") if job.spec.suspend else ("Resumed", "False")
    text = f"Job {word.lower()}"
    found = job_conditions.condition("Suspended", f"Job{word}", text, now, status=said)
    start = None if job.spec.suspend else now
    status = msgspec.structs.replace(_with(status, found), start_time=start)
    return status, [RecordEvent(job, "Normal", word, text)]


def _with(status: JobStatus, new: JobCondition) -> JobStatus:
    """Return the status with a condition set, keeping its position if it exists."""
    found = [new if each.type == new.type else each for each in status.conditions]
    if new not in found:
        found.append(new)
    return msgspec.structs.replace(status, conditions=tuple(found))


def _tree(status: JobStatus) -> Json:
    """Return a merge patch that also clears the empty lists of uncountedTerminatedPods."""
    recorded = status.uncounted_terminated_pods or UncountedTerminatedPods()
    return replacement_patch(status) | {"uncountedTerminatedPods": replacement_patch(recorded)}
