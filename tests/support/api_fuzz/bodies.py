"""Fuzzed request bodies: almost valid objects, patches of them, and arbitrary bytes."""

import json
from collections.abc import Iterator
from random import Random
from typing import Any

import yaml

from pybernetes.machinery.resource import Json
from pybernetes.schema import wire
from pybernetes.schema.custom import CustomType
from pybernetes.schema.types import Type

from ..random_trees import tree_of
from . import definition
from .templates import template
from .values import PATCH_TYPES, RAW, any_value

Location = tuple[Any, Any]
"""A container and the key or index of one value in it."""

_PROTOBUF = "application/vnd.kubernetes.protobuf"
_BYTES_MAX = 8


def body(random: Random, type_: Type, name: str, content_type: str) -> bytes:
    """Return a request body: usually an object of the type, occasionally arbitrary bytes."""
    if random.random() < 0.07:
        return random.choice(RAW)
    tree = almost_valid(random, type_, name)
    if content_type == _PROTOBUF and not isinstance(type_, CustomType):
        return _maybe_corrupt(random, _to_protobuf(random, type_, tree))
    if "yaml" in content_type:
        return _maybe_corrupt(random, yaml.safe_dump(_json_round_trip(tree)).encode())
    return _maybe_corrupt(random, _to_json(tree))


def patch(random: Random, type_: Type, name: str) -> tuple[str, bytes]:
    """Return the media type and the body of a patch."""
    media_type = random.choice(PATCH_TYPES if random.random() < 0.1 else PATCH_TYPES[:4])
    if random.random() < 0.07:
        return media_type, random.choice(RAW)
    tree = almost_valid(random, type_, name)
    if "json-patch" in media_type:
        return media_type, _maybe_corrupt(random, _to_json(list(_operations(random, tree))))
    if "apply" in media_type:
        return media_type, _maybe_corrupt(random, _to_json(tree))
    for _ in range(random.randint(0, 4)):
        locations = list(_locations(tree))
        if locations:
            container, key = random.choice(locations)
            del container[key]
    return media_type, _maybe_corrupt(random, _to_json(tree))


def valid(type_: Type) -> Json | None:
    """Return a valid object, or None if there is no example of the type."""
    return definition.example(type_) if isinstance(type_, CustomType) else template(type_)


def almost_valid(random: Random, type_: Type, name: str) -> Any:
    """Return a valid or random object with a few mutations."""
    tree: Any = valid(type_)
    if tree is None or (random.random() < 0.3 and not isinstance(type_, CustomType)):
        density = random.choice((0.05, 0.15, 0.3))
        tree = {
            "apiVersion": type_.api_version,
            "kind": type_.short_name,
            **tree_of(type_, random, density=density),
        }
    metadata = tree.setdefault("metadata", {})
    if random.random() < 0.9 and isinstance(metadata, dict):
        metadata["name"] = name
        metadata.pop("namespace", None)
        metadata.pop("resourceVersion", None)
        metadata.pop("uid", None)
    for _ in range(random.choice((0, 0, 1, 1, 2, 5))):
        _mutate(random, tree)
    return tree


def _mutate(random: Random, tree: Any) -> None:
    locations = list(_locations(tree))
    if not locations:
        return
    container, key = random.choice(locations)
    match random.randrange(5):
        case 0:
            container[key] = any_value(random)
        case 1:
            del container[key]
        case 2 if isinstance(container, list):
            container.append(container[key])
        case 3:
            other, other_key = random.choice(locations)
            container[key] = json.loads(json.dumps(other[other_key]))
        case _ if isinstance(container, dict):
            container[str(any_value(random))[:300]] = any_value(random)


def _locations(tree: Any) -> Iterator[Location]:
    """Yield the location of every value in a tree."""
    keys: Any = ()
    if isinstance(tree, dict):
        keys = list(tree)
    elif isinstance(tree, list):
        keys = range(len(tree))
    for key in keys:
        yield tree, key
        yield from _locations(tree[key])


def _operations(random: Random, tree: Any) -> Iterator[Any]:
    """Yield random JSON Patch operations on plausible paths."""
    paths = ["", "/", "/metadata/labels/a", "/spec/containers/0/image", "/metadata/finalizers/-"]
    paths += [f"/{'/'.join(path)}" for path in _paths(tree)]
    for _ in range(random.randint(0, 4)):
        operation: dict[str, Any] = {
            "op": random.choice(("add", "remove", "replace", "move", "copy", "test", "test", "x")),
            "path": random.choice(paths),
        }
        if random.random() < 0.8:
            operation["value"] = any_value(random)
        if random.random() < 0.4:
            operation["from"] = random.choice(paths)
        if random.random() < 0.05:
            operation[random.choice(("op", "path"))] = any_value(random)
        yield operation


def _paths(tree: Any) -> Iterator[tuple[str, ...]]:
    if isinstance(tree, dict):
        for key, value in tree.items():
            segment = key.replace("~", "~0").replace("/", "~1")
            yield (segment,)
            yield from ((segment, *rest) for rest in _paths(value))
    elif isinstance(tree, list):
        for index, value in enumerate([*tree, None]):
            yield (str(index),)
            yield from ((str(index), *rest) for rest in _paths(value))


def _to_json(tree: Any) -> bytes:
    """Encode with Python's json module, which also emits non-standard values such as NaN."""
    return json.dumps(tree).encode()


def _json_round_trip(tree: Any) -> Any:
    return json.loads(json.dumps(tree))


def _to_protobuf(random: Random, type_: Type, tree: Any) -> bytes:
    try:
        raw = wire.encode(type_, tree)
    except ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError:
        raw = wire.encode(type_, tree_of(type_, random, density=0.1))
    return wire.wrap(type_.api_version, type_.short_name, raw)


def _maybe_corrupt(random: Random, raw: bytes) -> bytes:
    """Occasionally truncate the bytes or replace a few; usually return them unchanged."""
    roll = random.random()
    if roll < 0.85 or not raw:
        return raw
    if roll < 0.9:
        return raw[: random.randrange(len(raw))]
    changed = bytearray(raw)
    for _ in range(random.randint(1, _BYTES_MAX)):
        changed[random.randrange(len(changed))] = random.randrange(256)
    return bytes(changed)
