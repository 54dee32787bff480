"""Pruning, defaulting and validation of custom resources by their structural schema."""

from typing import Any

import orjson
import pytest

from pybernetes.machinery.resource import Json
from pybernetes.schema import apply
from pybernetes.services.apiserver.core.custom.definition import Definition
from pybernetes.services.apiserver.core.custom.kind import served_by, to_storage
from pybernetes.services.apiserver.core.custom.schema import Structural

STRING = {"type": "string"}
INTEGER = {"type": "integer"}


def schema(**spec: Any) -> Structural:
    """Return the schema of objects whose spec has these properties."""
    properties = {"spec": {"type": "object", "properties": spec}}
    return Structural({"type": "object", "properties": properties})


def obj(**spec: Any) -> Json:
    """Return an object with this spec."""
    return {"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "a"}, "spec": spec}


def normalised(structural: Structural, **spec: Any) -> tuple[Json, list[str]]:
    """Return the normalised spec and the problem messages."""
    tree = obj(**spec)
    problems = structural.normalise(tree)
    return tree["spec"], [each.message for each in problems]


def causes(structural: Structural, **spec: Any) -> list[tuple[str, str]]:
    """Return the validation errors of a new object."""
    return [(each.field, each.message) for each in structural.validate(obj(**spec))]


def test_unknown_fields_are_pruned_and_reported() -> None:
    structural = schema(a=STRING, rows={"type": "array", "items": {"type": "object"}})
    assert normalised(structural, a="x", b=1, rows=[{}, {"c": {}}]) == (
        {"a": "x", "rows": [{}, {}]},
        ['unknown field "spec.b"', 'unknown field "spec.rows[1].c"'],
    )


def test_preserve_unknown_fields_of_a_list_applies_to_its_items() -> None:
    row = {"type": "object", "properties": {"known": {"type": "object"}}}
    rows = {"type": "array", "items": {"type": "array", "items": row}}
    structural = schema(rows={**rows, "x-kubernetes-preserve-unknown-fields": True})
    assert normalised(structural, rows=[[{"other": {"a": 1}, "known": {"a": 1}}]]) == (
        {"rows": [[{"other": {"a": 1}, "known": {}}]]},
        ['unknown field "spec.rows[0][0].known.a"'],
    )


def test_preserve_unknown_fields_does_not_apply_below_declared_fields() -> None:
    structural = schema(
        any={
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": True,
            "properties": {"known": {"type": "object", "properties": {"a": STRING}}},
        }
    )
    stored, messages = normalised(structural, any={"x": {"y": 1}, "known": {"a": "a", "b": "b"}})
    assert stored == {"any": {"x": {"y": 1}, "known": {"a": "a"}}}
    assert messages == ['unknown field "spec.any.known.b"']


def test_metadata_is_pruned_as_object_meta() -> None:
    tree = {"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "a", "colour": "red"}}
    problems = schema().normalise(tree)
    assert [each.message for each in problems] == ['unknown field "metadata.colour"']
    assert tree["metadata"] == {"name": "a"}


def test_defaults_replace_missing_and_non_nullable_null_values() -> None:
    structural = schema(
        a={"type": "string", "default": "x"},
        b={"type": "string", "default": "x"},
        c={"type": "string", "default": "x", "nullable": True},
        d={"type": "object", "default": {}, "properties": {"e": {**INTEGER, "default": 1}}},
        f=STRING,
    )
    assert normalised(structural, a=None, c=None, f=None) == (
        {"a": "x", "b": "x", "c": None, "d": {"e": 1}},
        [],
    )


def test_default_values_are_copied() -> None:
    structural = schema(a={"type": "array", "default": [1], "items": INTEGER})
    first, _ = normalised(structural)
    first["a"].append(2)
    assert normalised(structural)[0] == {"a": [1]}


def test_defaults_apply_inside_lists_and_maps() -> None:
    item = {"type": "object", "properties": {"n": {**INTEGER, "default": 1}}}
    structural = schema(
        rows={"type": "array", "items": item},
        map={"type": "object", "additionalProperties": {**STRING, "default": "x"}},
    )
    stored, _ = normalised(structural, rows=[{}, {"n": 2}], map={"a": None, "b": "b"})
    assert stored == {"rows": [{"n": 1}, {"n": 2}], "map": {"a": "x", "b": "b"}}


EMBEDDED = {
    "type": "object",
    "x-kubernetes-embedded-resource": True,
    "x-kubernetes-preserve-unknown-fields": True,
}


def test_embedded_resource_metadata_is_pruned_as_object_meta() -> None:
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "x": 1}, "spec": {"y": 1}}
    stored, messages = normalised(schema(pod=EMBEDDED), pod=pod)
    assert stored["pod"]["metadata"] == {"name": "a"}
    assert stored["pod"]["spec"] == {"y": 1}
    assert messages == ['unknown field "spec.pod.metadata.x"']


