"""CEL types, used by the checker and to read values from JSON trees.

Two types are equal if kind, name and parameters are; fields and sizes do not count.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass


class Field(NamedTuple):
    """A field of an object type: its key in the JSON tree and its type."""

    key: str
    type: CelType


@dataclass(frozen=True, slots=True, eq=False)
class CelType:
    """A CEL type, created with the constants and functions below."""

    kind: str
    """The category, such as `int`, `list`, `object` or `opaque`."""
    name: str
    parameters: tuple[CelType, ...] = ()
    """The component types: the item of a list or an optional, or the key and value of a map."""
    size_max: int | None = None
    """The schema's maximum size in characters, bytes, items or entries."""
    fields: Callable[[str], Field | None] | None = None
    """Finds a field of an object type by its name in CEL, where `a-b` is `a__dash__b`."""
    keys: tuple[str, ...] | None = None
    """The key fields of a list with `x-kubernetes-list-type: map`; () for `set`, otherwise None."""

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, CelType)
            and self.kind == other.kind
            and self.name == other.name
            and self.parameters == other.parameters
        )

    def __hash__(self) -> int:
        return hash((self.kind, self.name))

    def __str__(self) -> str:
        """Return the type as error messages name it: `map(string, int)`."""
        if not self.parameters:
            return self.name
        return f"{self.name}({', '.join(map(str, self.parameters))})"

    def sized(self, size_max: int) -> CelType:
        """Return this type with a maximum size."""
        return CelType(self.kind, self.name, self.parameters, size_max, self.fields, self.keys)


def _simple(name: str, kind: str = "") -> CelType:
    return CelType(kind or name, name)


DYN: Final = _simple("dyn")
"""A type resolved at run time; also the type of an int-or-string."""
NULL: Final = _simple("null")
BOOL: Final = _simple("bool")
INT: Final = _simple("int")
UINT: Final = _simple("uint")
DOUBLE: Final = _simple("double")
STRING: Final = _simple("string")
BYTES: Final = _simple("bytes")
"""Encoded as base64 in JSON."""
TIMESTAMP: Final = _simple("timestamp")
"""Encoded as an RFC 3339 date or date-time in JSON."""
DURATION: Final = _simple("duration")
"""Encoded as a string such as `1h30m` in JSON."""
TYPE: Final = _simple("type")
ERROR: Final = _simple("!error!", kind="error")
"""The type of an invalid expression. It fits everywhere, so one mistake is reported once."""


def list_of(
    item: CelType, size_max: int | None = None, keys: tuple[str, ...] | None = None
) -> CelType:
    """Return a list type. For `keys`, see `CelType`."""
    return CelType("list", "list", (item,), size_max=size_max, keys=keys)


def map_of(key: CelType, value: CelType, size_max: int | None = None) -> CelType:
    """Return a map type."""
    return CelType("map", "map", (key, value), size_max)


def optional_of(value: CelType) -> CelType:
    """Return an optional type, as produced by `?.` and `optional.of`."""
    return CelType("optional", "optional_type", (value,))


def type_of(value: CelType) -> CelType:
    """Return the type of a type value, such as `int` in `type(x) == int`."""
    return CelType("type", "type", (value,))


def opaque(name: str) -> CelType:
    """Return an opaque type, used only through its library's functions: `kubernetes.Quantity`.

    The class of its values has the type as attribute `cel_type`.
    """
    return CelType("opaque", name)


def object_of(name: str, fields: Callable[[str], Field | None]) -> CelType:
    """Return an object type whose fields are resolved lazily."""
    return CelType("object", name, fields=fields)


def parameter(name: str) -> CelType:
    """Return a type parameter, which binds to one type within a signature."""
    return CelType("parameter", name)


LIST: Final = list_of(DYN)
MAP: Final = map_of(DYN, DYN)
