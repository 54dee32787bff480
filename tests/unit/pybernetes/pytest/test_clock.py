"""The durations that `pyb.clock.advance` accepts."""

import math
from datetime import timedelta

import pytest

from pybernetes.pytest.clock import OFFSET_MAX, Duration, parse


@pytest.mark.parametrize("duration", [90, 90.0, "1m30s", timedelta(seconds=90)])
def test_a_duration_has_three_forms(duration: Duration) -> None:
    assert parse(duration, timedelta()) == timedelta(seconds=90)


@pytest.mark.parametrize(
    ("duration", "message"),
    [
        (-1, "cannot go back"),
        ("-1s", "cannot go back"),
        (timedelta(days=-1), "cannot go back"),
        (math.nan, "must be zero or more"),
        ("2d", "'2d': must be a duration such as"),
        (None, "must be seconds"),
        (math.inf, "at most 36500 days ahead"),
        ("2h", "at most 36500 days ahead"),
    ],
)
def test_an_invalid_duration_is_refused(duration: Duration, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse(duration, OFFSET_MAX - timedelta(hours=1))
