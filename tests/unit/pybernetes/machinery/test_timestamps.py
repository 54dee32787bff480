"""Timestamps are formatted in UTC, and parsed like Go with Go's error messages."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from pybernetes.machinery import timestamps

SECONDS = "2006-01-02T15:04:05Z07:00"
MICROSECONDS = "2006-01-02T15:04:05.000000Z07:00"


def test_times_are_formatted_in_utc_to_the_second_or_microsecond() -> None:
    timestamp = datetime(2026, 1, 2, 3, 4, 5, 678901, tzinfo=timezone(timedelta(hours=2)))
    assert timestamps.format(timestamp) == "2026-01-02T01:04:05Z"
    assert timestamps.format_micro(timestamp) == "2026-01-02T01:04:05.678901Z"
    assert timestamps.format_http(timestamp) == "Fri, 02 Jan 2026 01:04:05 GMT"


@pytest.mark.parametrize(
    "text",
    [
        "2026-01-02T01:04:05.678901Z",
        "2026-01-02T03:04:05.678901+02:00",
        "2026-01-01T23:34:05,678901-01:30",
        "2026-01-02T1:04:05.678901Z",
    ],
)
def test_offsets_commas_and_single_digit_hours_are_parsed(text: str) -> None:
    timestamp = datetime(2026, 1, 2, 1, 4, 5, 678901, tzinfo=UTC)
    assert timestamps.parse(text) == timestamps.parse_micro(text) == timestamp


def test_time_accepts_any_fraction() -> None:
    timestamp = datetime(2026, 1, 2, 1, 4, 5, tzinfo=UTC)
    assert timestamps.parse("2026-01-02T01:04:05Z") == timestamp
    half = timestamp + timedelta(seconds=0.5)
    assert timestamps.parse("2026-01-02T01:04:05.5Z") == half
    assert timestamps.parse("2026-01-02T01:04:05.5000000001Z") == half


@pytest.mark.parametrize(
    ("text", "element", "rest"),
    [
        ("2026-01-02T01:04:05Z", ".000000", "Z"),
        ("2026-01-02T01:04:05.678Z", ".000000", ".678Z"),
        ("2026-01-02T01:04:05.678901234Z", "Z07:00", "234Z"),
    ],
)
def test_micro_time_requires_six_decimals(text: str, element: str, rest: str) -> None:
    with pytest.raises(ValueError, match="parsing time") as raised:
        timestamps.parse_micro(text)
    assert str(raised.value) == (
        f'parsing time "{text}" as "{MICROSECONDS}": cannot parse "{rest}" as "{element}"'
    )


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", f' as "{SECONDS}": cannot parse "" as "2006"'),
        ("noon", f' as "{SECONDS}": cannot parse "noon" as "2006"'),
        ("2026-01-02", f' as "{SECONDS}": cannot parse "" as "T"'),
        ("2026-01-02t01:04:05Z", f' as "{SECONDS}": cannot parse "t01:04:05Z" as "T"'),
        ("2026-01-02T01:04:05", f' as "{SECONDS}": cannot parse "" as "Z07:00"'),
        ("2026-13-02T01:04:05Z", ": month out of range"),
        ("2026-02-30T01:04:05Z", ": day out of range"),
        ("2026-01-02T24:04:05Z", ": hour out of range"),
        ("2026-01-02T01:04:60Z", ": second out of range"),
        ("2026-01-02T01:04:05+25:00", ": time zone offset hour out of range"),
        ("2026-01-02T01:04:05ZZ", ': extra text: "Z"'),
        ("9999-12-31T23:59:59-01:00", ": year out of range"),
    ],
)
def test_invalid_time_has_go_error_message(text: str, why: str) -> None:
    with pytest.raises(ValueError, match="parsing time") as raised:
        timestamps.parse(text)
    assert str(raised.value) == f'parsing time "{text}"{why}'


def test_non_ascii_and_control_characters_are_quoted_as_bytes() -> None:
    assert timestamps.quoted('a"\\é\n') == r'"a\"\\\xc3\xa9\x0a"'
