"""Cron schedules are parsed like in Kubernetes, with the same error messages."""

import re

import pytest

from pybernetes.formats import cron


def test_fields_expand_to_their_allowed_values() -> None:
    schedule = cron.parse("*/20 9-11,17 1 JAN,jul mon-FRI")
    assert schedule.minutes == {0, 20, 40}
    assert schedule.hours == {9, 10, 11, 17}
    assert schedule.days == {1}
    assert schedule.months == {1, 7}
    assert schedule.weekdays == {1, 2, 3, 4, 5}


def test_step_after_a_single_number_runs_to_the_maximum() -> None:
    assert cron.parse("50/5 * * * *").minutes == {50, 55}


def test_descriptors_expand_to_fields_or_a_duration() -> None:
    assert cron.parse("@weekly") == cron.parse("0 0 * * 0")
    assert cron.parse("@every 90s").every_ns == 90 * 10**9


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "empty spec string"),
        ("* * *", "expected exactly 5 fields, found 3: [* * *]"),
        ("@never", "unrecognized descriptor: @never"),
        ("61 * * * *", "end of range (61) above maximum (59): 61"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("30-10 * * * *", "beginning of range (30) beyond end of range (10): 30-10"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("1/2/3 * * * *", "too many slashes: 1/2/3"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        (
            "a * * * *",
            'failed to parse int from a: strconv.Atoi: parsing "a": invalid syntax',
        ),
        ("*/-1 * * * *", "negative number (-1) not allowed: -1"),
    ],
)
def test_invalid_schedule_has_robfig_cron_error_message(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(message)}$"):
        cron.parse(text)
