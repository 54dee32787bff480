"""Validates the numeric constraints of a CRD schema.

Source: kube-openapi pkg/validation/validate/{validator,values}.go.
"""

import struct
from typing import Any, Final, NamedTuple

from pybernetes.formats.go_floats import format_double
from pybernetes.machinery.resource import Json

from . import formats
from .json_types import is_integral, types_of

_BITS: Final = {"int32": 31, "int64": 63, "": 63}
"""The bits of each integer format, without the sign."""


class NumberError(NamedTuple):
    """A violated numeric constraint."""

    detail: str
    is_at_root: bool = False
    """Whether it is reported for the whole object instead of the field.

    This is so if the value or a constraint does not fit the type, such as a fractional limit on
    an integer.
    """


def faults(schema: Json, value: Any, path: str) -> list[NumberError]:
    """Return the errors of the number at `path`; none if it is valid."""
    errors: list[NumberError] = []
    if type_error := _type_error(schema, value, "Checked", path):
        errors.append(NumberError(type_error, is_at_root=True))
    errors += _multiple_of_errors(schema, value, path)
    errors += _limit_errors(schema, value, path, "minimum")
    errors += _limit_errors(schema, value, path, "maximum")
    return errors


def _limit_errors(schema: Json, value: Any, path: str, key: str) -> list[NumberError]:
    """Check a value against one limit of the schema; `key` is "minimum" or "maximum"."""
    limit = schema.get(key)
    if limit is None:
        return []
    errors = []
    if type_error := _type_error(schema, limit, f"{key.capitalize()} boundary", path):
        errors.append(NumberError(type_error, is_at_root=True))
    limit = _in_type_of(value, limit, has_type_error=bool(type_error))
    is_exclusive = schema.get(f"exclusive{key.capitalize()}")
    is_beyond = value > limit if key == "maximum" else value < limit
    if is_beyond or (is_exclusive and value == limit):
        side = "less" if key == "maximum" else "greater"
        rule = f"{side} than" if is_exclusive else f"{side} than or equal to"
        errors.append(NumberError(f"{path} in body should be {rule} {format_number(limit)}"))
    return errors


def _multiple_of_errors(schema: Json, value: Any, path: str) -> list[NumberError]:
    factor = schema.get("multipleOf")
    if factor is None:
        return []
    errors = []
    if type_error := _type_error(schema, factor, "MultipleOf", path):
        errors.append(NumberError(type_error, is_at_root=True))
    factor = _in_type_of(value, factor, has_type_error=bool(type_error))
    if factor <= 0:
        detail = f"factor MultipleOf declared for {path} must be positive: {format_number(factor)}"
        return [*errors, NumberError(detail)]
    if factor.__class__ is int:
        is_multiple = value % factor == 0
    else:
        # Inverting a small factor first avoids some rounding errors: 0.3 / 0.1 is not exactly 3.
        quotient = 1 / factor * value if factor < 1 else value / factor
        is_multiple = is_integral(quotient)
    if not is_multiple:
        detail = f"{path} in body should be a multiple of {format_number(factor)}"
        errors.append(NumberError(detail))
    return errors


def _type_error(schema: Json, value: Any, label: str, path: str) -> str:
    """Return the error for a number that does not fit the schema's type and format, or "".

    `label` is the start of the message, as in "Checked value must be of type integer".
    """
    types = types_of(schema)
    format_ = formats.of(schema)
    if len(types) != 1 or types[0] not in ("integer", "number"):
        return ""
    if types[0] == "number":
        fits = format_ != "float" or _fits_float32(value)
    else:
        bits = _BITS[format_]
        fits = float(value).is_integer() and -(1 << bits) <= value < (1 << bits)
    if fits:
        return ""
    format_text = f"with format {format_}" if format_ else "(default format)"
    return f"{label} value must be of type {types[0]} {format_text} in {path}"


def _fits_float32(value: Any) -> bool:
    try:
        struct.pack("f", value)
    except OverflowError:
        return False
    return True


def _in_type_of(value: Any, constraint: Any, *, has_type_error: bool) -> int | float:
    """Return a constraint in the type in which Kubernetes compares it with a value, and quotes it.

    Differs: a constraint beyond 64 bits overflows in Kubernetes, and keeps its value here.
    """
    if value.__class__ is int and not has_type_error:
        return int(constraint)
    return float(constraint)


def format_number(value: int | float) -> str:
    """Format a number as Go's `%v` does: 5.0 as "5", and 5000000.0 as "5e+06"."""
    return format_double(value) if isinstance(value, float) else str(value)
