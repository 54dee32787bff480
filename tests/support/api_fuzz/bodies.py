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

Place = tuple[Any, Any]
"""A container and the key or index of one value in it."""

_WIRE = "application/vnd.kubernetes.protobuf"
_BYTES_MAX = 8


def body(random: Random, type_: Type, name: str, content_type: str) -> bytes:
    """Return a request body: usually an object of the type, occasionally arbitrary bytes."""
    if random.random() < 0.07:
        return random.choice(RAW)
    tree = nearly(random, type_, name)
    if content_type == _WIRE and not isinstance(type_, CustomType):
        return _broken(random, _on_the_wire(random, type_, tree))
    if "yaml" in content_type:
        return _broken(random, yaml.safe_dump(_sane(tree)).encode())
    return _broken(random, _text(tree))


def patch(random: Random, type_: Type, name: str) -> tuple[str, bytes]:
    """Return the media type and the body of a patch."""
    media_type = random.choice(PATCH_TYPES if random.random() < 0.1 else PATCH_TYPES[:4])
    if random.random() < 0.07:
        return media_type, random.choice(RAW)
    tree = nearly(random, type_, name)
    if "json-patch" in media_type:
        return media_type, _broken(random, _text(list(_operations(random, tree))))
    if "apply" in media_type:
        return media_type, _broken(random, _text(tree))
    for _ in range(random.randint(0, 4)):
        places = list(_places(tree))
        if places:
            container, key = random.choice(places)
            del container[key]
    return media_type, _broken(random, _text(tree))


def valid(type_: Type) -> Json | None:
    """Return a valid object, or None if there is no example of the type."""
    return definition.example(type_) if isinstance(type_, CustomType) else template(type_)


def nearly(random: Random, type_: Type, name: str) -> Any:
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
        _change(random, tree)
    return tree


def _change(random: Random, tree: Any) -> None:
    places = list(_places(tree))
    if not places:
        return
    container, key = random.choice(places)
    match random.randrange(5):
        case 0:
            container[key] = any_value(random)
        case 1:
            del container[key]
        case 2 if isinstance(container, list):
            container.append(container[key])
        case 3:
            other, other_key = random.choice(places)
            container[key] = json.loads(json.dumps(other[other_key]))
        case _ if isinstance(container, dict):
            container[str(any_value(random))[:300]] = any_value(random)


def _places(tree: Any) -> Iterator[Place]:
    """Yield the location of every value in a tree."""
    keys: Any = ()
    if isinstance(tree, dict):
        keys = list(tree)
    elif isinstance(tree, list):
        keys = range(len(tree))
    for key in keys:
        yield tree, key
        yield from _places(tree[key])


def _operations(random: Random, tree: Any) -> Iterator[Any]:
    """Yield random JSON Patch operations on plausible paths."""
    paths = ["", "/", "/metadata/labels/a", "/spec/containers/0/image", "/metadata/finalizers/-"]
    paths += [f"/{'/'.join(path)}" for path in _paths(tree)]
    for _ in range(random.randint(0, 4)):
        found: dict[str, Any] = {
            "op": random.choice(("add", "remove", "replace", "move", "copy", "test", "test", "x")),
            "path": random.choice(paths),
        }
        if random.random() < 0.8:
            found["value"] = any_value(random)
        if random.random() < 0.4:
            found["from"] = random.choice(paths)
        if random.random() < 0.05:
            found[random.choice(("op", "path"))] = any_value(random)
        yield found


def _paths(tree: Any) -> Iterator[tuple[str, ...]]:
    if isinstance(tree, dict):
        for key, value in tree.items():
            here = key.replace("~", "~0").replace("/", "~1")
            yield (here,)
            yield from ((here, *rest) for rest in _paths(value))
    elif isinstance(tree, list):
        for index, value in enumerate([*tree, None]):
            yield (str(index),)
            yield from ((str(index), *rest) for rest in _paths(value))


def _text(tree: Any) -> bytes:
    """Encode with Python's json module, which also emits non-standard values such as NaN."""
    return json.dumps(tree).encode()


def _sane(tree: Any) -> Any:
    return json.loads(json.dumps(tree))


def _on_the_wire(random: Random, type_: Type, tree: Any) -> bytes:
    try:
        raw = wire.encode(type_, tree)
    except (ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError):
        raw = wire.encode(type_, tree_of(type_, random, density=0.1))
    return wire.wrap(type_.api_version, type_.short_name, raw)


def _broken(random: Random, raw: bytes) -> bytes:
    """Occasionally truncate the bytes or replace a few; usually return them unchanged."""
    drawn = random.random()
    if drawn < 0.85 or not raw:
        return raw
    if drawn < 0.9:
        return raw[: random.randrange(len(raw))]
    changed = bytearray(raw)
    for _ in range(random.randint(1, _BYTES_MAX)):
        changed[random.randrange(len(changed))] = random.randrange(256)
    return bytes(changed)
