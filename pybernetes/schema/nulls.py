"""The nulls in Kubernetes' JSON: Go writes an unset time, pointer or list unless it is omitempty.

Stored trees have no nulls, and gRPC serves them as they are. The nulls are added wherever a client
could notice their absence: in REST responses, JSON patches, admission requests and managedFields.
"""

from contextlib import suppress
from functools import cache
from typing import Any, Final

import msgspec
import orjson

from pybernetes.machinery.resource import Json

from .types import Field, Type

_NULL_WHEN_ZERO: Final = ("time", "microtime", "raw")
_AS_JSON: Final = "apiextensions.k8s.io"
"""The group that Kubernetes stores as JSON, which keeps empty lists."""
_ENCODER: Final = msgspec.json.Encoder()


def with_nulls(type_: Type, tree: Any, *, is_stored: bool = False) -> Any:
    """Return a tree with its nulls; the unchanged parts are shared.

    Kubernetes stores protobuf, so the empty lists of a stored object are null too.
    """
    if tree.__class__ is not dict or not has_nulls(type_):
        return tree
    return _filled(type_, tree, is_stored)


@cache
def own_nulls(type_: Type) -> dict[str, None]:
    """Return the members that are null in an empty value of a type. Must not be modified."""
    return dict.fromkeys(_paths(type_)[0])


def in_json(type_: Type, raw: bytes, *, is_stored: bool = False) -> bytes:
    """Return `with_nulls` of encoded JSON, at a quarter of the cost; `raw` if it lacks none."""
    if not has_nulls(type_):
        return raw
    if not is_stored or b":[]" not in raw:
        with suppress(msgspec.ValidationError):  # a stored object that does not fit the schema
            encoded = _ENCODER.encode(_decoder(type_).decode(raw))
            return raw if len(encoded) == len(raw) else encoded
    return orjson.dumps(_filled(type_, orjson.loads(raw), is_stored))


def has_nulls(type_: Type) -> bool:
    """Return whether a value of the type can contain such a null."""
    return type_.handling is None and _paths(type_) != ((), ())


def _is_nullable(field: Field) -> bool:
    if field.value and field.type is not None:
        return field.type.json in _NULL_WHEN_ZERO
    return field.keep and (field.presence or not field.single)


@cache
def _paths(type_: Type) -> tuple[tuple[str, ...], tuple[tuple[Field, Type], ...]]:
    """Return a type's nullable fields, and the fields that lead to others."""
    fields = () if type_.json else type_.fields.values()
    inner = [(it, it.type) for it in fields if it.type and it.type != type_ and has_nulls(it.type)]
    return tuple(each.json for each in fields if _is_nullable(each)), tuple(inner)


def _filled(type_: Type, tree: Any, is_stored: bool) -> Any:
    if tree.__class__ is not dict:
        return tree
    nullable, inner = _paths(type_)
    result: Json = tree.copy()
    for name in nullable:
        if name not in tree or (is_stored and tree[name] == [] and type_.group != _AS_JSON):
            result[name] = None
    for field, below in inner:
        if (value := result.get(field.json)) is None:
            continue
        if value.__class__ is list:
            result[field.json] = [_filled(below, item, is_stored) for item in value]
        elif field.map and value.__class__ is dict:
            result[field.json] = {key: _filled(below, value[key], is_stored) for key in value}
        else:
            result[field.json] = _filled(below, value, is_stored)
    return result


@cache
def _decoder(type_: Type) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(_struct(type_))


@cache
def _struct(type_: Type) -> Any:
    """Return a class that parses only the way to nullable fields, which default to None."""
    nullable, inner = _paths(type_)
    fields: list[tuple[str, Any, Any]] = []
    for name, field in sorted(type_.fields.items(), key=lambda item: item[0] != "kind"):
        value: Any = msgspec.Raw
        if below := dict(inner).get(field):
            value = _struct(below)
            value = list[value] if field.repeated else dict[str, value] if field.map else value
        default = None if name in nullable else msgspec.UNSET
        fields.append((f"_{name}", value, msgspec.field(name=name, default=default)))
    return msgspec.defstruct(type_.short_name, fields, gc=False, forbid_unknown_fields=True)
