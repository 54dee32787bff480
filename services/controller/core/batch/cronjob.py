"""The CronJob reconciler: creates one Job for each scheduled time, never two.

A Job's name and an annotation record its scheduled time, so the controller recognizes the Job after
a crash. A new Job is "unrecorded" until the next reconcile, which finds it and adds it to the
CronJob's `status.active` and `status.lastScheduleTime`.

Source: Kubernetes pkg/controller/cronjob (cronjob_controllerv2.go, utils.go).
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta

import msgspec

from pybernetes.api.batch_v1 import CronJob, CronJobStatus, Job
from pybernetes.api.core_v1 import ObjectReference
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import (
    Action,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
    WriteEvents,
    replacement_patch,
    tree_of,
)
from ..ownership import controller_of, controller_reference
from . import job_conditions, schedules

SCHEDULED_ANNOTATION = "batch.kubernetes.io/cronjob-scheduled-timestamp"
SKEW = timedelta(milliseconds=100)
"""Requeue this long after the scheduled time, to allow for clock skew.

Source: nextScheduleDelta.
"""

REQUEUE_MAX = timedelta(minutes=10)
"""The maximum requeue delay: timers pause while a machine is suspended, and clocks can be reset."""

_MIN_TIME = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    cronjob: CronJob
    jobs: tuple[Job, ...]
    """The Jobs that the CronJob controls."""
    existing_job: Job | None
    """An existing Job with the name of the due Job, regardless of its owner."""
    now: datetime
    schedule_changed_at: datetime | None = None
    """When the schedule was last changed, if the change was observed."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Update the status, create the Job that is due, and delete old Jobs.

    The creation and the deletions share a `Batch`, so that a full quota does not prevent the
    deletions, and a refused deletion does not prevent the new Job.

    Kubernetes: `sync`.
    """
    deletions = tuple(_prune_history(observed.cronjob, observed.jobs))
    for action in _follow_schedule(observed):
        if deletions and isinstance(action, Create):
            yield Batch((action, *deletions))
            deletions = ()
        else:
            yield action
    if deletions:
        yield Batch(deletions)


def _follow_schedule(observed: Observed) -> Iterator[Action]:
    """Update the status, start the Job that is due, and requeue for the next one.

    Kubernetes: `syncCronJob`.
    """
    cronjob = observed.cronjob
    status, events = _updated_status(observed)
    yield from events
    if cronjob.metadata.deletion_timestamp is not None or cronjob.spec.suspend:
        yield from _write_status(cronjob, status)
        return
    try:
        due = schedules.due(cronjob, observed.now, observed.schedule_changed_at)
        next_start = schedules.next_start(cronjob, observed.now)
    except ValueError as error:
        yield from _write_status(cronjob, status)
        yield _invalid_schedule_event(cronjob, error)
        return
    if "TZ" in cronjob.spec.schedule:
        text = (
            f'CRON_TZ or TZ used in schedule "{cronjob.spec.schedule}" is not officially '
            "supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ "
            "for more details"
        )
        yield RecordEvent(cronjob, "Warning", "UnsupportedSchedule", text)
    last_scheduled_at = status.last_schedule_time or _MIN_TIME
    if due is None or due.at <= last_scheduled_at:
        yield from _write_status(cronjob, status)
    else:
        yield from _start_due_job(observed, due, status)
    if next_start is not None:
        yield RecheckAt(min(next_start + SKEW, observed.now + REQUEUE_MAX))


def name_at(cronjob: CronJob, scheduled_at: datetime) -> str:
    """Return the Job name for a scheduled time, which ends in the minutes since the epoch.

    Kubernetes: `getJobName`.
    """
    return f"{cronjob.metadata.name}-{int(scheduled_at.timestamp()) // 60}"


def due_name(cronjob: CronJob, now: datetime, schedule_changed_at: datetime | None = None) -> str:
    """Return the name of the Job that is due, or ""."""
    try:
        due = schedules.due(cronjob, now, schedule_changed_at)
    except ValueError:
        return ""
    return "" if due is None else name_at(cronjob, due.at)


def _updated_status(observed: Observed) -> tuple[CronJobStatus, list[RecordEvent]]:
    """Return the status updated from the current Jobs, and the Events to record.

    Kubernetes: `cleanupFinishedJobs`.
    """
    cronjob = observed.cronjob
    status = observed.cronjob.status
    active_uids = {ref.uid for ref in status.active}
    existing_uids = set[str]()
    newly_active: list[ObjectReference] = []
    finished_uids: set[str] = set()
    job_events: list[RecordEvent] = []
    for job in observed.jobs:
        uid = job.metadata.uid
        name = job.metadata.name
        final_condition = job_conditions.final_condition(job)
        existing_uids.add(uid)
        is_expected = uid in active_uids or _is_unrecorded(cronjob, job)
        if final_condition is not None:
            finished_uids.add(uid)
            if is_expected:
                text = f"Saw completed job: {name}, condition: {final_condition.type}"
                job_events.append(RecordEvent(cronjob, "Normal", "SawCompletedJob", text))
        elif not is_expected:
            text = f"Saw a job that the controller did not create or forgot: {name}"
            job_events.append(RecordEvent(cronjob, "Warning", "UnexpectedJob", text))
        elif uid not in active_uids:
            newly_active.append(_reference(job))
    for ref in status.active:
        if ref.uid not in existing_uids:
            text = f"Active job went missing: {ref.name}"
            job_events.append(RecordEvent(cronjob, "Normal", "MissingJob", text))
    running_uids = existing_uids - finished_uids
    still_active = [ref for ref in status.active if ref.uid in running_uids]
    completion_times = [job.status.completion_time for job in observed.jobs]
    new_status = msgspec.structs.replace(
        status,
        active=(*still_active, *newly_active),
        last_schedule_time=_latest(
            status.last_schedule_time, *_unrecorded_starts(cronjob, observed.jobs)
        ),
        last_successful_time=_latest(status.last_successful_time, *completion_times),
    )
    return new_status, job_events


def _unrecorded_starts(cronjob: CronJob, jobs: Iterable[Job]) -> Iterator[datetime]:
    """Yield the scheduled times of created Jobs that the status does not record yet."""
    return (_scheduled_time(cronjob, job) for job in jobs if _is_unrecorded(cronjob, job))


def _latest(*moments: datetime | None) -> datetime | None:
    return max((timestamp for timestamp in moments if timestamp is not None), default=None)


def _start_due_job(
    observed: Observed, due: schedules.Due, status: CronJobStatus
) -> Iterator[Action]:
    """Create the Job that is due, subject to concurrencyPolicy."""
    cronjob = observed.cronjob
    if due.missed > schedules.MISSED_MAX:
        text = (
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check "
            "clock skew"
        )
        yield RecordEvent(cronjob, "Warning", "TooManyMissedTimes", text)
    if observed.existing_job is not None:
        # The due Job's name is taken, so nothing is created. If the Job with that name is ours, two
        # scheduled times fell within one minute, and it counts for both.
        ref = controller_of(observed.existing_job.metadata)
        if ref is not None and ref.uid == cronjob.metadata.uid:
            status = msgspec.structs.replace(status, last_schedule_time=due.at)
        yield from _write_status(cronjob, status)
        return
    if status.active and cronjob.spec.concurrency_policy == "Forbid":
        yield from _write_status(cronjob, status)
        text = (
            "Not starting job because prior execution is running and concurrency policy is Forbid"
        )
        yield RecordEvent(cronjob, "Normal", "JobAlreadyActive", text)
        return
    if cronjob.spec.concurrency_policy == "Replace":
        replaced = {ref.uid for ref in status.active}
        yield from _delete_jobs(
            cronjob, (job for job in observed.jobs if job.metadata.uid in replaced)
        )
        status = msgspec.structs.replace(status, active=())
    yield from _write_status(cronjob, status)
    events = WriteEvents(
        about=cronjob,
        reason="SuccessfulCreate",
        message="Created job {name}",
        reason_failed="FailedCreate",
        message_failed="Error creating job: {error}",
    )
    yield Create(Job, new_job(cronjob, due.at), events)


def new_job(cronjob: CronJob, scheduled_at: datetime) -> Json:
    """Return the Job manifest for a scheduled time. Kubernetes: `getJobFromTemplate2`."""
    template = cronjob.spec.job_template
    zone = schedules.zone_of(cronjob.spec.time_zone)
    stamp = scheduled_at.astimezone(zone).isoformat(timespec="seconds").replace("+00:00", "Z")
    meta: Json = {
        "name": name_at(cronjob, scheduled_at),
        "namespace": cronjob.metadata.namespace,
        "labels": dict(template.metadata.labels),
        "annotations": {**template.metadata.annotations, SCHEDULED_ANNOTATION: stamp},
        "ownerReferences": [controller_reference(cronjob)],
    }
    return {
        "metadata": {key: value for key, value in meta.items() if value},
        "spec": tree_of(template.spec),
    }


def _is_unrecorded(cronjob: CronJob, job: Job) -> bool:
    """Whether the controller created this Job but has not recorded it in the status yet."""
    return _scheduled_time(cronjob, job) > (cronjob.status.last_schedule_time or _MIN_TIME)


def _scheduled_time(cronjob: CronJob, job: Job) -> datetime:
    """Return a Job's scheduled time; datetime.min if this controller did not create it."""
    try:
        scheduled_at = timestamps.parse(job.metadata.annotations.get(SCHEDULED_ANNOTATION, ""))
    except ValueError:
        return _MIN_TIME
    return scheduled_at if job.metadata.name == name_at(cronjob, scheduled_at) else _MIN_TIME


