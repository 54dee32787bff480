"""The CronJob reconciler: creates one Job for each scheduled time, never two.

A Job's name and an annotation record its scheduled time, so the controller recognizes the Job after
a crash.

Source: Kubernetes pkg/controller/cronjob (cronjob_controllerv2.go, utils.go).
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta

import msgspec

from pybernetes.api.batch_v1 import CronJob, CronJobStatus, Job
from pybernetes.api.core_v1 import ObjectReference
from pybernetes.machinery import timestamps
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..actions import (
    Action,
    Announce,
    Create,
    Delete,
    Patch,
    RecheckAt,
    WriteEvents,
    tree_of,
    whole,
)
from ..ownership import controller_of, controller_reference
from . import job_conditions, schedules

SCHEDULED = "batch.kubernetes.io/cronjob-scheduled-timestamp"
SKEW = timedelta(milliseconds=100)
"""Requeue this long after the scheduled time, to allow for clock skew.

Source: nextScheduleDelta.
"""

LOOK_AFTER = timedelta(minutes=10)
"""The maximum requeue delay: timers pause while a machine is suspended, and clocks can be reset."""

_ALWAYS = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    cronjob: CronJob
    jobs: tuple[Job, ...]
    """The Jobs that the CronJob controls."""
    occupant: Job | None
    """An existing Job with the name of the due Job, regardless of its owner."""
    now: datetime
    set_at: datetime | None = None
    """When the schedule was last changed, if the change was observed."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete old Jobs, update the status, then create the Job that is due."""
    owner = seen.cronjob
    yield from _thin_out(owner, seen.jobs)
    status, events = _followed(seen)
    yield from events
    if owner.metadata.deletion_timestamp is not None or owner.spec.suspend:
        yield from _report(owner, status)
        return
    try:
        due = schedules.due(owner, seen.now, seen.set_at)
        next_start = schedules.next_start(owner, seen.now)
    except ValueError as error:
        yield from _report(owner, status)
        yield _refused(owner, error)
        return
    if "TZ" in owner.spec.schedule:
        text = (
            f'CRON_TZ or TZ used in schedule "{owner.spec.schedule}" is not officially supported, '
            "see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more "
            "details"
        )
        yield Announce(owner, "Warning", "UnsupportedSchedule", text)
    if due is None or due.at <= (status.last_schedule_time or _ALWAYS):
        yield from _report(owner, status)
    else:
        yield from _start(seen, due, status)
    if next_start is not None:
        yield RecheckAt(min(next_start + SKEW, seen.now + LOOK_AFTER))


def name_at(owner: CronJob, moment: datetime) -> str:
    """Return the deterministic Job name for a scheduled time."""
    return f"{owner.metadata.name}-{int(moment.timestamp()) // 60}"


def due_name(owner: CronJob, now: datetime, set_at: datetime | None = None) -> str:
    """Return the name of the Job that is due; empty if none is."""
    try:
        due = schedules.due(owner, now, set_at)
    except ValueError:
        return ""
    return "" if due is None else name_at(owner, due.at)


def _followed(seen: Observed) -> tuple[CronJobStatus, list[Announce]]:
    """Return the status updated from the current Jobs, and the Events to record."""
    owner, status = seen.cronjob, seen.cronjob.status
    known, present = {ref.uid for ref in status.active}, set[str]()
    begun: list[ObjectReference] = []
    over: set[str] = set()
    events: list[Announce] = []
    for job in seen.jobs:
        uid, name, ended = job.metadata.uid, job.metadata.name, job_conditions.finished(job)
        present.add(uid)
        is_ours = uid in known or _is_news(owner, job)
        if ended is not None:
            over.add(uid)
            if is_ours:
                text = f"Saw completed job: {name}, condition: {ended.type}"
                events.append(Announce(owner, "Normal", "SawCompletedJob", text))
        elif not is_ours:
            text = f"Saw a job that the controller did not create or forgot: {name}"
            events.append(Announce(owner, "Warning", "UnexpectedJob", text))
        elif uid not in known:
            begun.append(_reference(job))
    for ref in status.active:
        if ref.uid not in present:
            text = f"Active job went missing: {ref.name}"
            events.append(Announce(owner, "Normal", "MissingJob", text))
    successes = [job.status.completion_time for job in seen.jobs]
    new = msgspec.structs.replace(
        status,
        active=(*(ref for ref in status.active if ref.uid in present - over), *begun),
        last_schedule_time=_latest(status.last_schedule_time, *_starts(owner, seen.jobs)),
        last_successful_time=_latest(status.last_successful_time, *successes),
    )
    return new, events


def _starts(owner: CronJob, jobs: Iterable[Job]) -> Iterator[datetime]:
    """Yield the scheduled times of created Jobs that the status does not record yet."""
    return (_made_for(owner, job) for job in jobs if _is_news(owner, job))


def _latest(*moments: datetime | None) -> datetime | None:
    return max((moment for moment in moments if moment is not None), default=None)


