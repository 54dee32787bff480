"""Validation of SubjectAccessReviews and their self and local variants."""

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from pybernetes.machinery.causes import Cause
from pybernetes.services.apiserver.core.auth import review_rules

Tree = dict[str, Any]
PODS: Tree = {"verb": "get", "resource": "pods"}
PATH: Tree = {"verb": "get", "path": "/healthz"}


def selecting(**selectors: Tree) -> Tree:
    return {"spec": {"user": "ann", "resourceAttributes": {**PODS, **selectors}}}


@pytest.mark.parametrize(
    ("rule", "review", "messages"),
    [
        (
            review_rules.validate_subject,
            {"metadata": {"name": "x"}},
            [
                "spec.resourceAttributes: Invalid value: null: exactly one of "
                "nonResourceAttributes or resourceAttributes must be specified",
                'spec.user: Invalid value: "": at least one of user or group must be specified',
                'metadata: Invalid value: {"name":"x"}: must be empty',
            ],
        ),
        (
            review_rules.validate_self,
            {"spec": {"resourceAttributes": PODS, "nonResourceAttributes": PATH}},
            [
                'spec.nonResourceAttributes: Invalid value: {"Path":"/healthz","Verb":"get"}: '
                "cannot be specified in combination with resourceAttributes"
            ],
        ),
        (
            review_rules.validate_local,
            {
                "metadata": {"namespace": "a"},
                "spec": {"user": "ann", "resourceAttributes": {**PODS, "namespace": "b"}},
            },
            [
                'spec.resourceAttributes.namespace: Invalid value: "b": must match '
                "metadata.namespace"
            ],
        ),
        (
            review_rules.validate_subject,
            selecting(fieldSelector={}, labelSelector={"rawSelector": "a=b"}),
            [
                "spec.resourceAttributes.fieldSelector.requirements: Required value: when "
                "spec.resourceAttributes.fieldSelector is specified, requirements or rawSelector "
                "is required"
            ],
        ),
        (
            review_rules.validate_subject,
            selecting(
                fieldSelector={"requirements": [{"operator": "In"}]},
                labelSelector={"requirements": [{"key": "a", "operator": "Resembles"}]},
            ),
            [
                "spec.resourceAttributes.fieldSelector.requirements[0].key: Required value: must "
                "be specified",
                "spec.resourceAttributes.fieldSelector.requirements[0].values: Required value: "
                "must be specified when `operator` is 'In' or 'NotIn'",
            ],
        ),
    ],
)
def test_invalid_review_is_rejected_with_all_errors(
    rule: Callable[[Tree], Iterable[Cause]], review: Tree, messages: list[str]
) -> None:
    assert [f"{cause.field}: {cause.message}" for cause in rule(review)] == messages
