"""The type conversions of CEL, such as `int()` and `string()`.

Source: the ConvertToType of each type in cel-go.
"""

import re
from math import isfinite
from typing import Any, Final

from pybernetes.formats.go_floats import format_double

from .errors import EvaluationError
from .overloads import (
    COST_PER_CHARACTER,
    Argument,
    Estimate,
    Overload,
    Size,
    bounded,
    traversal_cost,
)
from .times import SECOND, format_duration, format_timestamp, parse_duration, parse_timestamp
from .times import duration as duration_of
from .times import timestamp as timestamp_of
from .types import BOOL, BYTES, DOUBLE, DURATION, DYN, INT, STRING, TIMESTAMP, UINT, parameter
from .types import type_of as type_of_type
from .values import Uint, type_of

_TRUE: Final = frozenset(("1", "t", "T", "true", "TRUE", "True"))
_FALSE: Final = frozenset(("0", "f", "F", "false", "FALSE", "False"))
_INT_TEXT: Final = re.compile(r"[+-]?[0-9]{1,30}")
_DOUBLE_TEXT: Final = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?|inf|infinity|nan)", re.IGNORECASE
)


def _conversion_error(kind: str) -> EvaluationError:
    return EvaluationError(f"type conversion error from 'string' to '{kind}'")


def int64(number: int) -> int:
    """Return a number if it is in the range of `int`. Raises EvaluationError."""
    if -(1 << 63) <= number < 1 << 63:
        return number
    raise EvaluationError("integer overflow")


def uint64(number: int) -> Uint:
    """Return a number if it is in the range of `uint`. Raises EvaluationError."""
    if 0 <= number < 1 << 64:
        return Uint(number)
    raise EvaluationError("unsigned integer overflow")


def _int_of_double(number: float) -> int:
    if not isfinite(number) or not -(2.0**63) < number < 2.0**63:
        raise EvaluationError("integer overflow")
    return int(number)


def _uint_of_double(number: float) -> Uint:
    if not 0 <= number < 2.0**64:
        raise EvaluationError("unsigned integer overflow")
    return Uint(number)


def _int_of_text(text: str) -> int:
    if _INT_TEXT.fullmatch(text) and -(1 << 63) <= (number := int(text)) < 1 << 63:
        return number
    raise _conversion_error("int")


def _uint_of_text(text: str) -> Uint:
    if text.isascii() and text.isdigit() and len(text) < 30 and int(text) < 1 << 64:
        return Uint(text)
    raise _conversion_error("uint")


def _double_of_text(text: str) -> float:
    if not _DOUBLE_TEXT.fullmatch(text):
        raise _conversion_error("double")
    return float(text)


def _bool_of_text(text: str) -> bool:
    if text in _TRUE or text in _FALSE:
        return text in _TRUE
    raise _conversion_error("bool")


def _text_of_bytes(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise EvaluationError("invalid UTF-8 in bytes, cannot convert to string") from None


def _identity(value: Any) -> Any:
    return value


def _argument_cost(result: Any, value: Any) -> int:
    return traversal_cost(value)


def _estimate_decoding(value: Argument) -> Estimate:
    """Estimate the cost and length of `string(bytes)`. A character takes one to four bytes."""
    result_size = Size(value.size.least // 4, value.size.most)
    return Estimate(value.size.worst_cost(COST_PER_CHARACTER), result_size)


def _estimate_encoding(value: Argument) -> Estimate:
    """Estimate the cost and length of `bytes(string)`. A character takes one to four bytes."""
    result_size = Size(value.size.least, bounded(value.size.most * 4))
    return Estimate(value.size.worst_cost(COST_PER_CHARACTER), result_size)


CONVERSIONS: Final = (
    Overload("bool", (BOOL,), BOOL, _identity),
    Overload("bool", (STRING,), BOOL, _bool_of_text),
    Overload("double", (DOUBLE,), DOUBLE, _identity),
    Overload("double", (INT,), DOUBLE, float),
    Overload("double", (STRING,), DOUBLE, _double_of_text),
    Overload("double", (UINT,), DOUBLE, float),
    Overload("duration", (DURATION,), DURATION, _identity),
    Overload("duration", (INT,), DURATION, duration_of),
    Overload("duration", (STRING,), DURATION, parse_duration),
    Overload("int", (INT,), INT, _identity),
    Overload("int", (DOUBLE,), INT, _int_of_double),
    Overload("int", (DURATION,), INT, lambda span: span.nanoseconds),
    Overload("int", (STRING,), INT, _int_of_text),
    Overload("int", (TIMESTAMP,), INT, lambda moment: moment.nanoseconds // SECOND),
    Overload("int", (UINT,), INT, lambda number: int64(int(number))),
    Overload("string", (STRING,), STRING, _identity),
    Overload("string", (BOOL,), STRING, lambda value: "true" if value else "false"),
    Overload("string", (DOUBLE,), STRING, format_double),
    Overload("string", (DURATION,), STRING, format_duration),
    Overload("string", (INT,), STRING, str),
    Overload("string", (TIMESTAMP,), STRING, format_timestamp),
    Overload("string", (UINT,), STRING, str),
    Overload("timestamp", (TIMESTAMP,), TIMESTAMP, _identity),
    Overload("timestamp", (INT,), TIMESTAMP, lambda seconds: timestamp_of(seconds * SECOND)),
    Overload("timestamp", (STRING,), TIMESTAMP, parse_timestamp),
    Overload("uint", (UINT,), UINT, _identity),
    Overload("uint", (DOUBLE,), UINT, _uint_of_double),
    Overload("uint", (INT,), UINT, uint64),
    Overload("uint", (STRING,), UINT, _uint_of_text),
    Overload(
        "string",
        (BYTES,),
        STRING,
        _text_of_bytes,
        cost=_argument_cost,
        estimate=_estimate_decoding,
    ),
    Overload("bytes", (BYTES,), BYTES, _identity),
    Overload(
        "bytes", (STRING,), BYTES, str.encode, cost=_argument_cost, estimate=_estimate_encoding
    ),
    Overload("dyn", (parameter("A"),), DYN, _identity),
    Overload("type", (parameter("A"),), type_of_type(parameter("A")), type_of),
)

CONVERSION_NAMES: Final = frozenset(overload.name for overload in CONVERSIONS)
"""Conversions that are constant-folded when their argument is a constant."""
