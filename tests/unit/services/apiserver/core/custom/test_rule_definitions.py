from typing import Any

import pytest

from pybernetes.services.apiserver.core.custom.rule_definitions import check

_TEXT = {"type": "string"}


def _errors(rule: dict[str, Any], **properties: dict[str, Any]) -> list[tuple[str, str]]:
    spec = {"type": "object", "properties": properties, "x-kubernetes-validations": [rule]}
    schema = {"type": "object", "properties": {"spec": spec}}
    prefix = "schema.properties[spec].x-kubernetes-validations[0]."
    return [
        (cause.field.removeprefix(prefix), cause.message.partition("}: ")[2] or cause.message)
        for cause in check("schema", schema)
    ]


def test_valid_rules_are_accepted() -> None:
    rule = {
        "rule": "self.name.startsWith('a') && self.name == oldSelf.name",
        "messageExpression": "'no: ' + self.name",
        "fieldPath": ".name",
    }
    assert _errors(rule, name={**_TEXT, "maxLength": 63}) == []


@pytest.mark.parametrize(
    ("rule", "field", "message"),
    [
        (
            {"rule": "self.nme == 'a'"},
            "rule",
            "compilation failed: ERROR: <input>:1:5: undefined field 'nme'\n"
            " | self.nme == 'a'\n | ....^",
        ),
        (
            {"rule": "self.name == 1"},
            "rule",
            "compilation failed: ERROR: <input>:1:11: found no matching overload for '_==_' "
            "applied to '(string, int)'\n | self.name == 1\n | ..........^",
        ),
        ({"rule": "self.name"}, "rule", "cel expression must evaluate to a bool"),
        (
            {"rule": "self.name.find(')') == ''"},
            "rule",
            "program instantiation failed: error parsing regexp: unexpected ): `)`",
        ),
        (
            {"rule": "self.name != ''", "messageExpression": "1"},
            "messageExpression",
            "messageExpression must evaluate to a string",
        ),
        (
            {"rule": "self.name != ''", "fieldPath": ".other"},
            "fieldPath",
            'Invalid value: ".other": must be a valid path',
        ),
        (
            {"rule": "self.name != ''", "optionalOldSelf": True},
            "optionalOldSelf",
            "Invalid value: true: may not be set if oldSelf is not used in rule",
        ),
    ],
)
def test_invalid_rule_is_rejected_with_its_field(
    rule: dict[str, Any], field: str, message: str
) -> None:
    assert _errors(rule, name=_TEXT) == [(field, message)]


def test_rule_is_formatted_in_errors_as_in_kubernetes() -> None:
    spec = {"type": "object", "x-kubernetes-validations": [{"rule": "1 < 2 && x"}]}
    (cause,) = check("schema", spec)
    assert cause.message.startswith(
        'Invalid value: {"Rule":"1 \\u003c 2 \\u0026\\u0026 x","Message":"","MessageExpression":"",'
        '"Reason":null,"FieldPath":"","OptionalOldSelf":null}: compilation failed: ERROR: '
    )


def test_rule_over_the_estimated_cost_budget_is_rejected() -> None:
    names = {"type": "array", "items": _TEXT}
    causes = _errors({"rule": "self.names.all(x, self.names.all(y, x == y))"}, names=names)
    advice = (
        "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where "
        "arrays, maps, and strings are declared)"
    )
    assert causes == [
        (
            "rule",
            f"Forbidden: estimated rule cost exceeds budget by factor of more than 100x {advice}",
        ),
        (
            "rule",
            "Forbidden: contributed to estimated rule cost total exceeding cost limit for entire "
            "OpenAPIv3 schema",
        ),
        (
            "schema",
            "Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 "
            f"schema exceeds budget by factor of more than 100x {advice}",
        ),
    ]
    bounded = {**names, "maxItems": 10, "items": {**_TEXT, "maxLength": 10}}
    assert _errors({"rule": "self.names.all(x, self.names.all(y, x == y))"}, names=bounded) == []


def test_old_self_is_forbidden_in_uncorrelatable_lists() -> None:
    item = {**_TEXT, "maxLength": 5, "x-kubernetes-validations": [{"rule": "self == oldSelf"}]}
    names = {"type": "array", "maxItems": 5, "items": item}
    (cause,) = check("schema", {"type": "object", "properties": {"names": names}})
    assert cause.field == "schema.properties[names].items.x-kubernetes-validations[0].rule"
    assert cause.message == (
        'Invalid value: "self == oldSelf": oldSelf cannot be used on the uncorrelatable portion of '
        "the schema within schema.properties[names]"
    )


def test_defaults_must_pass_the_validation_rules() -> None:
    positive = {"rule": "self.size > 0", "message": "positive"}
    disk = {
        "type": "object",
        "default": {"size": 0},
        "properties": {"size": {"type": "integer"}},
        "x-kubernetes-validations": [positive, {"rule": "self.size > oldSelf.size"}],
    }
    schema = {"type": "object", "properties": {"disk": disk}}
    assert [(cause.field, cause.message) for cause in check("schema", schema)] == [
        (
            "schema.properties[disk].default",
            "Invalid value: failed rule: self.size > oldSelf.size",
        ),
        ("schema.properties[disk].default", "Invalid value: positive"),
    ]
