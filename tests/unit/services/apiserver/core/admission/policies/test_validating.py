"""Evaluation of a ValidatingAdmissionPolicy, with Kubernetes' messages."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.admission.policies.validating import (
    Denial,
    PolicyResult,
    ValidatingPolicy,
)

VALUES: Json = {
    "object": {"metadata": {"name": "web"}, "spec": {"replicas": 5}},
    "oldObject": None,
    "request": {"operation": "CREATE", "namespace": "shop"},
    "namespaceObject": {"metadata": {"name": "shop", "labels": {"tier": "gold"}}},
    "params": {"data": {"most": "3"}},
}
MAX_REPLICAS_RULE = "object.spec.replicas <= int(params.data.most)"


def evaluate(failure: str = "Fail", **spec: Any) -> PolicyResult:
    """Evaluate a policy with this spec and a ConfigMap paramKind."""
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    return ValidatingPolicy(
        {"spec": {"paramKind": kind, "failurePolicy": failure, **spec}}
    ).evaluate(VALUES)


@pytest.mark.parametrize(
    ("validation", "denial"),
    [
        ({"expression": "object.spec.replicas > 1"}, None),
        (
            {"expression": f" {MAX_REPLICAS_RULE} "},
            Denial(f"failed expression: {MAX_REPLICAS_RULE}"),
        ),
        ({"expression": MAX_REPLICAS_RULE, "message": " too many "}, Denial("too many")),
        (
            {
                "expression": MAX_REPLICAS_RULE,
                "message": "too many",
                "messageExpression": "'at most ' + params.data.most",
                "reason": "Forbidden",
            },
            Denial("at most 3", "Forbidden"),
        ),
        (
            {
                "expression": MAX_REPLICAS_RULE,
                "message": "too many",
                "messageExpression": "object.none",
            },
            Denial("too many"),
        ),
        (
            {
                "expression": MAX_REPLICAS_RULE,
                "message": "too many",
                "messageExpression": "'a\\nb'",
            },
            Denial("too many"),
        ),
        (
            {"expression": "object.spec.none"},
            Denial("compilation error: must evaluate to bool but got dyn", ""),
        ),
        (
            {"expression": "object.spec.none == 1"},
            Denial("expression 'object.spec.none == 1' resulted in error: no such key: none", ""),
        ),
    ],
)
def test_denial_has_the_message_and_reason_of_its_validation(
    validation: Json, denial: Denial | None
) -> None:
    assert evaluate(validations=[validation]).denials == ([] if denial is None else [denial])


def test_evaluation_error_denies_unless_failure_policy_is_ignore() -> None:
    validations = [{"expression": "object.spec.none == 1"}, {"expression": MAX_REPLICAS_RULE}]
    assert [denial.index for denial in evaluate(validations=validations).denials] == [0, 1]
    assert [denial.index for denial in evaluate("Ignore", validations=validations).denials] == [1]


@pytest.mark.parametrize(
    ("conditions", "messages"),
    [
        (["request.operation == 'UPDATE'", "object.none == 1"], []),
        (["request.namespace == 'shop'"], [f"failed expression: {MAX_REPLICAS_RULE}"]),
        (
            ["true", "object.none == 1"],
            ["expression 'object.none == 1' resulted in error: no such key: none"],
        ),
    ],
)
def test_match_conditions_are_evaluated_before_validations(
    conditions: list[str], messages: list[str]
) -> None:
    match_conditions = [{"name": str(at), "expression": text} for at, text in enumerate(conditions)]
    result = evaluate(
        matchConditions=match_conditions, validations=[{"expression": MAX_REPLICAS_RULE}]
    )
    assert [denial.message for denial in result.denials] == messages


def test_variables_are_evaluated_lazily() -> None:
    variables = [
        {"name": "most", "expression": "int(params.data.most)"},
        {"name": "twice", "expression": "variables.most * 2"},
        {"name": "broken", "expression": "object.none.none"},
    ]
    expressions = ["variables.twice == 6", "true || variables.broken", "variables.broken == 1"]
    validations = [{"expression": text} for text in expressions]
    (denial,) = evaluate(variables=variables, validations=validations).denials
    assert denial.message == (
        "expression 'variables.broken == 1' resulted in error: composited variable \"broken\" "
        "fails to evaluate: no such key: none"
    )


def test_empty_or_null_audit_annotations_are_omitted() -> None:
    result = evaluate(
        auditAnnotations=[
            {"key": "tier", "valueExpression": "namespaceObject.metadata.labels.tier"},
            {"key": "empty", "valueExpression": "' '"},
            {"key": "none", "valueExpression": "null"},
            {"key": "broken", "valueExpression": "string(object.none)"},
        ]
    )
    assert result.annotations == [("tier", "gold")]
    assert [fault.message for fault in result.faults] == [
        "expression 'string(object.none)' resulted in error: no such key: none"
    ]


@pytest.mark.core
def test_policy_evaluation_has_a_cost_limit() -> None:
    loop = "[1,2,3,4,5,6,7,8,9,10]"
    inner = f"{loop}.all(d, {loop}.all(e, {loop}.all(f, a+b+c+d+e+f > 0)))"
    (denial,) = evaluate(
        validations=[
            {"expression": f"{loop}.all(a, {loop}.all(b, {loop}.all(c, {inner})))"},
        ]
    ).denials
    assert denial.message.endswith("operation cancelled: actual cost limit exceeded")
