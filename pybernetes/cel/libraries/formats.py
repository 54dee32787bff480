"""The CEL format library: `!format.dns1123Label().validate(self.name).hasValue()`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/format.go.
"""

import re
from collections.abc import Callable, Sequence
from datetime import date
from typing import Any, ClassVar, Final

from pybernetes.primitives.dataclass import dataclass

from ...machinery import names
from ..overloads import (
    COST_PER_CHARACTER,
    COST_PER_PATTERN_CHARACTER,
    Argument,
    Estimate,
    Library,
    Overload,
    bounded,
    ceil_multiply,
)
from ..types import STRING, CelType, list_of, opaque, optional_of
from ..values import NONE, Optional
from . import urls

FORMAT: Final = opaque("kubernetes.NamedFormat")

_PATTERN_LENGTH_MAX: Final = 128
"""The `pattern_length` that a cost estimate assumes, since it does not know the format."""
_DATE: Final = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}")
_TIME: Final = re.compile(
    "([0-9]{2}):([0-9]{2}):([0-9]{2})(.[0-9]+)?(z|([+-][0-9]{2}:[0-9]{2}))", re.IGNORECASE
)
"""Matches a time with its zone, such as `12:30:00Z` or `12:30:00.5+02:00`."""
_UUID: Final = re.compile(
    "[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}", re.IGNORECASE
)
_BASE64: Final = re.compile(
    "(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})"
)


@dataclass(frozen=True, slots=True)
class Format:
    """A named string format."""

    cel_type: ClassVar[CelType] = FORMAT

    name: str
    pattern_length: int
    """The length of an equivalent regular expression, which determines a check's cost."""

    def errors(self, text: str) -> Sequence[str]:
        """Return a string's validation errors."""
        _, check = _RULES[self.name]
        return check(text)


def named(name: str) -> Optional:
    """Return a format by its name, if there is one."""
    if name not in _RULES:
        return NONE
    pattern_length, _ = _RULES[name]
    return Optional(Format(name, pattern_length))


def validate(format_: Format, text: str) -> Optional:
    """Return a string's validation errors, or optional.none() if it is valid."""
    messages = list(format_.errors(text))
    return Optional(messages) if messages else NONE


def _prefix_check(rule: Callable[[str], names.Messages]) -> Callable[[str], names.Messages]:
    """Return a rule for a name prefix, which may end in a dash because a suffix is appended.

    Kubernetes: `maskTrailingDash`, which replaces the last two characters by one.
    """
    return lambda text: rule(text[:-2] + "a" if len(text) > 1 and text[-1] == "-" else text)


def _check_uri(text: str) -> Sequence[str]:
    try:
        urls.check(text)
    except ValueError as error:
        return (str(error),)
    return ()


def _check_that(test: Callable[[str], object], message: str) -> Callable[[str], Sequence[str]]:
    """Return a check that reports `message` for a string that fails `test`."""
    return lambda text: () if test(text) else (message,)


def _is_date(text: str) -> bool:
    if not _DATE.fullmatch(text):
        return False
    try:
        date.fromisoformat(text)
    except ValueError:
        # Python has no year 0. It would be a leap year, like 2000.
        return text.startswith("0000-") and _is_date(f"2000{text[4:]}")
    return True


def _is_datetime(text: str) -> bool:
    day, _, rest = text.lower().partition("t")
    time = _TIME.fullmatch(rest)
    if time is None or not _is_date(day):
        return False
    hour, minute, second = map(int, time.group(1, 2, 3))
    return hour < 24 and minute < 60 and second < 60


_RULES: Final[dict[str, tuple[int, Callable[[str], Sequence[str]]]]] = {
    "dns1123Label": (30, names.dns1123_label_errors),
    "dns1123Subdomain": (60, names.dns1123_subdomain_errors),
    "dns1035Label": (30, names.dns1035_label_errors),
    "qualifiedName": (60, names.qualified_name_errors),
    "dns1123LabelPrefix": (30, _prefix_check(names.dns1123_label_errors)),
    "dns1123SubdomainPrefix": (60, _prefix_check(names.dns1123_subdomain_errors)),
    "dns1035LabelPrefix": (30, _prefix_check(names.dns1035_label_errors)),
    "labelValue": (40, names.label_value_errors),
    "uri": (1103, _check_uri),
    "uuid": (70, _check_that(_UUID.fullmatch, "does not match the UUID format")),
    "byte": (84, _check_that(_BASE64.fullmatch, "invalid base64")),
    "date": (71, _check_that(_is_date, "invalid date")),
    "datetime": (71, _check_that(_is_datetime, "invalid datetime")),
}
"""The `pattern_length` and the check of each format."""


def _validate_cost(_result: Any, format_: Format, text: str) -> int:
    """Return the cost of a `validate` call, which is priced like matching a regular expression."""
    return ceil_multiply(len(text) + 1, COST_PER_CHARACTER) * ceil_multiply(
        format_.pattern_length, COST_PER_PATTERN_CHARACTER
    )


def _validate_estimate(_format: Argument, text: Argument) -> Estimate:
    """Return `_validate_cost` for the longest possible text, at compile time."""
    text_cost = text.size.worst_cost(COST_PER_CHARACTER)
    pattern_cost = ceil_multiply(_PATTERN_LENGTH_MAX, COST_PER_PATTERN_CHARACTER)
    return Estimate(bounded(text_cost * pattern_cost))


def _format_getter(name: str) -> Overload:
    """Declare the CEL function that returns one format, such as `format.uuid()`."""
    pattern_length, _ = _RULES[name]
    named_format = Format(name, pattern_length)
    return Overload(f"format.{name}", (), FORMAT, lambda: named_format)


FORMATS: Final = Library(
    (
        Overload("format.named", (STRING,), optional_of(FORMAT), named),
        *map(_format_getter, _RULES),
        Overload(
            "validate",
            (FORMAT, STRING),
            optional_of(list_of(STRING)),
            validate,
            member=True,
            cost=_validate_cost,
            estimate=_validate_estimate,
        ),
    ),
    types=(FORMAT,),
)
