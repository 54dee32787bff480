"""CEL string formatting: `'%s has %d replicas'.format([name, replicas])`.

Source: cel-go, ext/formatting.go, which formats numbers in the en-US locale.
"""

import json
import math
import re
from typing import Any, Final

from pybernetes.formats.go_floats import format_double

from ..errors import EvaluationError
from ..times import format_duration, format_timestamp
from ..types import CelType
from ..values import Duration, Timestamp, type_of
from . import costs

_CLAUSE: Final = re.compile(r"%(?:%|(?:\.(?P<precision>[0-9]*))?(?P<verb>.?))", re.DOTALL)
"""`%%`, or `%[.PRECISION]VERB`. It also matches incomplete clauses, so that they are reported."""
_PRECISION_MAX: Final = 1_000_000
_DEFAULT_PRECISION: Final = 6
_NON_FINITE_NAMES: Final = ("NaN", "Infinity", "-Infinity")
_SUPERSCRIPT: Final = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹")

_RUNTIME_TYPE_NAMES: Final = {
    "null": "null_type",
    "timestamp": "google.protobuf.Timestamp",
    "duration": "google.protobuf.Duration",
}
"""Run-time type names that differ from those in the checker's messages."""
_WRONG_TYPE_MESSAGES: Final = {
    "s": "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, "
    "types, durations, and timestamps, was given {}",
    "d": "decimal clause can only be used on integers, was given {}",
    "f": "fixed-point clause can only be used on doubles, was given {}",
    "e": "scientific clause can only be used on doubles, was given {}",
    "b": "only integers and bools can be formatted as binary, was given {}",
    "x": "only integers, byte buffers, and strings can be formatted as hex, was given {}",
    "X": "only integers, byte buffers, and strings can be formatted as hex, was given {}",
    "o": "octal clause can only be used on integers, was given {}",
}


def format_string(pattern: str, arguments: list[Any]) -> str:
    """Return a format string with its clauses replaced by the arguments, in order."""
    parts = []
    position = 0
    index = 0
    for match in _CLAUSE.finditer(pattern):
        parts.append(pattern[position : match.start()])
        position = match.end()
        if match[0] == "%%":
            parts.append("%")
            continue
        if index >= len(arguments):
            raise EvaluationError(f"index {index} out of range")
        parts.append(_format_clause(match, arguments[index]))
        index += 1
    parts.append(pattern[position:])
    costs.check_length(sum(map(len, parts)))
    return "".join(parts)


def _format_clause(match: re.Match[str], value: Any) -> str:
    precision = match["precision"]
    verb = match["verb"]
    if match[0] == "%":
        raise EvaluationError("unexpected end of string")
    try:
        digits = _parse_precision(precision, verb)
    except ValueError as error:
        raise EvaluationError(f"could not parse formatting clause: {error}") from None
    try:
        return _format_value(verb, value, digits)
    except ValueError as error:
        raise EvaluationError(f"error during formatting: {error}") from None


def _parse_precision(precision: str | None, verb: str) -> int | None:
    """Check a clause, and return its precision, if it has one. Raises ValueError."""
    parsing = "error while parsing precision"
    if not verb:
        raise ValueError(f"{parsing}: could not find end of precision specifier")
    if precision == "":
        converting = "error while converting precision to integer"
        raise ValueError(f'{parsing}: {converting}: strconv.Atoi: parsing "": invalid syntax')
    if verb not in "sdfebxXo":
        raise ValueError(f'unrecognized formatting clause "{verb}"')
    return None if precision is None else min(int(precision), _PRECISION_MAX)


def _format_value(verb: str, value: Any, precision: int | None) -> str:
    is_integer = isinstance(value, int) and not isinstance(value, bool)
    match verb:
        case "s":
            return _format_as_string(value)
        case "d" if is_integer:
            return str(value)
        case "b" if isinstance(value, int):
            return format(value, "b")
        case "o" if is_integer:
            return format(value, "o")
        case "x" | "X" if is_integer or isinstance(value, str | bytes):
            return _format_hex(value, verb)
        case "f" | "e" if isinstance(value, float) or value in _NON_FINITE_NAMES:
            return _format_number(float(value), verb, precision)
    raise ValueError(_WRONG_TYPE_MESSAGES[verb].format(_type_name(value)))


def _format_hex(value: int | str | bytes, verb: str) -> str:
    if isinstance(value, int):
        return format(value, verb)
    text = (value.encode() if isinstance(value, str) else value).hex()
    return text.upper() if verb == "X" else text


def _format_number(value: float, verb: str, precision: int | None) -> str:
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "∞" if value > 0 else "-∞"
    if verb == "f":
        return f"{value:,.{_DEFAULT_PRECISION if precision is None else precision}f}"
    mantissa, _, exponent = f"{value:.{_DEFAULT_PRECISION}e}".partition("e")
    # The exponent has at least two digits, and a minus sign adds to the width: 1.500000×10⁻⁰³.
    power = f"{int(exponent):03}" if int(exponent) < 0 else f"{int(exponent):02}"
    text = f"{mantissa}×10{power.translate(_SUPERSCRIPT)}"
    return text.rjust(precision or 0)  # for `%e`, the precision acts as a width


def _format_as_string(value: Any) -> str:
    match value:
        case list():
            return f"[{', '.join(map(_format_as_literal, value))}]"
        case dict():
            members = sorted(
                (_format_as_literal(key), _format_as_literal(item)) for key, item in value.items()
            )
            return "{" + ", ".join(f"{key}:{item}" for key, item in members) + "}"
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case float():
            return format_double(value)
        case int() | str():
            return str(value)
        case bytes():
            return _decode(value)
        case Duration():
            return format_duration(value)
        case Timestamp():
            return format_timestamp(value)
        case CelType():
            return value.name
    raise ValueError(_WRONG_TYPE_MESSAGES["s"].format(_type_name(value)))


def _format_as_literal(value: Any) -> str:
    """Format an element of a list or map as a CEL literal."""
    match value:
        case str():
            return json.dumps(value, ensure_ascii=False)
        case bytes():
            return f"b{json.dumps(_decode(value), ensure_ascii=False)}"
        case Timestamp():
            return f'timestamp("{format_timestamp(value)}")'
        case Duration():
            return f'duration("{format_duration(value)}")'
        case float() if math.isfinite(value):
            return f"{value:.{_DEFAULT_PRECISION}f}"
        case float():
            return f'"{format_double(value)}"'
    try:
        return _format_as_string(value)
    except ValueError:
        raise ValueError(f"no formatting function for {_type_name(value)}") from None


def _decode(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise ValueError("invalid UTF-8 in bytes, cannot convert to string") from None


def _type_name(value: Any) -> str:
    name = type_of(value).name
    return _RUNTIME_TYPE_NAMES.get(name, name)
