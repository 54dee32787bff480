"""Adds the nulls that Kubernetes' JSON has, such as `"lastProbeTime": null`.

Go writes null for an unset time, and for an unset pointer, list or map without `omitempty`. Our
stored trees have no nulls, and gRPC serves them as they are. The nulls are added wherever a client
could notice their absence: in REST responses, JSON patches, admission requests and managedFields.
"""

from contextlib import suppress
from functools import cache
from typing import Any, Final

import msgspec
import orjson

from pybernetes.machinery.resource import Json

from . import opaque
from .types import Field, Type

_NULL_WHEN_ZERO: Final = ("time", "microtime", "raw")
"""The special JSON forms whose zero value Go writes as null."""
_GROUP_STORED_AS_JSON: Final = "apiextensions.k8s.io"
"""The group that Kubernetes stores as JSON, which keeps empty lists."""
_ENCODER: Final = msgspec.json.Encoder()


def with_nulls(type_: Type, tree: Any, *, is_stored: bool = False) -> Any:
    """Return a tree with its nulls; the unchanged parts are shared.

    With `is_stored`, the tree was read from storage, and empty lists in nullable fields become null
    too. Kubernetes stores protobuf, which cannot tell an empty list from an unset one.
    """
    if tree.__class__ is not dict or not has_nulls(type_):
        return tree
    return _copy_with_nulls(type_, tree, is_stored)


def has_empty_list(value: Any) -> bool:
    """Return whether any object in a value has an empty list as a member, at any depth."""
    return b":[]" in orjson.dumps(value)  # the JSON is faster to search than the tree


@cache
def own_nulls(type_: Type) -> dict[str, None]:
    """Return the members that are null in an empty value of a type. Must not be modified."""
    nullable, _ = _null_paths(type_)
    return dict.fromkeys(nullable)


def in_json(type_: Type, raw: bytes, *, is_stored: bool = False) -> bytes:
    """Like `with_nulls`, but for encoded JSON, and four times faster than parsing it first."""
    if not has_nulls(type_):
        return raw
    # The fast way is a round trip through `_null_adding_struct`. It cannot turn the empty lists of
    # a stored object into nulls.
    if not is_stored or b":[]" not in raw or type_.group == _GROUP_STORED_AS_JSON:
        with suppress(msgspec.ValidationError):  # a stored object that does not fit the schema
            encoded = _ENCODER.encode(_decoder(type_).decode(raw))
            return raw if len(encoded) == len(raw) else encoded  # the same length: no null added
    return opaque.dumps(_copy_with_nulls(type_, opaque.loads(type_, raw), is_stored))


def has_nulls(type_: Type) -> bool:
    """Return whether a value of the type can contain such a null."""
    is_built_in = type_.handling is None
    return is_built_in and _null_paths(type_) != ((), ())


def _is_nullable(field: Field) -> bool:
    """Whether Go writes null for the field when it is unset."""
    if field.is_struct_by_value and field.type is not None:
        return field.type.json in _NULL_WHEN_ZERO
    is_pointer_or_collection = field.has_presence or not field.is_single
    return field.keeps_empty and is_pointer_or_collection


@cache
def _null_paths(type_: Type) -> tuple[tuple[str, ...], tuple[tuple[Field, Type], ...]]:
    """Return the names of a type's nullable fields, and the fields that have nulls deeper down."""
    if type_.json:  # a form has no members
        return (), ()
    fields = type_.fields.values()
    fields_with_nulls = tuple(
        (field, field.type)
        for field in fields
        # A field of the type itself is skipped, since it would recurse forever.
        if field.type and field.type != type_ and has_nulls(field.type)
    )
    nullable = tuple(field.json for field in fields if _is_nullable(field))
    return nullable, fields_with_nulls


def _copy_with_nulls(type_: Type, tree: Any, is_stored: bool) -> Any:
    if tree.__class__ is not dict:
        return tree
    nullable, fields_with_nulls = _null_paths(type_)
    result: Json = tree.copy()
    for name in nullable:
        if name not in tree or (
            is_stored and tree[name] == [] and type_.group != _GROUP_STORED_AS_JSON
        ):
            result[name] = None
    for field, child_type in fields_with_nulls:
        if (value := result.get(field.json)) is None:
            continue
        if value.__class__ is list:
            result[field.json] = [_copy_with_nulls(child_type, item, is_stored) for item in value]
        elif field.map and value.__class__ is dict:
            result[field.json] = {
                key: _copy_with_nulls(child_type, value[key], is_stored) for key in value
            }
        else:
            result[field.json] = _copy_with_nulls(child_type, value, is_stored)
    return result


@cache
def _decoder(type_: Type) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(_null_adding_struct(type_))


@cache
def _null_adding_struct(type_: Type) -> Any:
    """Return a Struct class whose round trip adds the nulls: nullable fields default to None.

    Only the values on the way to a nullable field are parsed; the others stay raw JSON.
    """
    nullable, fields_with_nulls = _null_paths(type_)
    fields: list[tuple[str, Any, Any]] = []
    child_types = dict(fields_with_nulls)
    kind_first = sorted(type_.fields.values(), key=lambda field: field.json != "kind")
    for field in kind_first:
        annotation: Any = msgspec.Raw
        if field in child_types:
            annotation = _null_adding_struct(child_types[field])
            if field.repeated:
                annotation = list[annotation]
            elif field.map:
                annotation = dict[str, annotation]
        name = field.json
        default = None if name in nullable else msgspec.UNSET
        fields.append((f"_{name}", annotation, msgspec.field(name=name, default=default)))
    return msgspec.defstruct(type_.short_name, fields, gc=False, forbid_unknown_fields=True)
