"""Computes a CronJob's due and next scheduled times.

Source: Kubernetes pkg/controller/cronjob/utils.go (mostRecentScheduleTime).
"""

from datetime import UTC, datetime, timedelta, tzinfo

from pybernetes.api.batch_v1 import CronJob
from pybernetes.formats import cron
from pybernetes.formats.cron_times import next_time
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass

_MINUTE = timedelta(minutes=1)

MISSED_MAX = 100
"""The missed-start threshold; exceeding it indicates clock skew or a long controller outage."""


@dataclass(frozen=True, slots=True)
class Due:
    """The most recent unmet scheduled time; earlier missed starts are skipped."""

    at: datetime
    missed: int
    """The approximate number of missed starts, this one included."""


def schedule_of(cronjob: CronJob) -> tuple[cron.Schedule, tzinfo]:
    """Return the schedule and its time zone. Raises ValueError if either is invalid."""
    text = cronjob.spec.schedule
    zone = cronjob.spec.time_zone
    if text.startswith(("TZ=", "CRON_TZ=")):  # legacy syntax that validation now rejects
        setting, _, text = text.partition(" ")
        zone = setting.partition("=")[2]
    return cron.parse(text.strip()), zone_of(zone)


def zone_of(name: str | None) -> tzinfo:
    """Return the named time zone, UTC by default. Raises ValueError if it is unknown."""
    if not name:
        return UTC
    from zoneinfo import ZoneInfo

    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(f"unknown time zone {name}") from None


def due(cronjob: CronJob, now: datetime, schedule_changed_at: datetime | None = None) -> Due | None:
    """Return the start that is due, or None. Raises ValueError if the schedule never fires.

    Scheduled times before `schedule_changed_at` are ignored.

    Kubernetes: `nextScheduleTime`, `mostRecentScheduleTime`.
    """
    schedule, zone = schedule_of(cronjob)
    last_start = _last_start(cronjob, now)
    earliest = max(last_start, schedule_changed_at or last_start)
    deadline_s = cronjob.spec.starting_deadline_seconds
    if deadline_s is not None:
        earliest = max(earliest, now - timestamps.span(deadline_s))
    if schedule.every_ns:  # `@every <duration>`, which counts from the last start
        step = _step(schedule)
        whole_steps = (now - last_start) // step
        newest = last_start + whole_steps * step
        if newest <= earliest:
            return None
        # The number of steps from `earliest` to `newest`; the double negation rounds it up.
        return Due(newest, missed=-((earliest - newest) // step))
    first = next_time(schedule, earliest, zone)
    if first is None:  # the message is Kubernetes' for a schedule that never fires
        raise ValueError("time difference between two schedules is less than 1 second")
    if first > now:
        return None
    # Estimate the missed starts as if all were as far apart as the first two.
    second = next_time(schedule, first, zone)
    missed = 1 if second is None else max(0, (now - first) // (second - first)) + 1
    return Due(_last_scheduled_time(schedule, zone, first, now), missed)


def next_start(cronjob: CronJob, now: datetime) -> datetime | None:
    """Return the first start after now. Kubernetes: `nextScheduleTimeDuration`."""
    schedule, zone = schedule_of(cronjob)
    if not schedule.every_ns:
        return next_time(schedule, now, zone)
    step = _step(schedule)
    last_start = _last_start(cronjob, now)
    return last_start + ((now - last_start) // step + 1) * step


def _last_scheduled_time(
    schedule: cron.Schedule, zone: tzinfo, first: datetime, now: datetime
) -> datetime:
    """Return the last scheduled time up to now, given an earlier one, `first`.

    A schedule can only tell its next time, and stepping through a long outage would be slow. So
    this is a binary search: `newest` is a scheduled time, and none lies between `upper_bound` and
    now.
    """
    newest = first
    upper_bound = now
    while upper_bound - newest >= _MINUTE:
        middle = newest + (upper_bound - newest) / 2
        next_run = next_time(schedule, middle, zone)
        if next_run is None or next_run > now:
            upper_bound = middle
        else:
            newest = next_run
    return newest


def _step(schedule: cron.Schedule) -> timedelta:
    """Return the interval of an `@every` schedule in whole seconds, at least one."""
    return timedelta(seconds=max(1, schedule.every_ns // 10**9))


def _last_start(cronjob: CronJob, now: datetime) -> datetime:
    """Return the last schedule time, or else the CronJob's creation time."""
    return cronjob.status.last_schedule_time or cronjob.metadata.creation_timestamp or now
