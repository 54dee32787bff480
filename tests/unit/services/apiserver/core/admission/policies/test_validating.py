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
MANY = "object.spec.replicas <= int(params.data.most)"


def judged(failure: str = "Fail", **spec: Any) -> PolicyResult:
    """Evaluate a policy with this spec and a ConfigMap paramKind."""
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    return ValidatingPolicy({"spec": {"paramKind": kind, "failurePolicy": failure, **spec}}).judge(
        VALUES
    )


@pytest.mark.parametrize(
    ("validation", "denial"),
    [
        ({"expression": "object.spec.replicas > 1"}, None),
        ({"expression": f" {MANY} "}, Denial(f"failed expression: {MANY}")),
        ({"expression": MANY, "message": " too many "}, Denial("too many")),
        (
            {
                "expression": MANY,
                "message": "too many",
                "messageExpression": "'at most ' + params.data.most",
                "reason": "Forbidden",
            },
            Denial("at most 3", "Forbidden"),
        ),
        (
            {"expression": MANY, "message": "too many", "messageExpression": "object.none"},
            Denial("too many"),
        ),
        (
            {"expression": MANY, "message": "too many", "messageExpression": "'a\\nb'"},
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
def test_what_is_denied_is_explained(validation: Json, denial: Denial | None) -> None:
    assert judged(validations=[validation]).denials == ([] if denial is None else [denial])


def test_faults_deny_only_where_they_matter() -> None:
    wrong = [{"expression": "object.spec.none == 1"}, {"expression": MANY}]
    assert [found.index for found in judged(validations=wrong).denials] == [0, 1]
    assert [found.index for found in judged("Ignore", validations=wrong).denials] == [1]


@pytest.mark.parametrize(
    ("conditions", "said"),
    [
        (["request.operation == 'UPDATE'", "object.none == 1"], []),
        (["request.namespace == 'shop'"], [f"failed expression: {MANY}"]),
        (
            ["true", "object.none == 1"],
            ["expression 'object.none == 1' resulted in error: no such key: none"],
        ),
    ],
)
def test_conditions_come_first(conditions: list[str], said: list[str]) -> None:
    named = [{"name": str(at), "expression": text} for at, text in enumerate(conditions)]
    found = judged(matchConditions=named, validations=[{"expression": MANY}])
    assert [denial.message for denial in found.denials] == said


def test_variables_are_evaluated_when_somebody_reads_them() -> None:
    variables = [
        {"name": "most", "expression": "int(params.data.most)"},
        {"name": "twice", "expression": "variables.most * 2"},
        {"name": "broken", "expression": "object.none.none"},
    ]
    expressions = ["variables.twice == 6", "true || variables.broken", "variables.broken == 1"]
    validations = [{"expression": text} for text in expressions]
    (denial,) = judged(variables=variables, validations=validations).denials
    assert denial.message == (
        "expression 'variables.broken == 1' resulted in error: composited variable \"broken\" "
        "fails to evaluate: no such key: none"
    )


def test_annotations_are_texts_or_nothing() -> None:
    found = judged(
        auditAnnotations=[
            {"key": "tier", "valueExpression": "namespaceObject.metadata.labels.tier"},
            {"key": "empty", "valueExpression": "' '"},
            {"key": "none", "valueExpression": "null"},
            {"key": "broken", "valueExpression": "string(object.none)"},
        ]
    )
    assert found.annotations == [("tier", "gold")]
    assert [fault.message for fault in found.faults] == [
        "expression 'string(object.none)' resulted in error: no such key: none"
    ]


def test_a_policy_has_a_budget() -> None:
    loop = "[1,2,3,4,5,6,7,8,9,10]"
    inner = f"{loop}.all(d, {loop}.all(e, {loop}.all(f, a+b+c+d+e+f > 0)))"
    (denial,) = judged(
        validations=[
            {"expression": f"{loop}.all(a, {loop}.all(b, {loop}.all(c, {inner})))"},
        ]
    ).denials
    assert denial.message.endswith("operation cancelled: actual cost limit exceeded")
