"""Computes the next time of a cron schedule, across daylight saving time changes.

A skipped local time does not fire that day; a repeated one fires twice. Source:
github.com/robfig/cron v3, spec.go and constantdelay.go.

Differs: a day that starts at 01:00 is treated like any other; robfig/cron skips it east of
Greenwich.
"""

from datetime import UTC, date, datetime, time, timedelta, tzinfo

from .cron import Schedule

YEARS_MAX = 5
"""Search limit for schedules that never fire, such as 31 February."""


def next_time(schedule: Schedule, after: datetime, zone: tzinfo = UTC) -> datetime | None:
    """Return the next scheduled time after `after`, in UTC; None if there is none."""
    after = after.astimezone(UTC).replace(microsecond=0)
    if schedule.every_ns:  # a fixed interval, such as `@every 1h`
        return after + timedelta(seconds=max(1, schedule.every_ns // 10**9))
    candidate = after.replace(second=0) + timedelta(minutes=1)
    last_year = candidate.astimezone(zone).year + YEARS_MAX
    while (local := candidate.astimezone(zone)).year <= last_year:
        if local.month not in schedule.months:
            next_month = date(local.year + local.month // 12, local.month % 12 + 1, 1)
            candidate = _start_of_day(next_month, zone)
        elif not _matches_day(schedule, local.date()):
            candidate = _start_of_day(local.date() + timedelta(days=1), zone)
        elif local.hour not in schedule.hours:
            candidate += timedelta(minutes=60 - local.minute)
        elif local.minute not in schedule.minutes:
            candidate += timedelta(minutes=1)
        else:
            return candidate
    return None


def _start_of_day(day: date, zone: tzinfo) -> datetime:
    """Return the first moment of a day, which is not always midnight."""
    return datetime.combine(day, time(), zone).astimezone(UTC)


def _matches_day(schedule: Schedule, day: date) -> bool:
    """Whether a date matches the day-of-month and day-of-week fields.

    If one of them is `*` (`is_any_day`), both must match. Otherwise either is enough.
    """
    weekday = day.isoweekday() % 7  # Sunday is 0 in cron
    matches = (day.day in schedule.days, weekday in schedule.weekdays)
    return all(matches) if schedule.is_any_day else any(matches)
