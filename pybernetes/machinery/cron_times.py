"""Computes the next time of a cron schedule, across daylight saving time changes.

A time that the clock skips does not come that day; one that the clock shows twice comes twice.
Source: github.com/robfig/cron v3, spec.go and constantdelay.go.
Differs: a day that begins at one o'clock is a day like others; there it is passed over east of
Greenwich.
"""

from datetime import UTC, date, datetime, time, timedelta, tzinfo

from .cron import Schedule

YEARS_MAX = 5
"""What has not come by then never does: 31 February."""


def following(schedule: Schedule, after: datetime, zone: tzinfo = UTC) -> datetime | None:
    """Return the first time after a moment, in UTC; None if there never is one."""
    after = after.astimezone(UTC).replace(microsecond=0)
    if schedule.every_ns:
        return after + timedelta(seconds=max(1, schedule.every_ns // 10**9))
    moment = after.replace(second=0) + timedelta(minutes=1)
    last_year = moment.astimezone(zone).year + YEARS_MAX
    while (shown := moment.astimezone(zone)).year <= last_year:
        if shown.month not in schedule.months:
            months = 12 * shown.year + shown.month
            moment = _begin(date(months // 12, months % 12 + 1, 1), zone)
        elif not _is_on(schedule, shown.date()):
            moment = _begin(shown.date() + timedelta(days=1), zone)
        elif shown.hour not in schedule.hours:
            moment += timedelta(minutes=60 - shown.minute)
        elif shown.minute not in schedule.minutes:
            moment += timedelta(minutes=1)
        else:
            return moment
    return None


def _begin(day: date, zone: tzinfo) -> datetime:
    """Return the first moment of a day, which is not always midnight."""
    return datetime.combine(day, time(), zone).astimezone(UTC)


def _is_on(schedule: Schedule, day: date) -> bool:
    """Whether a day fits: in both ways, or in either if both are restricted."""
    fits = (day.day in schedule.days, day.isoweekday() % 7 in schedule.weekdays)
    return all(fits) if schedule.is_any_day else any(fits)
