"""Kubernetes objects as google.protobuf dynamic messages: the oracle for the protobuf codec.

It is slow and built from the same descriptors, so it verifies only the wire format.
"""

import base64
from collections.abc import Mapping
from functools import cache
from importlib import resources
from typing import Any

import orjson
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from pybernetes.machinery import durations, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme, wire
from pybernetes.schema.normalise import normalise
from pybernetes.schema.types import Field, Scalar, Type


@cache
def classes() -> Mapping[str, Any]:
    """Return the class of every message by full name, such as `kube.core.v1.Pod`."""
    raw = resources.files("pybernetes.schema").joinpath("protos/kube.fds").read_bytes()
    files = descriptor_pb2.FileDescriptorSet.FromString(raw)
    pool = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.Add(file)
    return message_factory.GetMessageClassesForFiles([file.name for file in files.file], pool)


def message_class(type_: Type) -> Any:
    """Return the class of a type's messages."""
    return classes()[f"kube.{type_.name}"]


def message_of(type_: Type, tree: Json) -> Any:
    """Return a normalised tree as a message, as Go would hold it."""
    message = message_class(type_)()
    _fill(message, type_, tree)
    return message


def decode_body(body: bytes) -> Json:
    """Decode a protobuf body, cross-checking it with google.protobuf."""
    envelope = wire.unwrap(body)
    type_ = _type_of(envelope.api_version, envelope.kind)
    tree = wire.decode(type_, envelope.raw)
    message = message_class(type_).FromString(envelope.raw)
    if "metadata" in message.DESCRIPTOR.fields_by_name:
        reference_version = message.metadata.resourceVersion
        assert reference_version == tree.get("metadata", {}).get("resourceVersion", "")
    return {"apiVersion": envelope.api_version, "kind": envelope.kind, **tree}


def encode_body(tree: Json) -> bytes:
    """Normalise an object and encode it as a protobuf body with google.protobuf."""
    type_ = _type_of(tree["apiVersion"], tree["kind"])
    normalise(type_, tree)
    message = message_of(type_, tree)
    return wire.wrap(tree["apiVersion"], tree["kind"], message.SerializeToString())


def _type_of(api_version: str, kind: str) -> Type:
    group, _, version = api_version.rpartition("/")
    type_ = scheme.load().kind(group, version, kind)
    assert type_ is not None, (api_version, kind)
    return type_


def _fill(message: Any, type_: Type, tree: Json) -> None:
    for field in type_.own_fields:
        child: Any = None if field.scalar is not Scalar.MESSAGE else getattr(message, field.name)
        if field.inline and field.type is not None:
            child.SetInParent()
            _fill(child, field.type, tree)
            continue
        if field.is_struct_by_value or field.json == "creationTimestamp":
            child.SetInParent()
        value = tree.get(field.json)
        if value is None:
            if field.is_struct_by_value and field.type is not None and not field.type.json:
                _fill(child, field.type, {})
            continue
        if field.map:
            for key, item in value.items():
                _set_entry(getattr(message, field.name), key, field, item)
        elif field.repeated:
            for item in value:
                _append(getattr(message, field.name), field, item)
        elif field.type is not None:
            child.SetInParent()
            _fill_value(child, field.type, value)
        else:
            setattr(message, field.name, _scalar(field, value))


def _set_entry(entries: Any, key: str, field: Field, item: Any) -> None:
    if field.type is not None:
        _fill_value(entries[key], field.type, item)
    else:
        entries[key] = _scalar(field, item)


def _append(items: Any, field: Field, item: Any) -> None:
    if field.type is not None:
        _fill_value(items.add(), field.type, item)
    else:
        items.append(_scalar(field, item))


def _fill_value(message: Any, type_: Type, value: Any) -> None:
    match type_.json:
        case "":
            _fill(message, type_, value)
        case "time" | "microtime":
            timestamp = timestamps.parse(value)
            message.seconds = int(timestamp.timestamp() // 1)
            message.nanos = timestamp.microsecond * 1000
        case "quantity":
            message.string = value
        case "intorstring":
            is_string = isinstance(value, str)
            message.type = int(is_string)
            setattr(message, "strVal" if is_string else "intVal", value)
        case "duration":
            message.duration = durations.parse(value)
        case "strings":
            message.items.extend(value)
        case "raw":
            raw_field = next(iter(message.DESCRIPTOR.fields))
            setattr(message, raw_field.name, orjson.dumps(value))
        case other:
            raise NotImplementedError(other)


def _scalar(field: Field, value: Any) -> Any:
    return base64.b64decode(value) if field.scalar is Scalar.BYTES else value
