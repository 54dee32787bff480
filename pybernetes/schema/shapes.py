"""Shapes tell server-side apply how finely the parts of a value can be owned and merged.

An atomic value is owned and replaced as a whole. A granular one has parts with owners of their own:
the fields of a struct, the entries of a map, or the items of an associative list, which are
identified by key fields or by their value. In managedFields, a step names such a part (see
`fieldsets`). A *member* is a struct's field or a map's entry.

For example, a PodSpec is a struct. Its `nodeSelector` is atomic. Its `containers` are an
associative list with steps such as `k:{"name":"web"}`, and each item is a struct again.

Source: structured-merge-diff typed/{tofieldset,compare,merge,remove}.go.
"""

from collections.abc import Callable, Sequence
from dataclasses import field as dataclass_field
from functools import cache
from typing import Any, Final

from pybernetes.primitives.dataclass import dataclass

from . import golang, scalars
from .fieldsets import key_step, member_step, value_step
from .types import ABSENT, ZERO, Field, Scalar, Type

Step = Callable[[Any], str]
"""Maps a list item to its path element. Raises ValueError for an item without keys."""


@dataclass(frozen=True, slots=True, eq=False)
class Shape:
    """The merge structure of a value: atomic, struct, map or associative list."""

    type: Type | None = None
    """For a struct: its type, whose fields each have a shape."""
    members: Shape | None = None
    """For a map: the shape of its values."""
    items: Shape | None = None
    """For an associative list: the shape of its items, which `step` identifies."""
    step: Step | None = None
    is_open: bool = False
    """Whether the value is schemaless: granular if it is an object, otherwise atomic."""
    step_and_shape_cache: dict[str, tuple[str, Shape]] = dataclass_field(
        default_factory=dict, init=False, repr=False
    )
    """The results of `step_and_shape` for declared fields. Hot loops read it directly."""

    def step_and_shape(self, name: str) -> tuple[str, Shape]:
        """Return the path element and the shape of a member."""
        child = member_step(name), self.at(name)
        if self.declares(name):
            self.step_and_shape_cache[name] = child
        return child

    def at(self, name: str) -> Shape:
        """Return the shape of a member."""
        if self.members is not None:
            return self.members
        field = None if self.type is None else self.type.fields.get(name)
        return ATOMIC if field is None else shape_of(field)

    def declares(self, name: str) -> bool:
        """Return whether a member is a declared field rather than a map key."""
        return self.type is not None and name in self.type.fields


ATOMIC: Final = Shape()
"""An atomic value, which is owned as a whole."""


class ShapedType(Type):
    """A type whose shape does not follow from protobuf fields."""

    def shape(self) -> Shape:
        """Return the shape of its objects."""
        raise NotImplementedError


def of_type(type_: Type) -> Shape:
    """Return the shape of an object of a type."""
    return type_.shape() if isinstance(type_, ShapedType) else _of_message(type_)


@cache
def _of_message(type_: Type) -> Shape:
    has_special_json_form = bool(type_.json)
    return ATOMIC if has_special_json_form or type_.atomic else Shape(type=type_)


@cache
def shape_of(field: Field) -> Shape:
    """Return the shape of a field's value. `field.type` is None for scalars."""
    if field.merge_type == "atomic":
        return ATOMIC
    if field.map:
        return Shape(members=of_type(field.type) if field.type is not None else ATOMIC)
    if field.repeated:
        if field.merge_type == "set":
            return Shape(items=ATOMIC, step=by_value)
        if field.merge_type == "map" and field.type is not None:
            fields = field.type.fields
            keys = [(key, _key_default(fields[key])) for key in field.keys]
            return Shape(items=of_type(field.type), step=by_keys(keys))
        return ATOMIC
    if field.type is None:
        return ATOMIC
    return Shape(type=field.type) if field.merge_type == "granular" else of_type(field.type)


def _key_default(field: Field) -> Any:
    """Return the value that an omitted key field counts as; ABSENT if it has none."""
    # Go writes an unset string as "" if it has no `omitempty` and is no pointer.
    is_always_written = (
        field.scalar is Scalar.STRING and field.keeps_empty and not field.has_presence
    )
    return "" if is_always_written and field.default is ABSENT else field.default


def resolved(shape: Shape, *values: Any) -> Shape:
    """Return the shape that applies to these values.

    That is `shape` itself, except that a schemaless one becomes ATOMIC if any value is a list or a
    scalar.
    """
    are_all_objects = all(value is None or value.__class__ is dict for value in values)
    return shape if are_all_objects or not shape.is_open else ATOMIC


def by_value(item: Any) -> str:
    """Return the path element of an item of a set."""
    if item.__class__ is dict:
        raise ValueError("associative list without keys has an element that's a map type")
    if item.__class__ is list:
        raise ValueError("not supported: associative list with lists as elements")
    if item is None:
        raise ValueError("associative list without keys has an element that's an explicit null")
    return value_step(item)


def by_keys(keys: Sequence[tuple[str, Any]]) -> Step:
    """Return a function from a list item to its path element.

    `keys` has the name and the default of each key field; ABSENT stands for no default.
    """

    def step(item: Any) -> str:
        if item is None:
            raise ValueError("associative list with keys may not have a null element")
        if item.__class__ is not dict:
            raise ValueError("associative list with keys may not have non-map elements")
        key_values: dict[str, Any] = {}
        for key, default in keys:
            if key in item:
                key_values[key] = item[key]
            elif default is not ABSENT:
                key_values[key] = default
        if not key_values:
            names = " ".join(f'"{key}"' for key, _ in keys)
            raise ValueError(
                f"associative list with keys has an element that omits all key fields [{names}] "
                "(and doesn't have default values for any key fields)"
            )
        return key_step(key_values)

    return step


def members(value: Any) -> dict[str, Any]:
    """Return an object's members; {} for null. Raises ValueError for a non-object."""
    if value and value.__class__ is not dict:
        raise ValueError(f"expected map, got {golang.pointer(value)}")
    return value or {}


def steps(shape: Shape, value: Any) -> list[tuple[str, Any]]:
    """Return each item of an associative list with its path element.

    Raises ValueError if the value does not match the shape.
    """
    step = shape.step
    assert step is not None
    if value and value.__class__ is not list:
        raise ValueError(f"expected list, got {golang.pointer(value)}")
    return [(step(item), item) for item in value or ()]


def empty(type_: Type) -> dict[str, Any]:
    """Return a type's zero value as Go serializes it. The result must not be modified."""
    is_built_in = type_.handling is None
    return _empty_message(type_) if is_built_in else {}


@cache
def _empty_message(type_: Type) -> dict[str, Any]:
    result: dict[str, Any] = {}
    for field in type_.fields.values():
        if field.is_struct_by_value and field.is_single and field.type is not None:
            special_form = field.type.json
            zero = scalars.ZERO.get(special_form) if special_form else empty(field.type)
            result[field.json] = zero
        elif field.keeps_empty:
            can_be_nil = field.has_presence or not field.is_single  # a pointer, a slice or a map
            result[field.json] = None if can_be_nil else ZERO[field.scalar]
    return result
