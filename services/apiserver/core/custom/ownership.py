"""Server-side apply for custom resources: how their fields are divided among field managers.

`shape` derives a `Shape` from a CRD schema. `faults` checks that an apply configuration has the
types that merging needs.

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

from .coercion import EMBEDDED_RESOURCE, PRESERVE_UNKNOWN_FIELDS


@dataclass(frozen=True, slots=True, eq=False)
class _Object(Shape):
    """The shape of an object with declared properties, and possibly additional ones."""

    properties: Mapping[str, Shape] = field(default_factory=dict)
    additional: Shape = ATOMIC

    def at(self, name: str) -> Shape:
        """Return the shape of the member `name`."""
        return self.properties.get(name, self.additional)

    def declares(self, name: str) -> bool:
        """Return whether `name` is a declared property, as opposed to a map key."""
        return name in self.properties


class _Anything(Shape):
    """The shape of an untyped value: objects are granular at every depth."""

    __slots__ = ()

    def at(self, name: str) -> Shape:
        return self

    def declares(self, name: str) -> bool:
        return False


_ANYTHING: Final = _Anything(is_open=True)


def metadata_type() -> Type:
    """Return the type of every object's metadata."""
    return scheme.load().types["meta.v1.ObjectMeta"]


def shape(schema: Json, *, preserves_unknown: bool = False, is_root: bool = True) -> Shape:
    """Return a schema's shape; `preserves_unknown` is inherited from enclosing schemas."""
    preserves_unknown = preserves_unknown or bool(schema.get(PRESERVE_UNKNOWN_FIELDS))
    type_ = schema.get("type") or ""
    item_schema = schema.get("items")
    if type_ == "array" and isinstance(item_schema, dict):
        return _list_shape(schema, item_schema, preserves_unknown=preserves_unknown)
    is_atomic = schema.get("x-kubernetes-map-type") == "atomic"
    if type_ not in ("", "object") or is_atomic or schema.get("x-kubernetes-int-or-string"):
        return ATOMIC
    properties = schema.get("properties") or {}
    property_shapes = {
        name: shape(child, preserves_unknown=preserves_unknown, is_root=False)
        for name, child in properties.items()
    }
    if is_root or schema.get(EMBEDDED_RESOURCE):
        property_shapes |= {
            "apiVersion": ATOMIC,
            "kind": ATOMIC,
            "metadata": of_type(metadata_type()),
        }
    additional = schema.get("additionalProperties")
    if isinstance(additional, dict):
        additional_shape = shape(additional, preserves_unknown=preserves_unknown, is_root=False)
    elif additional or preserves_unknown or not properties:
        additional_shape = _ANYTHING
    else:
        additional_shape = ATOMIC
    return _Object(properties=property_shapes, additional=additional_shape, is_open=not type_)


def _list_shape(schema: Json, item_schema: Json, *, preserves_unknown: bool) -> Shape:
    """Return a list's shape. Its `step` is the function that computes an item's identity."""
    match schema.get("x-kubernetes-list-type"):
        case "set":
            return Shape(items=ATOMIC, step=by_value)
        case "map":
            return Shape(
                items=shape(item_schema, preserves_unknown=preserves_unknown, is_root=False),
                step=by_keys(_list_map_keys(schema)),
            )
        case _:
            return ATOMIC


def _list_map_keys(schema: Json) -> list[tuple[str, Any]]:
    """Return the keys of a map list, each with its default or ABSENT."""
    properties = schema["items"].get("properties") or {}
    return [
        (key, properties.get(key, {}).get("default", ABSENT))
        for key in schema.get("x-kubernetes-list-map-keys") or ()
    ]


_Faults = Iterator[tuple[str, str]]
"""Errors, each as its path and message."""


def faults(schema: Json, config: Json) -> list[str]:
    """Return the errors that prevent merging an apply configuration, each with its path."""
    errors = _check_value(schema, config, "", preserves_unknown=False, is_root=True)
    return [f"{path}: {message}" if path else message for path, message in errors]


def _check_value(
    schema: Json, value: Any, path: str, *, preserves_unknown: bool, is_root: bool = False
) -> _Faults:
    preserves_unknown = preserves_unknown or bool(schema.get(PRESERVE_UNKNOWN_FIELDS))
    is_int_or_string = bool(schema.get("x-kubernetes-int-or-string"))
    type_ = "" if is_int_or_string else schema.get("type") or ""
    if value is None:
        return
    if type_ == "object" or (not type_ and value.__class__ is dict):
        if value.__class__ is not dict:
            yield path, f"expected map, got {golang.pointer(value)}"
            return
        yield from _check_fields(
            schema, value, path, preserves_unknown=preserves_unknown, is_root=is_root
        )
    elif type_ == "array":
        if value.__class__ is not list:
            yield path, f"expected list, got {golang.pointer(value)}"
            return
        yield from _check_items(schema, value, path, preserves_unknown=preserves_unknown)
    elif type_:
        yield from _check_scalar(schema, type_, value, path)


def _check_fields(
    schema: Json, value: Json, path: str, *, preserves_unknown: bool, is_root: bool
) -> _Faults:
    properties = schema.get("properties") or {}
    additional = schema.get("additionalProperties")
    is_api_object = is_root or schema.get(EMBEDDED_RESOURCE)
    for name, field_value in value.items():
        child_path = f"{path}.{name}"
        if is_api_object and name in ("apiVersion", "kind"):
            continue
        if is_api_object and name == "metadata":
            for subpath, reason in typed.faults_with_paths(metadata_type(), field_value):
                yield child_path + subpath, reason
        elif name in properties:
            yield from _check_value(
                properties[name], field_value, child_path, preserves_unknown=preserves_unknown
            )
        elif isinstance(additional, dict):
            yield from _check_value(
                additional, field_value, child_path, preserves_unknown=preserves_unknown
            )
        elif properties and not additional and not preserves_unknown:
            yield child_path, "field not declared in schema"
            return


def _check_items(schema: Json, value: list[Any], path: str, *, preserves_unknown: bool) -> _Faults:
    item_schema = schema.get("items") or {}
    key_of_item = shape(schema, is_root=False).step
    seen: set[str] = set()
    for index, item in enumerate(value):
        child_path = f"{path}[{index}]"
        if key_of_item is not None:
            try:
                item_key = key_of_item(item)
            except ValueError as error:
                yield path, f"element {index}: {error}"
                return
            child_path = path + path_text((item_key,))
            if item_key in seen:
                yield path, f"duplicate entries for key {path_text((item_key,))}"
            seen.add(item_key)
        yield from _check_value(item_schema, item, child_path, preserves_unknown=preserves_unknown)


def _check_scalar(schema: Json, type_: str, value: Any, path: str) -> _Faults:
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
