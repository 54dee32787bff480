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
    "µs": _MICROSECOND,
    "μs": _MICROSECOND,
    "ms": _MILLISECOND,
    "s": _SECOND,
    "m": _MINUTE,
    "h": _HOUR,
}
_PART: Final = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+)([^0-9.]*)")
_LIMIT: Final = 1 << 63
_TEXT_LENGTH_MAX: Final = 100


def parse(text: str) -> int:
    """Parse a duration into nanoseconds. Raises ValueError with Go's message."""
    sign, rest = (-1, text[1:]) if text[:1] == "-" else (1, text.removeprefix("+"))
    if rest == "0":
        return 0
    total = Decimal(0)
    at = 0
    while 0 < len(rest) <= _TEXT_LENGTH_MAX and (part := _PART.match(rest, at)) is not None:
        number, unit = part.groups()
        if not unit:
            raise ValueError(f"time: missing unit in duration {quoted(text)}")
        if unit not in _UNITS:
            raise ValueError(f"time: unknown unit {quoted(unit)} in duration {quoted(text)}")
        total += Decimal(number) * _UNITS[unit]
        at = part.end()
    nanoseconds = sign * int(total)
    if not rest or at != len(rest) or not -_LIMIT <= nanoseconds < _LIMIT:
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
                return _decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, _MINUTE)
    seconds_text = _decimal(rest, _SECOND) + "s"
    if not minutes:
        return seconds_text
    hours, minutes = divmod(minutes, 60)
    return f"{hours}h{minutes}m{seconds_text}" if hours else f"{minutes}m{seconds_text}"


def _decimal(amount: int, unit: int) -> str:
    whole, fraction = divmod(amount, unit)
    if not fraction:
        return str(whole)
    digits = len(str(unit)) - 1
    return f"{whole}.{fraction:0{digits}d}".rstrip("0")
