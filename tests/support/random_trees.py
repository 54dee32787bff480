"""Random JSON trees of any type, for property tests."""

import base64
from random import Random
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.schema.normalise import normalise
from pybernetes.schema.types import Field, Scalar, Type

TYPE_META = ("apiVersion", "kind")
DEPTH_MAX = 12
ITEMS_MAX = 3

_TEXTS = ("", "a", "web-1", "Ünïcödé ☃ 🎉", "x" * 200, "a\nb", "/etc/nginx", "true", "0")
_QUANTITIES = ("0", "1", "500m", "1Gi", "1536Mi", "2k", "1e3", "-1", "0.5", "1n")
_TIMES = ("2026-01-31T12:00:00Z", "1970-01-01T00:00:01Z", "1969-07-20T20:17:40Z")
_MICRO_TIMES = ("2026-01-31T12:00:00.123456Z", "1969-07-20T20:17:40.000001Z")
_INTEGERS = (0, 1, -1, 127, 128, 255, 4095, 4096, 65536, 2**31 - 1, -(2**31))
_LONG_INTEGERS = (*_INTEGERS, 2**63 - 1, -(2**63))
_RAW: tuple[Json, ...] = (
    {"f:metadata": {"f:labels": {".": {}}}},
    {},
    {"a": [1, "b", None, {"c": 1.5}]},
)


def tree_of(type_: Type, random: Random, *, density: float = 0.3) -> Json:
    """Return a normalised random tree; `density` is the probability of each field.

    It contains only what protobuf can represent: no apiVersion or kind, and no empty list that must
    be preserved.
    """
    tree = _message(type_, random, density, 0)
    problems = normalise(type_, tree)
    assert not problems, problems
    return tree


def _message(type_: Type, random: Random, density: float, depth: int) -> Json:
    tree: Json = {}
    names = [name for name in type_.fields if type_.kind is None or name not in TYPE_META]
    random.shuffle(names)
    is_recursive = any(field.type is type_ for field in type_.fields.values())
    for name in names:
        field = type_.fields[name]
        chance = density * 0.05 if is_recursive and field.type is not None else density
        if random.random() < chance and (field.type is None or depth < DEPTH_MAX):
            tree[name] = _field(field, random, density * 0.9, depth)
    return tree


def _field(field: Field, random: Random, density: float, depth: int) -> Any:
    count = random.randint(int(field.keeps_empty), ITEMS_MAX)
    if field.map:
        return {
            random.choice(_TEXTS) + str(index): _value(field, random, density, depth)
            for index in range(count)
        }
    if field.repeated:
        return [_value(field, random, density, depth) for _ in range(count)]
    return _value(field, random, density, depth)


def _value(field: Field, random: Random, density: float, depth: int) -> Any:
    match field.scalar:
        case Scalar.STRING:
            return random.choice(_TEXTS)
        case Scalar.BOOL:
            return random.random() < 0.5
        case Scalar.INT32:
            return random.choice(_INTEGERS)
        case Scalar.INT64:
            return random.choice(_LONG_INTEGERS)
        case Scalar.DOUBLE:
            return random.choice((0.0, 1.5, -1e300))
        case Scalar.BYTES:
            return base64.b64encode(random.randbytes(random.randint(0, 300))).decode()
        case Scalar.MESSAGE:
            assert field.type is not None
            return _form(field.type, random, density, depth)


def _form(type_: Type, random: Random, density: float, depth: int) -> Any:
    match type_.json:
        case "":
            return _message(type_, random, density, depth + 1)
        case "quantity":
            return random.choice(_QUANTITIES)
        case "time":
            return random.choice(_TIMES)
        case "microtime":
            return random.choice(_MICRO_TIMES)
        case "duration":
            return random.choice(("0s", "1h30m0s", "1.5s", "-300ms"))
        case "intorstring":
            return random.choice((0, 80, -1, 2**31 - 1, "http", "25%", ""))
        case "strings":
            return [random.choice(_TEXTS) for _ in range(random.randint(0, ITEMS_MAX))]
        case "raw":
            return random.choice(_RAW)
        case "schema_or_strings" if random.random() < 0.5:
            return [random.choice(_TEXTS) for _ in range(random.randint(1, ITEMS_MAX))]
        case "schema_or_bool" if random.random() < 0.5:
            return random.random() < 0.5
        case "schema_or_bool" | "schema_or_array" | "schema_or_strings":
            schema = next(field.type for field in type_.own_fields if field.type is not None)
            schemas = [
                _message(schema, random, density, depth + 1)
                for _ in range(random.randint(1, ITEMS_MAX))
            ]
            is_list = type_.json == "schema_or_array" and random.random() < 0.5
            return schemas if is_list else schemas[0]
        case other:
            raise NotImplementedError(other)