def _reference(job: Job) -> ObjectReference:
    meta = job.metadata
    return ObjectReference(
        api_version=job.resource.api_version,
        kind=job.resource.kind,
        namespace=meta.namespace,
        name=meta.name,
        uid=meta.uid,
        resource_version=meta.resource_version,
    )


def _prune_history(cronjob: CronJob, jobs: Iterable[Job]) -> Iterator[Delete]:
    """Delete finished Jobs beyond the history limits, once the status records their start.

    Kubernetes: `removeOldestJobs`.
    """
    finished: dict[str, list[Job]] = {"Complete": [], "Failed": []}
    for job in jobs:
        final = job_conditions.final_condition(job)
        is_terminating = job.metadata.deletion_timestamp is not None
        if final is not None and not is_terminating and not _is_unrecorded(cronjob, job):
            finished[final.type].append(job)
    limits = {
        "Complete": cronjob.spec.successful_jobs_history_limit,
        "Failed": cronjob.spec.failed_jobs_history_limit,
    }
    for type_, finished_jobs in finished.items():
        limit = limits[type_]
        if limit is not None and len(finished_jobs) > limit:
            oldest = sorted(finished_jobs, key=_oldest_first)[: len(finished_jobs) - limit]
            yield from _delete_jobs(cronjob, oldest)