def test_unknown_metadata_of_an_embedded_resource_is_reported_last_and_by_map_key() -> None:
    structural = schema(a={**OBJECT, "additionalProperties": EMBEDDED})
    _, messages = normalised(structural, a={"k": {"metadata": {"x": 1}}}, z=1)
    assert messages == ['unknown field "spec.z"', 'unknown field "spec.a[k].metadata.x"']


def test_embedded_resource_needs_valid_api_version_kind_and_metadata() -> None:
    structural = schema(pod=EMBEDDED)
    assert causes(structural, pod={"kind": "a b", "metadata": {"labels": {"a b": ""}}})[0] == (
        "spec.pod.apiVersion",
        "Required value",
    )
    assert [field for field, _ in causes(structural, pod={"apiVersion": "v1", "kind": "-"})] == [
        "spec.pod.kind"
    ]
    fields = [field for field, _ in causes(structural, pod={"metadata": {"labels": {"a b": ""}}})]
    assert "spec.pod.metadata.labels" in fields


def test_malformed_embedded_metadata_is_rejected_unless_stored() -> None:
    structural = schema(pod=EMBEDDED)
    pod = {"metadata": {"labels": [], "name": "a"}, "kind": 1}
    _, messages = normalised(structural, pod=dict(pod))
    assert messages[0] == "spec.pod.kind: Invalid value: 1: must be a string"
    tree = obj(pod=pod)
    structural.restore(tree)
    assert tree["spec"] == {"pod": {"metadata": {"name": "a"}}}


@pytest.mark.parametrize(
    ("rule", "value", "message"),
    [
        (STRING, 1, 'Invalid value: "integer": spec.a in body must be of type string: "integer"'),
        (INTEGER, "1", 'Invalid value: "string": spec.a in body must be of type integer: "string"'),
        (
            {"x-kubernetes-int-or-string": True},
            True,
            'Invalid value: "boolean": spec.a in body must be of type integer,string: "boolean"',
        ),
        ({**STRING, "enum": ["x", "y"]}, "z", 'Unsupported value: "z": supported values: "x", "y"'),
        ({**STRING, "maxLength": 1}, "ab", "Too long: may not be more than 1 bytes"),
        (
            {**STRING, "minLength": 2},
            "a",
            'Invalid value: "a": spec.a in body should be at least 2 chars long',
        ),
        (
            {**STRING, "pattern": "^b+$"},
            "a",
            "Invalid value: \"a\": spec.a in body should match '^b+$'",
        ),
        (
            {**STRING, "format": "date-time"},
            "now",
            'Invalid value: "now": spec.a in body must be of type date-time: "now"',
        ),
        (
            {**INTEGER, "minimum": 1},
            0,
            "Invalid value: 0: spec.a in body should be greater than or equal to 1",
        ),
        (
            {**INTEGER, "maximum": 1, "exclusiveMaximum": True},
            1,
            "Invalid value: 1: spec.a in body should be less than 1",
        ),
        (
            {"type": "number", "multipleOf": 0.5},
            0.7,
            "Invalid value: 0.7: spec.a in body should be a multiple of 0.5",
        ),
        (
            {"type": "array", "items": INTEGER, "maxItems": 1},
            [1, 2],
            "Too many: 2: must have at most 1 item",
        ),
        (
            {"type": "array", "items": INTEGER, "minItems": 1},
            [],
            "Invalid value: 0: spec.a in body should have at least 1 items",
        ),
        (
            {"type": "object", "additionalProperties": INTEGER, "minProperties": 1},
            {},
            "Invalid value: 0: spec.a in body should have at least 1 properties",
        ),
    ],
)
def test_schema_violation_has_kubernetes_error_message(
    rule: Json, value: Any, message: str
) -> None:
    assert causes(schema(a=rule), a=value) == [("spec.a", message)]


