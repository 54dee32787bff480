"""Pruning, defaulting, validation and conversion of custom resources under random schemas."""

import copy
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.custom import faults, values
from pybernetes.services.apiserver.core.custom.schema import Structural
from pybernetes.services.apiserver.core.custom.versions import Versions

EXAMPLES = settings(max_examples=100, deadline=None, derandomize=True)

NAMES = st.sampled_from(["a", "b", "c", "kind", "metadata"])
SCALARS = st.none() | st.booleans() | st.integers(-3, 3) | st.sampled_from([0.5, 1.0, "", "a", "b"])
ANYTHING = st.recursive(
    SCALARS, lambda part: st.lists(part, max_size=2) | st.dictionaries(NAMES, part, max_size=3)
)
LIMITS: dict[str, dict[str, st.SearchStrategy[Any]]] = {
    "string": {
        "maxLength": st.integers(0, 2),
        "pattern": st.sampled_from(["^a", "b$"]),
        "enum": st.just(["a", ""]),
        "format": st.sampled_from(["date", "ipv4", "unknown"]),
    },
    "integer": {
        "minimum": st.integers(-2, 2),
        "multipleOf": st.integers(1, 2),
        "exclusiveMinimum": st.booleans(),
        "enum": st.just([1, 2]),
    },
    "number": {"maximum": st.sampled_from([0.5, 2]), "multipleOf": st.sampled_from([0.5, 2])},
    "boolean": {},
}
DEFAULTS = {"string": "a", "integer": 1, "number": 0.5, "boolean": True}


@st.composite
def scalar_schemas(draw: st.DrawFn) -> Json:
    """Generate a scalar schema."""
    type_ = draw(st.sampled_from(sorted(LIMITS)))
    limits = {
        key: draw(value) for key, value in LIMITS[type_].items() if draw(st.integers(0, 4)) == 0
    }
    schema = {"type": type_, **limits}
    if draw(st.booleans()):
        schema["default"] = DEFAULTS[type_]
    if draw(st.booleans()):
        schema["nullable"] = True
    return schema


def container_schemas(part: st.SearchStrategy[Json]) -> st.SearchStrategy[Json]:
    """Generate object, map and array schemas whose children come from `part`."""
    objects = st.fixed_dictionaries(
        {"type": st.just("object"), "properties": st.dictionaries(NAMES, part, min_size=1)},
        optional={
            "required": st.lists(NAMES, max_size=1),
            "x-kubernetes-preserve-unknown-fields": st.just(True),
            "nullable": st.just(True),
            "default": st.just({}),
            "maxProperties": st.integers(0, 3),
            "anyOf": st.lists(st.builds(lambda name: {"required": [name]}, NAMES), min_size=1),
            "oneOf": st.lists(st.builds(lambda name: {"required": [name]}, NAMES), min_size=1),
            "not": st.just({"required": ["a"]}),
        },
    )
    maps = st.fixed_dictionaries({"type": st.just("object"), "additionalProperties": part})
    lists = st.fixed_dictionaries(
        {"type": st.just("array"), "items": part}, optional={"maxItems": st.integers(0, 2)}
    )
    return objects | maps | lists


SCHEMAS = st.recursive(scalar_schemas(), container_schemas, max_leaves=6)


def conforming(schema: Json) -> st.SearchStrategy[Any]:
    """Generate values with no unknown fields; they may violate the schema's value constraints."""
    match schema["type"]:
        case "object":
            more = schema.get("additionalProperties")
            if more is not None:
                return st.dictionaries(NAMES, conforming(more), max_size=2)
            properties = {name: conforming(child) for name, child in schema["properties"].items()}
            return st.fixed_dictionaries({}, optional=properties)
        case "array":
            return st.lists(conforming(schema["items"]), max_size=2)
        case type_:
            return st.just(DEFAULTS[type_])


def rooted(schema: Json) -> Structural:
    """Return a root schema whose `spec` has the given schema."""
    return Structural({"type": "object", "properties": {"spec": schema}})


@EXAMPLES
@given(SCHEMAS, ANYTHING)
def test_pruning_and_defaulting_are_idempotent(schema: Json, value: Any) -> None:
    structural = rooted(schema)
    tree = {"spec": value}
    structural.normalise(tree)
    before = copy.deepcopy(tree)
    assert structural.normalise(tree) == []
    assert tree == before
    structural.restore(tree)
    assert tree == before


@pytest.mark.core
@EXAMPLES
@given(SCHEMAS.flatmap(lambda schema: st.tuples(st.just(schema), conforming(schema))))
def test_fields_declared_in_the_schema_are_preserved(found: tuple[Json, Any]) -> None:
    schema, value = found
    tree = {"spec": copy.deepcopy(value)}
    assert rooted(schema).normalise(tree) == []
    assert contains(tree["spec"], value)


def contains(container: Any, part: Any) -> bool:
    """Return whether `container` equals `part`, ignoring extra object members in `container`."""
    if isinstance(part, dict):
        return all(name in container and contains(container[name], part[name]) for name in part)
    if isinstance(part, list):
        return len(container) == len(part) and all(map(contains, container, part))
    return bool(container == part)


@pytest.mark.core
@EXAMPLES
@given(SCHEMAS, ANYTHING)
def test_compiled_validator_agrees_with_the_error_reporter(schema: Json, value: Any) -> None:
    test = values.compile_schema(schema)
    assert (test is None or test(value)) is (faults.faults(schema, value) == [])


@pytest.mark.core
@EXAMPLES
@given(SCHEMAS.flatmap(lambda schema: st.tuples(st.just(schema), conforming(schema))))
def test_conversion_round_trip_is_lossless(found: tuple[Json, Any]) -> None:
    schema, value = found
    versions = Versions(
        {
            "names": {},
            "versions": [
                {"name": name, "schema": {"openAPIV3Schema": rooted_schema(schema, *added)}}
                for name, added in (("v1", ()), ("v2", ("more",)), ("v3", ("more", "most")))
            ],
        }
    )
    tree = {"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "a"}, "spec": value}
    versions.handling("v1").normalise(tree)
    errors = list(versions.handling("v1").validate(tree))
    converted = tree
    for name in ("v2", "v3", "v2", "v1"):
        converted = versions.converted(converted, f"a.b/{name}")
        assert converted["apiVersion"] == f"a.b/{name}"
    assert converted == tree
    assert list(versions.handling("v1").validate(converted)) == errors


def rooted_schema(schema: Json, *added: str) -> Json:
    """Return a root schema with the given `spec` and additional defaulted sibling fields."""
    more = {name: {"type": "string", "default": "x"} for name in added}
    return {"type": "object", "properties": {"spec": schema, **more}}
