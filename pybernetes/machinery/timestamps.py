"""API timestamps: RFC 3339 in UTC, with second or microsecond precision.

Invalid timestamps are rejected with Go's messages. Source: Go src/time/format.go (Parse,
ParseError).
"""

import re
from datetime import UTC, datetime, timedelta
from typing import Final, NoReturn

_COMMON_FORMAT: Final = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}T(?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}(\.[0-9]{6})?Z"
)
"""The form that nearly all timestamps have. Its group is the microseconds."""
_DATE_AND_TIME_ELEMENTS: Final = (
    ("2006", re.compile("[0-9]{4}"), "year", 1, 9999),
    ("-", re.compile("-"), "", 0, 0),
    ("01", re.compile("[0-9]{2}"), "month", 1, 12),
    ("-", re.compile("-"), "", 0, 0),
    ("02", re.compile("[0-9]{2}"), "", 0, 0),
    ("T", re.compile("T"), "", 0, 0),
    ("15", re.compile("[0-9]{1,2}"), "hour", 0, 23),
    (":", re.compile(":"), "", 0, 0),
    ("04", re.compile("[0-9]{2}"), "minute", 0, 59),
    (":", re.compile(":"), "", 0, 0),
    ("05", re.compile("[0-9]{2}"), "second", 0, 59),
)
"""The elements of a timestamp: (text in Go's layout, pattern, name, minimum, maximum).

A Go layout describes a format by how it writes 2006-01-02T15:04:05. An element without a name has
no range to check.
"""

_ANY_FRACTION: Final = ("", re.compile("(?:[.,][0-9]+)?"))
_MICROSECONDS: Final = (".000000", re.compile("[.,][0-9]{6}"))
_ZONE: Final = ("Z07:00", re.compile("Z|[+-][0-9]{2}:[0-9]{2}"))
"""The elements after the seconds: (text in Go's layout, pattern)."""

_DATE_AND_TIME_LENGTH: Final = len("2006-01-02T15:04:05")
SPAN_MAX_S: Final = 100 * 365 * 86_400
"""The longest duration that `span` returns: 100 years."""


def span(seconds: int) -> timedelta:
    """Return an int64 field of seconds as a duration, capped so that it can be added to a time."""
    return timedelta(seconds=min(seconds, SPAN_MAX_S))


def format(timestamp: datetime) -> str:
    """Format as a meta/v1 Time, `2006-01-02T15:04:05Z`, truncating the fraction."""
    return timestamp.astimezone(UTC).isoformat()[:_DATE_AND_TIME_LENGTH] + "Z"


def format_micro(timestamp: datetime) -> str:
    """Return meta/v1 MicroTime: `2006-01-02T15:04:05.000000Z`."""
    return timestamp.astimezone(UTC).isoformat(timespec="microseconds").removesuffix("+00:00") + "Z"


def format_http(timestamp: datetime) -> str:
    """Return an HTTP date, in English whatever the locale: `Mon, 02 Jan 2006 15:04:05 GMT`."""
    weekday, month, day, time, year = timestamp.astimezone(UTC).ctime().split()
    return f"{weekday}, {day:0>2} {month} {year} {time} GMT"


def parse(text: str) -> datetime:
    """Parse an RFC 3339 date-time into UTC. Raises ValueError if it is invalid.

    Digits beyond microseconds are truncated.
    """
    if _COMMON_FORMAT.fullmatch(text):
        try:
            return datetime.fromisoformat(text)
        except ValueError:
            pass  # the slow path produces Go's error message
    return _parse_by_elements(text, _ANY_FRACTION)


def parse_micro(text: str) -> datetime:
    """Parse a meta/v1 MicroTime: like `parse`, but six decimals are required."""
    common = _COMMON_FORMAT.fullmatch(text)
    has_microseconds = common and common[1]
    return parse(text) if has_microseconds else _parse_by_elements(text, _MICROSECONDS)


def quoted(text: str) -> str:
    """Quote a text as the errors of Go's time package do."""
    return '"' + "".join(map(_escape, text)) + '"'


def _escape(character: str) -> str:
    if character in '"\\':
        return "\\" + character
    if " " <= character <= "\x7f":
        return character
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="replace"))


def _parse_by_elements(text: str, fraction: tuple[str, re.Pattern[str]]) -> datetime:
    """Parse a timestamp element by element, as Go does."""
    fraction_layout, _ = fraction
    layout = f"2006-01-02T15:04:05{fraction_layout}Z07:00"

    def refuse(why: str) -> NoReturn:
        raise ValueError(f"parsing time {quoted(text)}{why}")

    def take(position: int, element: str, pattern: re.Pattern[str]) -> str:
        """Return the text that matches at a position. `element` names it in the error message."""
        match = pattern.match(text, position)
        if match is None:
            rest = f"cannot parse {quoted(text[position:])} as {quoted(element)}"
            refuse(f" as {quoted(layout)}: {rest}")
        return match[0]

    position = 0
    numbers = []
    for element, pattern, name, low, high in _DATE_AND_TIME_ELEMENTS:
        token = take(position, element, pattern)
        position += len(token)
        if token.isdigit():
            numbers.append(int(token))
            if name and not low <= numbers[-1] <= high:
                refuse(f": {name} out of range")
    decimals = take(position, *fraction)
    position += len(decimals)
    zone = take(position, *_ZONE)
    offset_hours = offset_minutes = 0
    if zone != "Z":
        offset_hours, offset_minutes = map(int, zone[1:].split(":"))
    for name, number, maximum in (("hour", offset_hours, 24), ("minute", offset_minutes, 60)):
        if number > maximum:
            refuse(f": time zone offset {name} out of range")
    if rest := text[position + len(zone) :]:
        refuse(f": extra text: {quoted(rest)}")
    year, month, day, hour, minute, second = numbers
    offset = timedelta(hours=offset_hours, minutes=offset_minutes)
    # `decimals` starts with its separator: ".5" is 500000 microseconds.
    microsecond = int(decimals[1:7].ljust(6, "0"))
    try:
        timestamp = datetime(year, month, day, hour, minute, second, microsecond, UTC)
    except ValueError:
        refuse(": day out of range")
    try:
        return timestamp + offset if zone[0] == "-" else timestamp - offset
    except OverflowError:
        refuse(": year out of range")