def test_number_beyond_64_bits_is_not_an_integer() -> None:
    message = 'Invalid value: "number": spec.a in body must be of type integer: "number"'
    assert ("spec.a", message) in causes(schema(a=INTEGER), a=1 << 63)


def test_missing_required_field_is_reported_by_name() -> None:
    structural = schema(a={"type": "object", "required": ["b"], "properties": {"b": STRING}})
    assert causes(structural, a={}) == [("spec.a.b", "Required value")]


def test_one_of_reports_the_closest_alternative() -> None:
    structural = schema(
        a={
            "type": "object",
            "properties": {"x": INTEGER, "y": STRING, "z": STRING},
            "oneOf": [{"required": ["x"]}, {"required": ["y", "z"]}],
        }
    )
    assert causes(structural, a={"x": 1}) == []
    detail = '"spec.a" must validate one and only one schema (oneOf). '
    assert causes(structural, a={}) == [
        ("<nil>", f'Invalid value: "": {detail}Found none valid'),
        ("spec.a.x", "Required value"),
    ]
    assert causes(structural, a={"x": 1, "y": "", "z": ""}) == [
        ("<nil>", f'Invalid value: "": {detail}Found 2 valid alternatives')
    ]


def test_ratcheting_allows_unchanged_invalid_values() -> None:
    rows = {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["n"],
        "items": {"type": "object", "required": ["n"], "properties": {"n": STRING, "v": INTEGER}},
    }
    structural = schema(a=INTEGER, rows=rows)
    old = obj(a="old", rows=[{"n": "x", "v": "old"}])

    def invalid_fields(**spec: Any) -> list[str]:
        return [
            each.field for each in structural.validate_update(obj(**spec), old, is_status=False)
        ]

    assert invalid_fields(a="old", rows=[{"n": "y", "v": 1}, {"n": "x", "v": "old"}]) == []
    assert invalid_fields(a="new", rows=[{"n": "y", "v": "new"}, {"n": "x", "v": "old"}]) == [
        "spec.a",
        "spec.rows[0].v",
    ]


def test_ratcheting_treats_a_reordered_map_list_as_unchanged() -> None:
    row = {"type": "object", "required": ["name"], "properties": {"name": STRING}}
    keys = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    structural = schema(rows={"type": "array", "maxItems": 1, "items": row, **keys})
    a, b, c = ({"name": name} for name in "abc")
    old = obj(rows=[a, b])
    assert not list(structural.validate_update(obj(rows=[b, a]), old, is_status=False))
    assert list(structural.validate_update(obj(rows=[c, a]), old, is_status=False))


def test_duplicate_keys_in_map_and_set_lists_are_rejected() -> None:
    item = {"type": "object", "properties": {"n": STRING, "p": INTEGER}}
    structural = schema(
        rows={
            "type": "array",
            "items": item,
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["n", "p"],
        },
        set={"type": "array", "items": STRING, "x-kubernetes-list-type": "set"},
    )
    same = [{"n": "a", "p": 1}, {"n": "a", "p": 2}, {"n": "a", "p": 1}]
    assert causes(structural, rows=same, set=["a", "a", "a", "b"]) == [
        ("spec.rows[2]", 'Duplicate value: {"n":"a","p":1}'),
        ("spec.set[1]", 'Duplicate value: "a"'),
    ]


def test_status_update_validates_only_the_status_schema() -> None:
    status = {"type": "object", "properties": {"ready": {"type": "boolean"}}}
    spec = {"type": "object", "required": ["a"], "properties": {"a": STRING}}
    structural = Structural({"type": "object", "properties": {"spec": spec, "status": status}})
    causes = structural.validate_update(
        {"spec": {}, "status": {"ready": 1}}, {"spec": {}}, is_status=True
    )
    assert [(each.field, each.message) for each in causes] == [
        (
            "status.ready",
            'Invalid value: "integer": ready in body must be of type boolean: "integer"',
        )
    ]


