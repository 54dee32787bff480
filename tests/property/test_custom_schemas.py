"""Pruning, defaulting, validation and conversion of custom resources under random schemas."""

import copy
from typing import Any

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


def with_parts(part: st.SearchStrategy[Json]) -> st.SearchStrategy[Json]:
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


SCHEMAS = st.recursive(scalar_schemas(), with_parts, max_leaves=6)


def conforming(schema: Json) -> st.SearchStrategy[Any]:
    """Generate values with no unknown fields; they may violate the schema's value constraints."""
    match schema["type"]:
        case "object":
            more = schema.get("additionalProperties")
            if more is not None:
                return st.dictionaries(NAMES, conforming(more), max_size=2)
            known = {name: conforming(below) for name, below in schema["properties"].items()}
            return st.fixed_dictionaries({}, optional=known)
        case "array":
            return st.lists(conforming(schema["items"]), max_size=2)
        case type_:
            return st.just(DEFAULTS[type_])


def rooted(schema: Json) -> Structural:
    """Return a root schema whose `spec` has the given schema."""
    return Structural({"type": "object", "properties": {"spec": schema}})


@EXAMPLES
@given(SCHEMAS, ANYTHING)
def test_what_was_pruned_and_completed_once_stays_as_it_is(schema: Json, value: Any) -> None:
    known, tree = rooted(schema), {"spec": value}
    known.normalise(tree)
    before = copy.deepcopy(tree)
    assert known.normalise(tree) == []
    assert tree == before
    known.restore(tree)
    assert tree == before


@EXAMPLES
@given(SCHEMAS.flatmap(lambda schema: st.tuples(st.just(schema), conforming(schema))))
def test_fields_that_a_schema_names_are_never_touched(found: tuple[Json, Any]) -> None:
    schema, value = found
    tree = {"spec": copy.deepcopy(value)}
    assert rooted(schema).normalise(tree) == []
    assert contains(tree["spec"], value)


def contains(whole: Any, part: Any) -> bool:
    """Return whether `whole` equals `part`, ignoring extra object members in `whole`."""
    if isinstance(part, dict):
        return all(name in whole and contains(whole[name], part[name]) for name in part)
    if isinstance(part, list):
        return len(whole) == len(part) and all(map(contains, whole, part))
    return bool(whole == part)


@EXAMPLES
@given(SCHEMAS, ANYTHING)
def test_a_value_is_wrong_just_if_something_can_be_said_against_it(
    schema: Json, value: Any
) -> None:
    test = values.compiled(schema)
    assert (test is None or test(value)) is (faults.faults(schema, value) == [])


@EXAMPLES
@given(SCHEMAS.flatmap(lambda schema: st.tuples(st.just(schema), conforming(schema))))
def test_a_way_through_every_version_loses_nothing(found: tuple[Json, Any]) -> None:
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
    wrong = list(versions.handling("v1").validate(tree))
    seen = tree
    for name in ("v2", "v3", "v2", "v1"):
        seen = versions.converted(seen, f"a.b/{name}")
        assert seen["apiVersion"] == f"a.b/{name}"
    assert seen == tree
    assert list(versions.handling("v1").validate(seen)) == wrong


def rooted_schema(schema: Json, *added: str) -> Json:
    """Return a root schema with the given `spec` and additional defaulted sibling fields."""
    more = {name: {"type": "string", "default": "x"} for name in added}
    return {"type": "object", "properties": {"spec": schema, **more}}
