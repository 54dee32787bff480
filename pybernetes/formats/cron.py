"""Parses cron schedules; `cron_times.py` computes when they fire.

Source: github.com/robfig/cron v3, parser.go, ParseStandard, whose errors Kubernetes passes on.
"""

from dataclasses import field
from typing import Final

from pybernetes.machinery import durations
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class _Bounds:
    low: int
    high: int
    names: dict[str, int] = field(default_factory=dict)


def _numbered(names: str, first: int) -> dict[str, int]:
    return {name: number for number, name in enumerate(names.split(), first)}


_MONTHS: Final = _numbered("jan feb mar apr may jun jul aug sep oct nov dec", 1)
_WEEKDAYS: Final = _numbered("sun mon tue wed thu fri sat", 0)
_BOUNDS: Final = (
    _Bounds(0, 59),  # minute
    _Bounds(0, 23),  # hour
    _Bounds(1, 31),  # day of the month
    _Bounds(1, 12, _MONTHS),
    _Bounds(0, 6, _WEEKDAYS),
)
_DESCRIPTORS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_EVERY: Final = "@every "
_INT_MAX: Final = 1 << 63


@dataclass(frozen=True, slots=True)
class Schedule:
    """The allowed values of each field.

    With `every_ns`, only the time since the last run counts.
    """

    minutes: frozenset[int] = frozenset()
    hours: frozenset[int] = frozenset()
    days: frozenset[int] = frozenset()
    months: frozenset[int] = frozenset()
    weekdays: frozenset[int] = frozenset()
    is_any_day: bool = False
    """Whether the day-of-month field or the weekday field is `*`.

    If so, a date must match both fields. If both are restricted, matching one of them is enough.
    """
    every_ns: int = 0
    """The interval of an `@every` schedule, whose other fields are empty; otherwise 0."""


def parse(text: str) -> Schedule:
    """Parse five fields or a descriptor. Raises ValueError with Go's message."""
    if not text:
        raise ValueError("empty spec string")
    if text.startswith("@"):
        if text.startswith(_EVERY):
            return _parse_every(text)
        if text not in _DESCRIPTORS:
            raise ValueError(f"unrecognized descriptor: {text}")
        text = _DESCRIPTORS[text]
    parts = text.split()
    if len(parts) != len(_BOUNDS):
        fields_text = " ".join(parts)
        raise ValueError(f"expected exactly 5 fields, found {len(parts)}: [{fields_text}]")
    minutes, hours, days, months, weekdays = (
        _parse_field(part, bounds) for part, bounds in zip(parts, _BOUNDS, strict=True)
    )
    _, _, days_text, _, weekdays_text = parts
    is_any_day = _allows_everything(days_text) or _allows_everything(weekdays_text)
    return Schedule(minutes, hours, days, months, weekdays, is_any_day)


def _allows_everything(part: str) -> bool:
    """Whether a field allows everything; `*/2` does not."""
    for choice in part.split(","):
        range_text, _, step = choice.partition("/")
        if range_text.split("-")[0] in ("*", "?") and int(step or 1) == 1:
            return True
    return False


def _parse_every(text: str) -> Schedule:
    try:
        return Schedule(every_ns=durations.parse(text.removeprefix(_EVERY)))
    except ValueError as error:
        raise ValueError(f"failed to parse duration {text}: {error}") from None


def _parse_field(part: str, bounds: _Bounds) -> frozenset[int]:
    """Expand a field: a comma-separated list of ranges with optional steps."""
    numbers: set[int] = set()
    for choice in part.split(","):
        if choice:
            numbers.update(_parse_range(choice, bounds))
    return frozenset(numbers)


def _parse_range(text: str, bounds: _Bounds) -> range:
    """Parse `*`, `N` or `N-M`, each with an optional `/STEP`. `N/STEP` runs to the maximum."""
    range_text, *steps = text.split("/")
    first, *upper_ends = range_text.split("-")
    if first in ("*", "?"):
        start = bounds.low
        end = bounds.high
    else:
        start = _parse_number_or_name(first, bounds)
        if len(upper_ends) > 1:
            raise ValueError(f"too many hyphens: {text}")
        end = _parse_number_or_name(upper_ends[0], bounds) if upper_ends else start
    step = 1
    if steps:
        if len(steps) > 1:
            raise ValueError(f"too many slashes: {text}")
        step = _parse_number(steps[0])
        if not upper_ends:
            end = bounds.high
    _check_range(text, start, end, step, bounds)
    return range(start, end + 1, step)


def _check_range(text: str, start: int, end: int, step: int, bounds: _Bounds) -> None:
    if start < bounds.low:
        raise ValueError(f"beginning of range ({start}) below minimum ({bounds.low}): {text}")
    if end > bounds.high:
        raise ValueError(f"end of range ({end}) above maximum ({bounds.high}): {text}")
    if start > end:
        raise ValueError(f"beginning of range ({start}) beyond end of range ({end}): {text}")
    if step == 0:
        raise ValueError(f"step of range should be a positive number: {text}")


def _parse_number_or_name(text: str, bounds: _Bounds) -> int:
    named_value = bounds.names.get(text.lower())
    return _parse_number(text) if named_value is None else named_value


def _parse_number(text: str) -> int:
    digits = text[1:] if text[:1] in ("+", "-") else text
    if not digits.isascii() or not digits.isdigit():
        raise ValueError(
            f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": invalid syntax'
        )
    if len(digits) > len(str(_INT_MAX)) or int(digits) >= _INT_MAX:
        raise ValueError(
            f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": value out of range'
        )
    number = int(text)
    if number < 0:
        raise ValueError(f"negative number ({number}) not allowed: {text}")
    return number
