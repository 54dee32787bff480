"""Server-side apply for custom resources: how their fields are divided among field managers.

Source: kube-openapi pkg/schemaconv/openapi.go.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Any, Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import golang, scheme, typed
from pybernetes.schema.fieldsets import path_text
from pybernetes.schema.shapes import ATOMIC, Shape, by_keys, by_value, of_type
from pybernetes.schema.types import ABSENT, Type

from .coercion import EMBEDDED, PRESERVE


@dataclass(frozen=True, slots=True, eq=False)
class _Object(Shape):
    """The shape of an object with declared properties, and possibly additional ones."""

    named: Mapping[str, Shape] = field(default_factory=dict)
    others: Shape = ATOMIC

    def at(self, name: str) -> Shape:
        return self.named.get(name, self.others)

    def names(self, name: str) -> bool:
        return name in self.named


class _Anything(Shape):
    """The shape of an untyped value: objects are granular at every depth."""

    __slots__ = ()

    def at(self, name: str) -> Shape:
        return self

    def names(self, name: str) -> bool:
        return False


_ANYTHING: Final = _Anything(is_open=True)


def metadata_type() -> Type:
    """Return the type of every object's metadata."""
    return scheme.load().types["meta.v1.ObjectMeta"]


def shape(schema: Json, *, preserves_unknown: bool = False, is_root: bool = True) -> Shape:
    """Return a schema's shape; `preserves_unknown` is inherited from enclosing schemas."""
    preserves_unknown = preserves_unknown or bool(schema.get(PRESERVE))
    type_ = schema.get("type") or ""
    items = schema.get("items")
    if type_ == "array" and isinstance(items, dict):
        return _list(schema, items, preserves_unknown=preserves_unknown)
    is_atomic = schema.get("x-kubernetes-map-type") == "atomic"
    if type_ not in ("", "object") or is_atomic or schema.get("x-kubernetes-int-or-string"):
        return ATOMIC
    properties = schema.get("properties") or {}
    property_shapes = {
        name: shape(child, preserves_unknown=preserves_unknown, is_root=False)
        for name, child in properties.items()
    }
    if is_root or schema.get(EMBEDDED):
        property_shapes |= {
            "apiVersion": ATOMIC,
            "kind": ATOMIC,
            "metadata": of_type(metadata_type()),
        }
    additional = schema.get("additionalProperties")
    if isinstance(additional, dict):
        others = shape(additional, preserves_unknown=preserves_unknown, is_root=False)
    else:
        others = _ANYTHING if additional or preserves_unknown or not properties else ATOMIC
    return _Object(named=property_shapes, others=others, is_open=not type_)


def _list(schema: Json, items: Json, *, preserves_unknown: bool) -> Shape:
    match schema.get("x-kubernetes-list-type"):
        case "set":
            return Shape(items=ATOMIC, step=by_value)
        case "map":
            return Shape(
                items=shape(items, preserves_unknown=preserves_unknown, is_root=False),
                step=by_keys(_keys(schema)),
            )
        case _:
            return ATOMIC


def _keys(schema: Json) -> list[tuple[str, Any]]:
    properties = schema["items"].get("properties") or {}
    return [
        (key, properties.get(key, {}).get("default", ABSENT))
        for key in schema.get("x-kubernetes-list-map-keys") or ()
    ]


_Faults = Iterator[tuple[str, str]]


def faults(schema: Json, config: Json) -> list[str]:
    """Return the errors that prevent merging an apply configuration, each with its path."""
    messages = _value(schema, config, "", preserves_unknown=False, is_root=True)
    return [f"{path}: {message}" if path else message for path, message in messages]


def _value(
    schema: Json, value: Any, path: str, *, preserves_unknown: bool, is_root: bool = False
) -> _Faults:
    preserves_unknown = preserves_unknown or bool(schema.get(PRESERVE))
    is_any = bool(schema.get("x-kubernetes-int-or-string"))
    type_ = "" if is_any else schema.get("type") or ""
    if value is None:
        return
    if type_ == "object" or (not type_ and value.__class__ is dict):
        if value.__class__ is not dict:
            yield path, f"expected map, got {golang.pointer(value)}"
            return
        yield from _members(
            schema, value, path, preserves_unknown=preserves_unknown, is_root=is_root
        )
    elif type_ == "array":
        if value.__class__ is not list:
            yield path, f"expected list, got {golang.pointer(value)}"
            return
        yield from _items(schema, value, path, preserves_unknown=preserves_unknown)
    elif type_:
        yield from _scalar(schema, type_, value, path)


def _members(
    schema: Json, value: Json, path: str, *, preserves_unknown: bool, is_root: bool
) -> _Faults:
    properties = schema.get("properties") or {}
    additional = schema.get("additionalProperties")
    has_identity = is_root or schema.get(EMBEDDED)
    for name, part in value.items():
        child_path = f"{path}.{name}"
        if has_identity and name in ("apiVersion", "kind"):
            continue
        if has_identity and name == "metadata":
            for fault in typed.faults(metadata_type(), part):
                subpath, _, message = fault.partition(": ") if fault[0] in ".[" else ("", "", fault)
                yield child_path + subpath, message
        elif name in properties:
            yield from _value(
                properties[name], part, child_path, preserves_unknown=preserves_unknown
            )
        elif isinstance(additional, dict):
            yield from _value(additional, part, child_path, preserves_unknown=preserves_unknown)
        elif not (additional or preserves_unknown or not properties):
            yield child_path, "field not declared in schema"
            return


def _items(schema: Json, value: list[Any], path: str, *, preserves_unknown: bool) -> _Faults:
    items = schema.get("items") or {}
    to_step = shape(schema, is_root=False).step
    seen: set[str] = set()
    for index, item in enumerate(value):
        child_path = f"{path}[{index}]"
        if to_step is not None:
            try:
                step = to_step(item)
            except ValueError as error:
                yield path, f"element {index}: {error}"
                return
            child_path = path + path_text((step,))
            if step in seen:
                yield path, f"duplicate entries for key {path_text((step,))}"
            seen.add(step)
        yield from _value(items, item, child_path, preserves_unknown=preserves_unknown)


def _scalar(schema: Json, type_: str, value: Any, path: str) -> _Faults:
    if type_ == "boolean":
        if value.__class__ is not bool:
            yield path, f"expected boolean, got {golang.pointer(value)}"
    elif type_ in ("integer", "number"):
        if value.__class__ not in (int, float):
            yield path, f"expected numeric (int or float), got {golang.type_of(value)}"
    elif schema.get("format") in (None, "", "byte"):
        if value.__class__ is not str:
            got = f"&value.valueUnstructured{{Value:{golang.syntax(value)}}}"
            yield path, f"expected string, got {got}"
    elif value.__class__ in (dict, list):
        yield path, f"expected any scalar, got {golang.pointer(value)}"
