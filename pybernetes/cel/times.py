"""CEL timestamps and durations: parsing, formatting, and accessors with time zones."""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Any, Final
from zoneinfo import ZoneInfo

from pybernetes.primitives.memo import memoized

from ..machinery import durations, timestamps
from .errors import EvaluationError
from .values import YEAR_ONE, Duration, Timestamp

SECOND: Final = 1_000_000_000
"""One second in nanoseconds, the unit of timestamps and durations."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MAX_NANOSECONDS: Final = 253402300800 * SECOND - 1
"""The last nanosecond of the year 9999."""
_OFFSET: Final = re.compile(r"(?P<sign>[+-]?)(?P<hours>[0-9]{1,2}):(?P<minutes>[0-9]{2})")
_FRACTION: Final = re.compile(r"[.,]([0-9]+)")


def timestamp(nanoseconds: int, offset_minutes: int = 0) -> Timestamp:
    """Return a Timestamp, which must be within the years 1 to 9999."""
    if not YEAR_ONE <= nanoseconds <= _MAX_NANOSECONDS:
        raise EvaluationError("timestamp overflow")
    return Timestamp(nanoseconds, offset_minutes)


def duration(nanoseconds: int) -> Duration:
    """Return a Duration, which must fit in 64 bits."""
    if not -(1 << 63) <= nanoseconds < 1 << 63:
        raise EvaluationError("duration overflow")
    return Duration(nanoseconds)


def parse_timestamp(text: str) -> Timestamp:
    """Parse an RFC 3339 date-time, or a bare date, which stands for midnight UTC."""
    has_time = len(text) > len("2006-01-02")
    try:
        parsed = timestamps.parse(text if has_time else f"{text}T00:00:00Z")
    except ValueError:
        raise EvaluationError(
            "type conversion error from 'string' to 'google.protobuf.Timestamp'"
        ) from None
    seconds = (parsed - _EPOCH) // timedelta(seconds=1)
    # A datetime has no nanoseconds, so read the fraction from the text: `.5` is 500,000,000.
    digits = _FRACTION.search(text)
    fraction = int(digits[1][:9].ljust(9, "0")) if digits else 0
    offset_minutes = 0
    if has_time and not text.endswith("Z"):
        zone = text[-len("+07:00") :]
        hours, minutes = map(int, zone[1:].split(":"))
        sign = -1 if zone.startswith("-") else 1
        offset_minutes = sign * (hours * 60 + minutes)
    return timestamp(seconds * SECOND + fraction, offset_minutes)


def parse_duration(text: str) -> Duration:
    """Parse a duration such as `1h30m`."""
    try:
        return duration(durations.parse(text))
    except ValueError:
        raise EvaluationError(
            "type conversion error from 'string' to 'google.protobuf.Duration'"
        ) from None


def format_timestamp(moment: Timestamp) -> str:
    """Format as RFC 3339, without trailing zeros in the fraction."""
    seconds, fraction = divmod(moment.nanoseconds, SECOND)
    decimals = _format_fraction(fraction)
    offset_minutes = moment.offset_minutes
    wall_time = _EPOCH + timedelta(seconds=seconds, minutes=offset_minutes)
    text = wall_time.replace(tzinfo=None).isoformat()
    if not offset_minutes:
        return f"{text}{decimals}Z"
    hours, minutes = divmod(abs(offset_minutes), 60)
    return f"{text}{decimals}{'-' if offset_minutes < 0 else '+'}{hours:02}:{minutes:02}"


def format_duration(span: Duration) -> str:
    """Format a duration in seconds: `5400s`."""
    sign = "-" if span.nanoseconds < 0 else ""
    seconds, fraction = divmod(abs(span.nanoseconds), SECOND)
    return f"{sign}{seconds}{_format_fraction(fraction)}s"


def _format_fraction(nanoseconds: int) -> str:
    return f".{nanoseconds:09}".rstrip("0") if nanoseconds else ""


@memoized
def _zone(name: str) -> tzinfo:
    """Return the time zone for a name such as `Europe/Berlin` or `+02:00`."""
    if offset := _OFFSET.fullmatch(name):
        sign = -1 if offset["sign"] == "-" else 1
        hours = int(offset["hours"])
        minutes = int(offset["minutes"])
        if hours < 24 and minutes < 60:
            return timezone(sign * timedelta(hours=hours, minutes=minutes))
    try:
        return UTC if name in ("", "UTC") else ZoneInfo(name)
    except ValueError, LookupError, OSError:
        raise EvaluationError(f"unknown time zone {name}") from None


def in_zone(moment: Timestamp, zone: str = "UTC") -> datetime:
    """Convert a timestamp to a datetime in a time zone."""
    try:
        return (_EPOCH + timedelta(seconds=moment.nanoseconds // SECOND)).astimezone(_zone(zone))
    except OverflowError:
        raise EvaluationError("timestamp overflow") from None


TIMESTAMP_GETTERS: Final[dict[str, Any]] = {
    "getFullYear": lambda moment: moment.year,
    "getMonth": lambda moment: moment.month - 1,
    "getDayOfYear": lambda moment: moment.timetuple().tm_yday - 1,
    "getDayOfMonth": lambda moment: moment.day - 1,
    "getDate": lambda moment: moment.day,
    "getDayOfWeek": lambda moment: moment.isoweekday() % 7,  # Sunday is 0
    "getHours": lambda moment: moment.hour,
    "getMinutes": lambda moment: moment.minute,
    "getSeconds": lambda moment: moment.second,
}
"""The timestamp accessors by CEL name; getMilliseconds is defined separately."""
