"""Validates the numeric constraints of a CRD schema.

Source: kube-openapi pkg/validation/validate/{validator,values}.go.
"""

import struct
from typing import Any, Final

from pybernetes.machinery.resource import Json

from . import formats
from .json_types import is_integral, types_of

_BITS: Final = {"int32": 31, "int64": 63, "": 63}


def faults(schema: Json, value: Any, path: str) -> list[tuple[str, bool]]:
    """Return a number's errors, each with whether it is about the value itself.

    The other errors are about the schema, such as a fractional limit on an integer.
    """
    violations: list[tuple[str, bool]] = []
    if error := _out_of_range(schema, value, "Checked", path):
        violations.append((error, False))
    violations += _multiple(schema, value, path)
    violations += _limit(schema, value, path, "minimum")
    violations += _limit(schema, value, path, "maximum")
    return violations


def _limit(schema: Json, value: Any, path: str, key: str) -> list[tuple[str, bool]]:
    limit = schema.get(key)
    if limit is None:
        return []
    is_exclusive = schema.get(f"exclusive{key.capitalize()}")
    error = _out_of_range(schema, limit, f"{key.capitalize()} boundary", path)
    if value.__class__ is int and not error:
        limit = int(limit)
    is_beyond = value > limit if key == "maximum" else value < limit
    violations = [(error, False)] if error else []
    if is_beyond or (is_exclusive and value == limit):
        side = "less" if key == "maximum" else "greater"
        rule = f"{side} than" if is_exclusive else f"{side} than or equal to"
        violations.append((f"{path} in body should be {rule} {format_number(limit)}", True))
    return violations


def _multiple(schema: Json, value: Any, path: str) -> list[tuple[str, bool]]:
    factor = schema.get("multipleOf")
    if factor is None:
        return []
    error = _out_of_range(schema, factor, "MultipleOf", path)
    violations = [(error, False)] if error else []
    if value.__class__ is int and not error:
        factor = int(factor)
    if factor <= 0:
        message = f"factor MultipleOf declared for {path} must be positive: {format_number(factor)}"
        violations.append((message, True))
    elif factor.__class__ is int and value.__class__ is int:
        if value % factor:
            violations.append((f"{path} in body should be a multiple of {factor}", True))
    elif not is_integral(1 / factor * value if factor < 1 else value / factor):
        violations.append((f"{path} in body should be a multiple of {format_number(factor)}", True))
    return violations


def _out_of_range(schema: Json, value: Any, label: str, path: str) -> str:
    """Return the error for a number that does not fit the type and format, or ""."""
    types = types_of(schema)
    format_ = formats.of(schema)
    if len(types) != 1 or types[0] not in ("integer", "number"):
        return ""
    if types[0] == "number":
        fits = format_ != "float" or _fits_float(value)
    else:
        bits = _BITS[format_]
        fits = float(value).is_integer() and -(1 << bits) <= value < (1 << bits)
    if fits:
        return ""
    format_text = f"with format {format_}" if format_ else "(default format)"
    return f"{label} value must be of type {types[0]} {format_text} in {path}"


def _fits_float(value: Any) -> bool:
    try:
        struct.pack("f", value)
    except OverflowError:
        return False
    return True


def format_number(value: Any) -> str:
    """Format a number as Go prints it."""
    if value.__class__ is float and value.is_integer() and abs(value) < 1e21:
        return str(int(value)) if abs(value) < 1e6 else f"{value:g}"
    return str(value)
