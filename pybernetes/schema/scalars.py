"""Scalars with a special JSON form: quantities, times, IntOrString, base64, and zero values."""

import base64
import json
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from pybernetes.machinery import durations, quantity, timestamps
from pybernetes.primitives.memo import memoized

_BASE64: Final = re.compile(r"[A-Za-z0-9+/]*")


class NotOfType(TypeError):
    """A JSON value has the wrong type; the argument is the Go name of the expected type."""


def canonical_quantity(value: Any) -> str:
    """The canonical form of a quantity: `1000m` becomes `1`. Numbers are accepted."""
    if value.__class__ is str:
        return quantity.canonical(value.strip())
    if value.__class__ is int or value.__class__ is float:
        return quantity.canonical(value)
    # This raises the error that Go gives, which parses any other JSON value as quantity text.
    return quantity.canonical(json.dumps(value))


def canonical_time(value: Any) -> str | None:
    """A UTC timestamp with second precision; None for Go's zero time."""
    if value.__class__ is str:
        return _time(value)
    raise NotOfType("string")


def canonical_micro_time(value: Any) -> str | None:
    """A UTC timestamp with microseconds, which the input must have; None for the zero time."""
    if value.__class__ is str:
        return _micro_time(value)
    raise NotOfType("string")


def canonical_duration(value: Any) -> str:
    """A duration in Go's canonical form of hours, minutes and seconds."""
    if value.__class__ is str:
        return durations.format(durations.parse(value))
    raise NotOfType("string")


_INT32_MIN: Final = -(1 << 31)
_INT32_MAX: Final = (1 << 31) - 1


def canonical_int_or_string(value: Any) -> int | str:
    """An integer or a string, as given; an integral float is an integer."""
    if value.__class__ is str:
        return value
    if value.__class__ is float and value.is_integer():
        value = int(value)
    if value.__class__ is not int or not _INT32_MIN <= value <= _INT32_MAX:
        raise NotOfType("int32")
    return value


def canonical_strings(value: Any) -> list[str]:
    """Return a list of strings unchanged."""
    if value.__class__ is list and all(item.__class__ is str for item in value):
        return value
    raise NotOfType("[]string")


def canonical_raw(value: Any) -> Any:
    """Return any JSON value unchanged."""
    return value


def canonical_bytes(value: Any) -> str:
    """Return standard padded base64, with line breaks removed."""
    if value.__class__ is not str:
        raise NotOfType("[]uint8")
    text = value if "\n" not in value and "\r" not in value else "".join(value.split())
    if not _is_base64(text):
        raise ValueError(f"illegal base64 data at input byte {_illegal_at(text)}")
    return text


def _is_base64(text: str) -> bool:
    if len(text) % 4 or text.endswith("==="):
        return False  # Python's decoder accepts some of these
    try:
        base64.b64decode(text, validate=True)
    except ValueError:
        return False
    return True


def _illegal_at(text: str) -> int:
    """The offset at which Go's decoder fails: an illegal character or an incomplete group."""
    valid = _BASE64.match(text)
    end = valid.end() if valid is not None else 0
    rest = text[end:]
    # Base64 comes in groups of four characters. Padding may follow two or three of them.
    group_length = end % 4
    if not rest:
        return end - group_length
    if rest[0] != "=" or group_length < 2:
        return end
    padding = "=" * (4 - group_length)
    if rest.startswith(padding):
        return end + len(padding)  # the padding is complete, but more text follows
    # Only one of two "=" is there: either the text ends early, or another character follows.
    return len(text) if len(rest) == 1 else end


CANONICAL: Final[Mapping[str, Callable[[Any], Any]]] = {
    "quantity": canonical_quantity,
    "time": canonical_time,
    "microtime": canonical_micro_time,
    "duration": canonical_duration,
    "intorstring": canonical_int_or_string,
    "strings": canonical_strings,
    "raw": canonical_raw,
}
"""The canonicalizer of each special JSON form.

It returns None for no value, and raises NotOfType or ValueError.
"""

CUSTOM_UNMARSHALED: Final = frozenset({"quantity", "time", "microtime", "duration", "intorstring"})
"""Forms with a custom unmarshaler in Go, whose errors abort decoding."""

ZERO: Final[Mapping[str, Any]] = {"quantity": "0", "intorstring": 0, "duration": "0s"}
"""The JSON zero value of non-pointer fields; forms not listed are omitted."""


_ZERO_TIME: Final = datetime(1, 1, 1, tzinfo=UTC)


@memoized
def _time(text: str) -> str | None:
    timestamp = timestamps.parse(text)
    return timestamps.format(timestamp) if timestamp != _ZERO_TIME else None


@memoized
def _micro_time(text: str) -> str | None:
    timestamp = timestamps.parse_micro(text)
    return timestamps.format_micro(timestamp) if timestamp != _ZERO_TIME else None