def _oldest_first(job: Job) -> tuple[bool, datetime, str]:
    start = job.status.start_time
    is_unstarted = start is None  # such Jobs sort last
    return is_unstarted, start or _MIN_TIME, job.metadata.name


def _delete_jobs(cronjob: CronJob, jobs: Iterable[Job]) -> Iterator[Delete]:
    """Delete Jobs, and in the background their pods. Kubernetes: `deleteJob`."""
    events = WriteEvents(
        about=cronjob,
        reason="SuccessfulDelete",
        message="Deleted job {name}",
        reason_failed="FailedDelete",
        message_failed="Deleted job: {error}",
    )
    for job in jobs:
        yield Delete(job, propagation="Background", events=events)


def _write_status(cronjob: CronJob, status: CronJobStatus) -> Iterator[Action]:
    if status != cronjob.status:
        yield Patch(cronjob, {"status": replacement_patch(status)}, subresource="status")


def _invalid_schedule_event(cronjob: CronJob, error: ValueError) -> RecordEvent:
    """Return the warning Event for an invalid schedule or time zone.

    Both are parsed again, only to find out which of them caused `error`.
    """
    schedule = cronjob.spec.schedule
    zone = cronjob.spec.time_zone
    try:
        schedules.zone_of(zone)
    except ValueError as unknown:
        return RecordEvent(
            cronjob, "Warning", "UnknownTimeZone", f'invalid timeZone: "{zone}": {unknown}'
        )
    try:
        schedules.schedule_of(cronjob)
    except ValueError:
        text = f'unparseable schedule: "{schedule}" : {error}'
        return RecordEvent(cronjob, "Warning", "UnparseableSchedule", text)
    return RecordEvent(
        cronjob, "Warning", "InvalidSchedule", f"invalid schedule: {schedule} : {error}"
    )
