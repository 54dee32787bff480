"""The values of CEL that Python has no built-in type for.

All others are plain: None, bool, int, float, str, bytes, list and dict, as JSON trees have them.
The functions here copy any value, and find its CEL type.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Any, Final

from pybernetes.primitives.dataclass import dataclass

from . import types
from .types import CelType


class Uint(int):
    """An unsigned integer of 64 bits: `1u`."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Duration:
    """A duration, in nanoseconds."""

    nanoseconds: int


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A timestamp, in nanoseconds since 1970."""

    nanoseconds: int
    offset_minutes: int = field(default=0, compare=False)
    """The original time zone offset, which only affects `string()`."""


YEAR_ONE: Final = -62_135_596_800_000_000_000
"""The earliest timestamp, in nanoseconds."""


class Optional:
    """A value that may be absent. `value` is meaningful only if `present`."""

    __slots__ = ("present", "value")

    def __init__(self, value: Any = None, *, present: bool = True) -> None:
        self.value = value
        self.present = present

    def __repr__(self) -> str:
        return f"Optional({self.value!r})" if self.present else "NONE"


NONE: Final = Optional(present=False)
"""The absent value: `optional.none()`."""


class Object(dict[str, Any]):
    """An object constructed by an expression, `Object.spec{replicas: 3}`: a dict with a type."""

    cel_type: CelType

    def like(self, fields: dict[str, Any]) -> Object:
        """Return an object of the same type with other fields."""
        result = Object(fields)
        result.cel_type = self.cel_type
        return result


def deep_copy(value: Any, memo: dict[int, Any]) -> Any:
    """Deep-copy a value's lists and maps. `memo` holds the copies made so far."""
    if isinstance(value, Optional):
        return Optional(deep_copy(value.value, memo)) if value.present else value
    if not isinstance(value, list | dict):
        return value
    if (copy := memo.get(id(value))) is None:
        if isinstance(value, list):
            copy = [deep_copy(item, memo) for item in value]
        else:
            copy = {key: deep_copy(item, memo) for key, item in value.items()}
            if isinstance(value, Object):
                copy = value.like(copy)
        memo[id(value)] = copy
    return copy


_TYPES: Final[dict[type, CelType]] = {
    type(None): types.NULL,
    bool: types.BOOL,
    int: types.INT,
    Uint: types.UINT,
    float: types.DOUBLE,
    str: types.STRING,
    bytes: types.BYTES,
    Timestamp: types.TIMESTAMP,
    Duration: types.DURATION,
    list: types.LIST,
    dict: types.MAP,
    Optional: types.optional_of(types.DYN),
    CelType: types.TYPE,
}


def type_of(value: Any) -> CelType:
    """Return a value's type as `type(x)` does, without the element types of lists and maps."""
    if (builtin := _TYPES.get(type(value))) is not None:
        return builtin
    if (actual := getattr(value, "cel_type", None)) is not None:
        return actual  # type: ignore[no-any-return]
    return types.MAP if isinstance(value, Mapping) else types.DYN


def is_of(value: Any, expected: CelType) -> bool:
    """Return whether a value matches a type.

    Only a list's first item or a map's first key counts.
    """
    # `dyn` and a type parameter, such as the T of `list(T)`, match every value.
    if expected.kind in ("dyn", "parameter"):
        return True
    actual = type_of(value)
    if actual.kind != expected.kind:
        return False
    match expected.kind:
        case "list":
            return not value or is_of(value[0], expected.parameters[0])
        case "map":
            first = next(iter(value), None)
            return first is None or is_of(first, expected.parameters[0])
        case "opaque" | "object":
            return actual.name == expected.name
    return True