def test_field_ownership_follows_list_and_map_types() -> None:
    rows = {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["n"],
        "items": {"type": "object", "properties": {"n": STRING}},
    }
    structural = schema(
        rows=rows,
        plain={"type": "array", "items": STRING},
        whole={"type": "object", "x-kubernetes-map-type": "atomic", "properties": {"a": STRING}},
        any={"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    )
    spec = {"rows": [{"n": "x"}], "plain": ["a"], "whole": {"a": "b"}, "any": {"a": {"b": [1]}}}
    assert apply.fields_of(structural.shape, {"spec": spec}) == {
        "f:spec": {
            "f:rows": {'k:{"n":"x"}': {".": {}, "f:n": {}}},
            "f:plain": {},
            "f:whole": {},
            "f:any": {"f:a": {".": {}, "f:b": {}}},
        }
    }


def test_untyped_object_that_becomes_a_number_loses_its_fields() -> None:
    shape = schema(a=PRESERVED).shape
    number = obj(a=1)
    fields = obj(a={"b": 1})
    differences = apply.compare(shape, fields, number)
    assert differences.changed == {"f:spec": {"f:a": {}}}
    assert differences.removed == {"f:spec": {"f:a": {"f:b": {}}}}
    assert apply.compare(shape, number, fields).changed == {"f:spec": {"f:a": {".": {}, "f:b": {}}}}


def test_apply_configuration_must_match_the_schema() -> None:
    structural = schema(
        a=INTEGER, any={"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    )
    assert structural.faults(obj(a="x", any={"b": 1}, c=1)) == [
        ".spec.a: expected numeric (int or float), got string",
        ".spec.c: field not declared in schema",
    ]


def test_stored_object_gets_the_defaults_of_the_storage_version() -> None:
    def version(name: str, field: str) -> Json:
        spec = {
            "type": "object",
            "properties": {
                "v1": STRING,
                "v2": STRING,
                **{field: {**STRING, "default": field}},
            },
        }
        schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
        return {"name": name, "served": True, "storage": name == "v1", "schema": schema}

    names = {"plural": "as", "singular": "a", "kind": "A", "listKind": "AList"}
    spec = {"group": "a.b", "scope": "Cluster", "names": names}
    spec["versions"] = [version("v1", "v1"), version("v2", "v2")]
    status = {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]}
    tree = {"metadata": {"name": "as.a.b", "uid": "u"}, "spec": spec, "status": status}
    by_version = {
        each.resource.version: each for each in served_by(Definition(orjson.dumps(tree), 1))
    }
    sent = {**obj(), "apiVersion": "a.b/v2"}
    assert by_version["v2"].type.handling.normalise(sent) == []
    assert to_storage(sent, by_version["v2"])["spec"] == {"v1": "v1", "v2": "v2"}


def test_ownership_collapses_when_a_field_becomes_atomic() -> None:
    text = schema(a=STRING, b={"type": "object", "additionalProperties": STRING})
    rows = {".": {}, 'k:{"name":"x"}': {".": {}, "f:name": {}}}
    fields = {"f:spec": {"f:a": rows, "f:b": {"f:c": {}}, "f:gone": {"f:d": {}}}}
    assert apply.reconciled_with_schema(text.shape, fields) == {
        "f:spec": {"f:a": {}, "f:b": {"f:c": {}}, "f:gone": {}}
    }
    assert apply.with_parents(text.shape, fields)


OBJECT = {"type": "object"}
ARRAY = {"type": "array"}
PRESERVED = {"x-kubernetes-preserve-unknown-fields": True}
EMBEDDED = {**OBJECT, **PRESERVED, "x-kubernetes-embedded-resource": True}
SET = {**ARRAY, "items": STRING, "x-kubernetes-list-type": "set"}
MAP = {**SET, "items": OBJECT, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}


@pytest.mark.parametrize(
    ("field", "value", "stored", "unknown"),
    [
        ({**OBJECT, "additionalProperties": True}, {"b": [1, {"c": 1}]}, {"b": [1, {}]}, "b[1].c"),
        (
            {**OBJECT, **PRESERVED, "additionalProperties": True},
            {"b": {"c": 1}},
            {"b": {}},
            "b.c",
        ),
        (STRING, {"b": 1}, {}, "b"),
        ({**STRING, **PRESERVED}, {"b": 1}, {"b": 1}, ""),
        ({**ARRAY, "items": STRING}, {"b": 1}, {}, "b"),
        ({**OBJECT, "properties": {"b": OBJECT}}, {"b": [{"c": 1}]}, {"b": [{}]}, "b[0].c"),
        ({**OBJECT, "additionalProperties": STRING}, {"b": {"c": 1}}, {"b": {}}, "b.c"),
        ({**OBJECT, "additionalProperties": OBJECT}, {"b": {"c": 1, "d": 1}}, {"b": {}}, "b.c b.d"),
        ({**ARRAY, "items": {**STRING, "default": "b"}}, [None], ["b"], ""),
        ({**ARRAY, "items": OBJECT}, [None], [None], ""),
        (EMBEDDED, {"kind": "A"}, {"kind": "A"}, ""),
        (
            {**EMBEDDED, "properties": {"metadata": OBJECT}},
            {"metadata": {"name": "b"}},
            {"metadata": {"name": "b"}},
            "",
        ),
        (EMBEDDED, {"metadata": None}, {"metadata": {}}, ""),
    ],
)
def test_value_is_pruned_and_defaulted(field, value, stored, unknown) -> None:
    messages = [f'unknown field "spec.a.{path}"' for path in unknown.split()]
    assert normalised(schema(a=field), a=value) == ({"a": stored}, messages)


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ({**STRING, "nullable": True, "enum": ["b"]}, None, 'supported values: "b"'),
        ({**INTEGER, "nullable": True}, None, ""),
        ({**STRING, "pattern": "^b$"}, "b", ""),
        ({**STRING, "format": "date", "maxLength": 1}, "2026-01-01", "Too long"),
        ({**STRING, "format": "date"}, 1, 'must be of type date: "int64"'),
        ({**PRESERVED, "minLength": 2, "minItems": 1, "minProperties": 1}, 1, ""),
        ({**ARRAY, "items": PRESERVED, "maxItems": 1}, [1], ""),
        ({**ARRAY, "items": STRING}, [1], "spec.a[0] in body must be of type string"),
        ({**OBJECT, "additionalProperties": False}, {"b": 1}, "is a forbidden property"),
        ({**INTEGER, "allOf": [{"minimum": 2}, {"maximum": 3}]}, 1, "all the schemas (allOf)"),
        ({**INTEGER, "allOf": [{"minimum": 1}], "maximum": 0}, 1, "less than or equal to 0"),
        ({**OBJECT, "additionalProperties": SET}, {"b": ["c"], "d": ["c", "c"]}, "Duplicate"),
        ({**ARRAY, "items": SET}, [["c", "c"]], 'Duplicate value: "c"'),
        (MAP, [{"k": 1}], ""),
        (MAP, [1], "must be an object for an array of list-type map"),
        (MAP, 1, "must be of type array"),
        (EMBEDDED, 1, "must be of type object"),
        (EMBEDDED, {"apiVersion": "v1", "kind": 1}, "must be a string"),
        (EMBEDDED, {"apiVersion": "v1", "kind": ""}, "must not be empty"),
    ],
)
def test_value_is_validated(field, value, expected) -> None:
    messages = "\n".join(message for _, message in causes(schema(a=field, b=SET), a=value))
    assert expected in messages if expected else messages == ""


@pytest.mark.parametrize(
    ("constraint", "value", "ending"),
    [
        ({"maximum": 1048576.0}, 2000000.5, "or equal to 1.048576e+06"),
        ({"maximum": 1048576}, 2000000.5, "or equal to 1.048576e+06"),
        ({"maximum": 1234567.5}, 2000000.5, "or equal to 1.2345675e+06"),
        ({"maximum": 1048576.0}, 2000000, "or equal to 1048576"),
        ({"minimum": 123456}, 1.5, "or equal to 123456"),
        ({"minimum": 0.00001}, -1.5, "or equal to 1e-05"),
        ({"multipleOf": 1048576}, 3.5, "a multiple of 1.048576e+06"),
        ({"multipleOf": 1048576}, 3, "a multiple of 1048576"),
    ],
)
def test_a_numeric_constraint_is_quoted_with_all_digits_in_the_type_of_the_value(
    constraint: Json, value: float, ending: str
) -> None:
    ((_, message),) = causes(schema(a={"type": "number", **constraint}), a=value)
    assert message.endswith(ending)
