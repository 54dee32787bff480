from typing import Any

import pytest

from pybernetes.machinery.causes import Cause
from pybernetes.services.apiserver.core.custom.rules import Rules


def _schema(*rules: dict[str, Any], **properties: dict[str, Any]) -> dict[str, Any]:
    spec = {"type": "object", "properties": properties, "x-kubernetes-validations": list(rules)}
    return {"type": "object", "properties": {"spec": spec}}


def _errors(schema: dict[str, Any], new: Any, old: Any = None) -> list[str]:
    causes = Rules(schema).validate({"spec": new}, None if old is None else {"spec": old})
    return [f"{cause.field}: {cause.message}" for cause in causes]


_INT = {"type": "integer"}
_TEXT = {"type": "string"}


def test_every_failed_rule_is_reported() -> None:
    schema = _schema(
        {"rule": "self.least <= self.replicas"},
        {"rule": "self.replicas < 5", "message": " at most four "},
        {"rule": "self.replicas > 0"},
        least=_INT,
        replicas=_INT,
    )
    assert _errors(schema, {"least": 9, "replicas": 7}) == [
        "spec: Invalid value: failed rule: self.least <= self.replicas",
        "spec: Invalid value: at most four",
    ]
    assert _errors(schema, {"least": 1, "replicas": 1}) == []


def test_rule_can_set_message_field_path_and_reason() -> None:
    rule = {
        "rule": "self.names.all(name, name != self.own)",
        "messageExpression": "'%s is taken'.format([self.own])",
        "fieldPath": ".own",
        "reason": "FieldValueForbidden",
    }
    schema = _schema(rule, names={"type": "array", "items": _TEXT}, own=_TEXT)
    causes = list(Rules(schema).validate({"spec": {"names": ["a"], "own": "a"}}))
    assert causes == [Cause("spec.own", "FieldValueForbidden", "Forbidden: a is taken")]


@pytest.mark.parametrize("expression", ["''", "'two\\nlines'", "self.names[7]"])
def test_unusable_message_expression_falls_back_to_message(expression: str) -> None:
    rule = {"rule": "false", "message": "no", "messageExpression": expression}
    schema = _schema(rule, names={"type": "array", "items": _TEXT})
    assert _errors(schema, {"names": []}) == ["spec: Invalid value: no"]


def test_errors_show_scalar_values_and_list_or_map_paths() -> None:
    port = {**_INT, "x-kubernetes-validations": [{"rule": "self > 0", "message": "positive"}]}
    schema = _schema(
        ports={"type": "array", "items": port},
        named={"type": "object", "additionalProperties": port},
    )
    assert _errors(schema, {"ports": [1, -1], "named": {"http": 0}}) == [
        "spec.ports[1]: Invalid value: -1: positive",
        "spec.named[http]: Invalid value: 0: positive",
    ]


def test_transition_rule_runs_only_on_update() -> None:
    schema = _schema({"rule": "self.name == oldSelf.name", "message": "immutable"}, name=_TEXT)
    assert _errors(schema, {"name": "a"}) == []
    assert _errors(schema, {"name": "a"}, {"name": "a"}) == []
    assert _errors(schema, {"name": "b"}, {"name": "a"}) == ["spec: Invalid value: immutable"]


def test_optional_old_self_rule_also_runs_on_create() -> None:
    rule = {
        "rule": "oldSelf.hasValue() || self.name == 'first'",
        "message": "begin with first",
        "optionalOldSelf": True,
    }
    schema = _schema(rule, name=_TEXT)
    assert _errors(schema, {"name": "b"}) == ["spec: Invalid value: begin with first"]
    assert _errors(schema, {"name": "b"}, {"name": "a"}) == []


def test_transition_rule_correlates_map_list_items_by_key() -> None:
    item = {
        "type": "object",
        "properties": {"id": _TEXT, "size": _INT},
        "x-kubernetes-validations": [{"rule": "self.size >= oldSelf.size", "message": "shrunk"}],
    }
    disks = {
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["id"],
        "items": item,
    }
    old = {"disks": [{"id": "a", "size": 1}, {"id": "b", "size": 5}]}
    new = {"disks": [{"id": "b", "size": 4}, {"id": "a", "size": 2}, {"id": "c", "size": 0}]}
    assert _errors(_schema(disks=disks), new, old) == ["spec.disks[0]: Invalid value: shrunk"]


def test_a_set_equals_only_a_list_of_all_its_items() -> None:
    numbers = {"type": "array", "x-kubernetes-list-type": "set", "items": _INT}
    schema = _schema({"rule": "self.s == [2, 1] && self.s != [1, 1]"}, s=numbers)
    assert _errors(schema, {"s": [1, 2]}) == []


def test_failure_on_an_unchanged_value_is_ratcheted_to_a_warning() -> None:
    schema = _schema(
        name={**_TEXT, "x-kubernetes-validations": [{"rule": "self != 'bad'"}]}, other=_INT
    )
    old = {"spec": {"name": "bad", "other": 1}}
    ratcheted: list[Cause] = []
    new = {"spec": {"name": "bad", "other": 2}}
    assert list(Rules(schema).validate(new, old, ratcheted=ratcheted)) == []
    assert [cause.message for cause in ratcheted] == [
        "Invalid value: \"bad\": failed rule: self != 'bad'"
    ]
    assert _errors(schema, {"name": "bad"}, {"name": "good"}) == [
        "spec.name: Invalid value: \"bad\": failed rule: self != 'bad'"
    ]


def test_evaluation_error_fails_the_rule() -> None:
    schema = _schema({"rule": "self.names[2] == 'a'"}, names={"type": "array", "items": _TEXT})
    assert _errors(schema, {"names": []}) == [
        'spec: Invalid value: "object": index out of bounds: 2 evaluating rule: '
        "self.names[2] == 'a'"
    ]


@pytest.mark.core
def test_rule_and_total_runtime_costs_are_limited() -> None:
    rule = {"rule": "self.items.all(x, self.items.all(y, x + y >= 0))", "message": "positive"}
    schema = _schema(rule, rule, items={"type": "array", "items": _INT})
    assert _errors(schema, {"items": list(range(2000))}) == [
        "spec: Invalid value: \"object\": 'operation cancelled: actual cost limit exceeded': no "
        "further validation rules will be run due to call cost exceeds limit for rule: positive"
    ]
    many = _schema(*[rule] * 20, items={"type": "array", "items": _INT})
    assert _errors(many, {"items": list(range(350))}) == [
        'spec: Invalid value: "object": validation failed due to running out of cost budget, no '
        "further validation rules will be run"
    ]


def test_rules_are_skipped_after_structural_errors() -> None:
    schema = _schema({"rule": "self.replicas > 0"}, replicas=_INT)
    structural_errors = [Cause("spec.replicas", "FieldValueTypeInvalid", "")]
    (cause,) = Rules(schema).validate({"spec": {"replicas": "a"}}, schema_errors=structural_errors)
    assert cause.field == "<nil>"
    assert cause.message.startswith("Invalid value: null: some validation rules were not checked")
