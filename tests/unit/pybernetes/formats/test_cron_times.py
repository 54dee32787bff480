"""The next time of a cron schedule, in real time zones."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from pybernetes.formats import cron
from pybernetes.formats.cron_times import next_time


def times(schedule: str, after: str, zone: str, count: int = 1) -> list[str]:
    """Return the next times of a schedule, in the zone's local time."""
    fire_time: datetime | None = datetime.fromisoformat(after)
    results = []
    for _ in range(count):
        assert fire_time is not None
        fire_time = next_time(cron.parse(schedule), fire_time, ZoneInfo(zone))
        assert fire_time is not None
        results.append(fire_time.astimezone(ZoneInfo(zone)).isoformat(timespec="minutes"))
    return results


@pytest.mark.parametrize(
    ("schedule", "after", "expected"),
    [
        ("0/15 * * * *", "2012-07-09T14:45", "2012-07-09T15:00"),
        ("20-35/15 * * * *", "2012-07-09T23:46", "2012-07-10T00:20"),
        ("0 0 9 4 *", "2012-07-09T23:35", "2013-04-09T00:00"),
        ("0 0 * 2 Mon", "2012-07-09T23:35", "2013-02-04T00:00"),
        ("0 0 29 2 *", "2012-07-09T23:35", "2016-02-29T00:00"),
        ("0 0 1,15 * Mon", "2012-07-09T23:35", "2012-07-15T00:00"),
        ("0 0 */10 * Sun", "2012-07-15T00:00", "2012-07-21T00:00"),
        ("0 0 * * Mon", "2012-07-15T00:00", "2012-07-16T00:00"),
        ("@every 90s", "2012-07-09T14:45:07", "2012-07-09T14:46:37"),
        ("@monthly", "2012-12-31T23:59:59", "2013-01-01T00:00"),
    ],
)
def test_next_time_matches_the_schedule(schedule: str, after: str, expected: str) -> None:
    start = datetime.fromisoformat(after).replace(tzinfo=UTC)
    expected_time = datetime.fromisoformat(expected).replace(tzinfo=UTC)
    assert next_time(cron.parse(schedule), start) == expected_time


def test_impossible_date_has_no_next_time() -> None:
    never = cron.parse("0 0 31 2,4 *")
    assert next_time(never, datetime(2026, 1, 1, tzinfo=UTC)) is None


def test_time_skipped_by_dst_does_not_fire() -> None:
    new_york = "America/New_York"
    nightly = times("30 2 * * *", "2012-03-10T12:00-05:00", new_york, 2)
    assert nightly == ["2012-03-12T02:30-04:00", "2012-03-13T02:30-04:00"]
    hourly = times("0 * * * *", "2012-03-11T00:00-05:00", new_york, 3)
    assert hourly == ["2012-03-11T01:00-05:00", "2012-03-11T03:00-04:00", "2012-03-11T04:00-04:00"]


def test_time_repeated_by_dst_fires_twice() -> None:
    actual = times("30 1 * * *", "2012-11-04T00:00-04:00", "America/New_York", 3)
    assert actual == ["2012-11-04T01:30-04:00", "2012-11-04T01:30-05:00", "2012-11-05T01:30-05:00"]


@pytest.mark.parametrize(
    ("zone", "before", "day", "after"),
    [
        ("America/Sao_Paulo", "2018-11-03T12:00-03:00", "2018-11-04", "2018-11-05"),
        ("Asia/Beirut", "2022-03-26T12:00+02:00", "2022-03-27", "2022-03-28"),
    ],
)
def test_day_without_midnight_still_fires_at_other_hours(
    zone: str, before: str, day: str, after: str
) -> None:
    assert times("0 9 * * Sun", before, zone)[0].startswith(f"{day}T09:00")
    assert times("0 0 * * *", before, zone)[0].startswith(f"{after}T00:00")


def test_time_zone_with_a_half_hour_offset() -> None:
    actual = times("0 9 * * *", "2026-01-01T00:00+00:00", "Asia/Kolkata")
    assert actual == ["2026-01-01T09:00+05:30"]
