"""Merge topology for server-side apply: which values are atomic and which are granular.

Source: structured-merge-diff typed/{tofieldset,compare,merge,remove}.go.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any, Final

from pybernetes.machinery.dataclass import dataclass

from . import golang
from .fieldsets import key_step, member_step, value_step
from .types import ABSENT, Field, Scalar, Type

Step = Callable[[Any], str]
"""From an item of a list to the step that leads to it. Raises ValueError for one without keys."""


@dataclass(frozen=True, slots=True, eq=False)
class Shape:
    """One way in which a value is divided."""

    type: Type | None = None
    """An object with fields of its own, each with its shape."""
    members: "Shape | None" = None
    """An object with any members, all of this shape."""
    items: "Shape | None" = None
    """A list whose items are told apart by `step`."""
    step: Step | None = None
    is_open: bool = False
    """Divided only where it is an object: the schema does not say what stands there."""

    def at(self, name: str) -> "Shape":
        """Return the shape of a member."""
        if self.members is not None:
            return self.members
        field = None if self.type is None else self.type.fields.get(name)
        return WHOLE if field is None else shape_of(field)

    def names(self, name: str) -> bool:
        """Return whether a member is a field of its own, and not one of any."""
        return self.type is not None and name in self.type.fields


WHOLE: Final = Shape()
"""Owned by one, or by nobody."""


def of_type(type_: Type) -> Shape:
    """Return the shape of an object of a type."""
    return _of_message(type_) if type_.handling is None else type_.handling.shape


@cache
def _of_message(type_: Type) -> Shape:
    return WHOLE if type_.json or type_.atomic else Shape(type=type_)


@cache
def shape_of(field: Field) -> Shape:
    """Return the shape of a field's value."""
    if field.list == "atomic":
        return WHOLE
    if field.map:
        return Shape(members=of_type(field.type) if field.type is not None else WHOLE)
    if field.repeated:
        if field.list == "set":
            return Shape(items=WHOLE, step=by_value)
        if field.list == "map" and field.type is not None:
            fields = field.type.fields
            keys = [(key, _key_default(fields[key])) for key in field.keys]
            return Shape(items=of_type(field.type), step=by_keys(keys))
        return WHOLE
    if field.type is None:
        return WHOLE
    return Shape(type=field.type) if field.list == "granular" else of_type(field.type)


def _key_default(field: Field) -> Any:
    """Return what an omitted key stands for: Go writes a required string as "" if it is unset."""
    is_written = field.scalar is Scalar.STRING and field.keep and not field.presence
    return "" if is_written and field.default is ABSENT else field.default


def seen(shape: Shape, *values: Any) -> Shape:
    """Return how values are divided that stand in one place; null is divided as any other."""
    is_tree = all(value is None or value.__class__ is dict for value in values)
    return shape if is_tree or not shape.is_open else WHOLE


def by_value(item: Any) -> str:
    """Return the step to an item of a set."""
    if item.__class__ is dict:
        raise ValueError("associative list without keys has an element that's a map type")
    if item.__class__ is list:
        raise ValueError("not supported: associative list with lists as elements")
    if item is None:
        raise ValueError("associative list without keys has an element that's an explicit null")
    return value_step(item)


def by_keys(keys: Sequence[tuple[str, Any]]) -> Step:
    """Return the steps to items that have these keys; a key may have a default."""

    def step(item: Any) -> str:
        if item is None:
            raise ValueError("associative list with keys may not have a null element")
        if item.__class__ is not dict:
            raise ValueError("associative list with keys may not have non-map elements")
        found: dict[str, Any] = {}
        for key, default in keys:
            if key in item:
                found[key] = item[key]
            elif default is not ABSENT:
                found[key] = default
        if not found:
            names = " ".join(f'"{key}"' for key, _ in keys)
            raise ValueError(
                f"associative list with keys has an element that omits all key fields [{names}] "
                "(and doesn't have default values for any key fields)"
            )
        return key_step(found)

    return step


def members(value: Any) -> dict[str, Any]:
    """Return the members of an object, none of null. Raises ValueError for what is none."""
    if value and value.__class__ is not dict:
        raise ValueError(f"expected map, got {golang.pointer(value)}")
    return value or {}


def steps(shape: Shape, value: Any) -> Iterator[tuple[str, Any, Shape]]:
    """Yield the parts of a value that is divided: step, part and the part's shape.

    Raises ValueError for a value that cannot be divided so.
    """
    if shape.items is not None:
        assert shape.step is not None
        if value and value.__class__ is not list:
            raise ValueError(f"expected list, got {golang.pointer(value)}")
        for item in value or ():
            yield shape.step(item), item, shape.items
    else:
        for name, part in members(value).items():
            below = shape.at(name)
            yield member_step(name), part, seen(below, part) if below.is_open else below


def empty(type_: Type) -> dict[str, Any]:
    """Return an object as Go writes one in which nothing is set; not to be changed."""
    return _empty_message(type_) if type_.handling is None else {}


@cache
def _empty_message(type_: Type) -> dict[str, Any]:
    made: dict[str, Any] = {}
    for field in type_.fields.values():
        if field.value and field.single and field.type is not None:
            made[field.json] = None if field.type.json else empty(field.type)
        elif field.keep and (not field.single or field.scalar is Scalar.MESSAGE):
            made[field.json] = None
    return made
