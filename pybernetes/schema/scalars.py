"""Scalars with a special JSON form: quantities, times, IntOrString, base64, and zero values."""

import base64
import json
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final

from pybernetes.machinery import durations, quantity, timestamps

_BASE64: Final = re.compile(r"[A-Za-z0-9+/]*")
_CACHE_ENTRIES: Final = 16_384  # one heartbeat of every node of a big cluster


class NotOfType(TypeError):
    """A JSON value of another type than the field's; the argument is what Go calls the field's."""


def canonical_quantity(value: Any) -> str:
    """The spelling the API server stores: `1000m` is `1`. Numbers are accepted."""
    if value.__class__ is str:
        return quantity.canonical(value.strip())
    if value.__class__ is int or value.__class__ is float:
        return quantity.canonical(value)
    return quantity.canonical(json.dumps(value))  # raises: Go takes any JSON for the text


def canonical_time(value: Any) -> str | None:
    """A moment in UTC, to the second; None: the first one of all, by which Go means none."""
    if value.__class__ is str:
        return _time(value)
    raise NotOfType("string")


def canonical_micro_time(value: Any) -> str | None:
    """A moment in UTC, to the microsecond, given as exactly that; None as for `canonical_time`."""
    if value.__class__ is str:
        return _micro_time(value)
    raise NotOfType("string")


def canonical_duration(value: Any) -> str:
    """Hours, minutes and seconds."""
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
    """A list of strings, as given."""
    if value.__class__ is list and all(item.__class__ is str for item in value):
        return value
    raise NotOfType("[]string")


def canonical_raw(value: Any) -> Any:
    """Anything, as given."""
    return value


def canonical_bytes(value: Any) -> str:
    """Standard base64 with padding; line breaks are taken out."""
    if value.__class__ is not str:
        raise NotOfType("[]uint8")
    text = value if "\n" not in value and "\r" not in value else "".join(value.split())
    if not _is_base64(text):
        raise ValueError(f"illegal base64 data at input byte {_illegal_at(text)}")
    return text


def _is_base64(text: str) -> bool:
    if len(text) % 4 or text.endswith("==="):
        return False  # Python is content with some of these
    try:
        base64.b64decode(text, validate=True)
    except ValueError:
        return False
    return True


def _illegal_at(text: str) -> int:
    """Where Go's decoder gives up: at a strange character, or at a group that is not whole."""
    whole = _BASE64.match(text)
    end = whole.end() if whole is not None else 0
    rest, group = text[end:], end % 4
    if not rest:
        return end - group
    if rest[0] != "=" or group < 2:
        return end
    padding = "=" * (4 - group)
    if rest.startswith(padding):
        return end + len(padding)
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
"""Per special JSON form: the canonical value, None for no value; raises NotOfType or ValueError."""

READ_APART: Final = frozenset({"quantity", "time", "microtime", "duration", "intorstring"})
"""Forms that Go's decoder leaves to the value itself, and whose errors end it."""

ZERO: Final[Mapping[str, Any]] = {"quantity": "0", "intorstring": 0, "duration": "0s"}
"""What a field held by value shows when nobody set it; those not named are left out."""


_NEVER: Final = datetime(1, 1, 1, tzinfo=UTC)


@lru_cache(maxsize=_CACHE_ENTRIES)
def _time(text: str) -> str | None:
    moment = timestamps.parse(text)
    return timestamps.format(moment) if moment != _NEVER else None


@lru_cache(maxsize=_CACHE_ENTRIES)
def _micro_time(text: str) -> str | None:
    moment = timestamps.parse_micro(text)
    return timestamps.format_micro(moment) if moment != _NEVER else None
