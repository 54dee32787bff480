"""Durations in Go's format (`1h30m0s`, `1.5s`, `300ms`), as nanoseconds.

Source: Go time.ParseDuration and time.Duration.String.
"""

import re
from decimal import Decimal
from typing import Final

from .timestamps import quoted

_MICROSECOND: Final = 1_000
_MILLISECOND: Final = 1_000_000
_SECOND: Final = 1_000_000_000
_MINUTE: Final = 60 * _SECOND
_HOUR: Final = 60 * _MINUTE
_UNITS: Final = {
    "ns": 1,
    "us": _MICROSECOND,
    "µs": _MICROSECOND,  # the micro sign
    "μs": _MICROSECOND,  # the Greek letter mu
    "ms": _MILLISECOND,
    "s": _SECOND,
    "m": _MINUTE,
    "h": _HOUR,
}
_NUMBER_AND_UNIT: Final = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+)([^0-9.]*)")
_INT64_LIMIT: Final = 1 << 63
_TEXT_LENGTH_MAX: Final = 100


def parse(text: str) -> int:
    """Parse a duration into nanoseconds. Raises ValueError with Go's message."""
    is_negative = text.startswith("-")
    rest = text[1:] if is_negative else text.removeprefix("+")
    if rest == "0":
        return 0
    if not rest or len(rest) > _TEXT_LENGTH_MAX:
        raise ValueError(f"time: invalid duration {quoted(text)}")
    total = Decimal(0)
    position = 0
    while part := _NUMBER_AND_UNIT.match(rest, position):
        number, unit = part.groups()
        if not unit:
            raise ValueError(f"time: missing unit in duration {quoted(text)}")
        if unit not in _UNITS:
            raise ValueError(f"time: unknown unit {quoted(unit)} in duration {quoted(text)}")
        total += Decimal(number) * _UNITS[unit]
        position = part.end()
    nanoseconds = -int(total) if is_negative else int(total)
    if position != len(rest) or not -_INT64_LIMIT <= nanoseconds < _INT64_LIMIT:
        raise ValueError(f"time: invalid duration {quoted(text)}")
    return nanoseconds


def format(nanoseconds: int) -> str:
    """Format a duration as hours, minutes and seconds, or in a sub-second unit."""
    if nanoseconds < 0:
        return "-" + format(-nanoseconds)
    if nanoseconds == 0:
        return "0s"
    if nanoseconds < _SECOND:
        for unit, size in (("ms", _MILLISECOND), ("µs", _MICROSECOND), ("ns", 1)):
            if nanoseconds >= size:
                return _format_decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, _MINUTE)
    seconds_text = _format_decimal(rest, _SECOND) + "s"
    if not minutes:
        return seconds_text
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h{minutes}m{seconds_text}" if hours else f"{minutes}m{seconds_text}"


def _format_decimal(amount: int, unit: int) -> str:
    """Format `amount / unit` exactly, without trailing zeros. `unit` is a power of ten."""
    whole, fraction = divmod(amount, unit)
    if not fraction:
        return str(whole)
    digits = len(str(unit)) - 1
    return f"{whole}.{fraction:0{digits}d}".rstrip("0")
