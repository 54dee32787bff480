"""The types of JSON values, and which of them a CRD schema accepts.

Source: kube-openapi pkg/validation/validate/type.go.
"""

import math
from typing import Any, Final

from pybernetes.machinery.resource import Json

from . import formats

EXACT_MAX: Final = float(2**53 - 1)
"""The largest integer up to which floats represent every integer exactly."""

INT64_END: Final = 1 << 63
"""The smallest integer that is too large for Go's int64. Go decodes it as a float."""

TYPE_NAMES: Final[dict[type, str]] = {
    str: "string",
    bool: "boolean",
    int: "integer",
    float: "number",
    list: "array",
    dict: "object",
}
_EPSILON: Final = 1e-9


def types_of(schema: Json) -> tuple[str, ...]:
    """Return the types that a schema allows; empty means any type."""
    if schema.get("x-kubernetes-int-or-string"):
        return ("integer", "string")
    return (schema["type"],) if schema.get("type") else ()


def allows_type(schema: Json, value: Any) -> bool:
    """Return whether a value has a type that a schema allows.

    As in Kubernetes, a list is accepted in place of a string that has a format.
    """
    types = types_of(schema)
    if value is None:
        return not types or bool(schema.get("nullable"))
    format_ = formats.of(schema)
    is_numeric = "integer" in types or "number" in types
    if format_ and not is_numeric and value.__class__ in (str, list):
        return True
    if not types:
        return not format_  # a format without a type allows only the strings and lists above
    name = TYPE_NAMES[value.__class__]
    return (
        name in types
        or (name == "integer" and "number" in types)
        or (name == "number" and "integer" in types and is_integral(value))
    )


def is_integral(value: float) -> bool:
    """Return whether a float is an integer, up to rounding, in the exactly representable range."""
    if not abs(value) <= EXACT_MAX:  # unlike `>`, this also rejects NaN
        return False
    truncated = float(math.trunc(value))
    if value == truncated:
        return True
    relative_error = abs(value - truncated) / (abs(value) + abs(truncated))
    return truncated != 0 and relative_error < _EPSILON


def is_identical(left: Any, right: Any) -> bool:
    """Compare JSON values strictly: `true`, `1` and `1.0` all differ."""
    if left.__class__ is not right.__class__:
        return False
    if left.__class__ is dict:
        return left.keys() == right.keys() and all(
            is_identical(left[key], right[key]) for key in left
        )
    if left.__class__ is list:
        return len(left) == len(right) and all(map(is_identical, left, right))
    return bool(left == right)


def has_duplicates(items: list[Any]) -> bool:
    """Return whether a list contains two equal items."""
    return any(
        is_identical(item, other) for index, item in enumerate(items) for other in items[:index]
    )


def is_in_enum(value: Any, allowed: list[Any]) -> bool:
    """Return whether a value is in an enum; numbers are converted to each entry's type."""
    for choice in allowed:
        if choice is None or value is None:
            continue
        if value.__class__ in (int, float) and choice.__class__ in (int, float):
            if choice.__class__(value) == choice:
                return True
        elif is_identical(value, choice):
            return True
    return False
