"""Parsing and formatting of Go durations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.machinery import durations


@pytest.mark.parametrize(
    ("text", "nanoseconds", "canonical"),
    [
        ("0", 0, "0s"),
        ("1h30m", 5_400_000_000_000, "1h30m0s"),
        ("90s", 90_000_000_000, "1m30s"),
        ("1.5s", 1_500_000_000, "1.5s"),
        (".5h", 1_800_000_000_000, "30m0s"),
        ("-300ms", -300_000_000, "-300ms"),
        ("1500us", 1_500_000, "1.5ms"),
        ("7ns", 7, "7ns"),
    ],
)
def test_durations_are_parsed_and_formatted_like_go(
    text: str, nanoseconds: int, canonical: str
) -> None:
    assert durations.parse(text) == nanoseconds
    assert durations.format(nanoseconds) == canonical


@pytest.mark.parametrize(
    ("text", "why"),
    [
        *((text, "invalid duration") for text in ("", "s", "--1s", "1" * 200 + "s", "3000000h")),
        ("1", 'missing unit in duration "1"'),
        ("1m3", 'missing unit in duration "1m3"'),
        ("1x", 'unknown unit "x" in duration "1x"'),
        ("1h ", 'unknown unit "h " in duration "1h "'),
    ],
)
def test_invalid_duration_has_go_error_message(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=f"^time: {why}"):
        durations.parse(text)


@given(st.integers(-(2**63) + 1, 2**63 - 1))
def test_every_duration_survives_the_round_trip(nanoseconds: int) -> None:
    assert durations.parse(durations.format(nanoseconds)) == nanoseconds