def _start(seen: Observed, due: schedules.Due, status: CronJobStatus) -> Iterator[Action]:
    """Create the Job that is due, subject to concurrencyPolicy."""
    owner = seen.cronjob
    if due.missed > schedules.MISSED_MAX:
        text = (
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check "
            "clock skew"
        )
        yield Announce(owner, "Warning", "TooManyMissedTimes", text)
    if seen.occupant is not None:
        ref = controller_of(seen.occupant.metadata)
        if ref is not None and ref.uid == owner.metadata.uid:  # two starts within a minute
            status = msgspec.structs.replace(status, last_schedule_time=due.at)
        yield from _report(owner, status)
        return
    if status.active and owner.spec.concurrency_policy == "Forbid":
        yield from _report(owner, status)
        text = (
            "Not starting job because prior execution is running and concurrency policy is Forbid"
        )
        yield Announce(owner, "Normal", "JobAlreadyActive", text)
        return
    if owner.spec.concurrency_policy == "Replace":
        replaced = {ref.uid for ref in status.active}
        yield from _delete(owner, (job for job in seen.jobs if job.metadata.uid in replaced))
        status = msgspec.structs.replace(status, active=())
    yield from _report(owner, status)
    said = WriteEvents(
        owner,
        "SuccessfulCreate",
        "Created job {name}",
        "FailedCreate",
        "Error creating job: {error}",
    )
    yield Create(Job, new_job(owner, due.at), said)


def new_job(owner: CronJob, moment: datetime) -> Json:
    """Return the Job manifest for a scheduled time."""
    template = owner.spec.job_template
    zone = schedules.zone_of(owner.spec.time_zone)
    stamp = moment.astimezone(zone).isoformat(timespec="seconds").replace("+00:00", "Z")
    meta: Json = {
        "name": name_at(owner, moment),
        "namespace": owner.metadata.namespace,
        "labels": dict(template.metadata.labels),
        "annotations": {**template.metadata.annotations, SCHEDULED: stamp},
        "ownerReferences": [controller_reference(owner)],
    }
    return {
        "metadata": {key: value for key, value in meta.items() if value},
        "spec": tree_of(template.spec),
    }


def _is_news(owner: CronJob, job: Job) -> bool:
    """Whether the controller created this Job but has not recorded it in the status yet."""
    return _made_for(owner, job) > (owner.status.last_schedule_time or _ALWAYS)


def _made_for(owner: CronJob, job: Job) -> datetime:
    """Return a Job's scheduled time; datetime.min if this controller did not create it."""
    try:
        moment = timestamps.parse(job.metadata.annotations.get(SCHEDULED, ""))
    except ValueError:
        return _ALWAYS
    return moment if job.metadata.name == name_at(owner, moment) else _ALWAYS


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


def _thin_out(owner: CronJob, jobs: Iterable[Job]) -> Iterator[Action]:
    """Delete finished Jobs beyond the history limits, once the status records their start."""
    ended: dict[str, list[Job]] = {"Complete": [], "Failed": []}
    for job in jobs:
        final = job_conditions.finished(job)
        is_going = job.metadata.deletion_timestamp is not None
        if final is not None and not is_going and not _is_news(owner, job):
            ended[final.type].append(job)
    limits = {
        "Complete": owner.spec.successful_jobs_history_limit,
        "Failed": owner.spec.failed_jobs_history_limit,
    }
    for type_, found in ended.items():
        limit = limits[type_]
        if limit is not None and len(found) > limit:
            oldest = sorted(found, key=_age)[: len(found) - limit]
            yield from _delete(owner, oldest)


def _age(job: Job) -> tuple[bool, datetime, str]:
    start = job.status.start_time
    return start is None, start or _ALWAYS, job.metadata.name


def _delete(owner: CronJob, jobs: Iterable[Job]) -> Iterator[Action]:
    said = WriteEvents(
        owner, "SuccessfulDelete", "Deleted job {name}", "FailedDelete", "Deleted job: {error}"
    )
    for job in jobs:
        yield Delete(job, propagation="Background", said=said)


def _report(owner: CronJob, status: CronJobStatus) -> Iterator[Action]:
    if status != owner.status:
        yield Patch(owner, {"status": whole(status)}, subresource="status")


def _refused(owner: CronJob, error: ValueError) -> Announce:
    """Return the warning Event for an invalid schedule or time zone."""
    schedule, zone = owner.spec.schedule, owner.spec.time_zone
    try:
        schedules.zone_of(zone)
    except ValueError as unknown:
        return Announce(
            owner, "Warning", "UnknownTimeZone", f'invalid timeZone: "{zone}": {unknown}'
        )
    try:
        schedules.schedule_of(owner)
    except ValueError:
        text = f'unparseable schedule: "{schedule}" : {error}'
        return Announce(owner, "Warning", "UnparseableSchedule", text)
    return Announce(owner, "Warning", "InvalidSchedule", f"invalid schedule: {schedule} : {error}")
