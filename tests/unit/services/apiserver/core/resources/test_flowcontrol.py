"""Validation of FlowSchemas and PriorityLevelConfigurations."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

SCHEMA: Tree = {
    "apiVersion": "flowcontrol.apiserver.k8s.io/v1",
    "kind": "FlowSchema",
    "spec": {
        "priorityLevelConfiguration": {"name": "low"},
        "rules": [
            {
                "subjects": [{"kind": "User", "user": {"name": "ann"}}],
                "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz/*"]}],
            }
        ],
    },
}
LEVEL: Tree = {
    "apiVersion": "flowcontrol.apiserver.k8s.io/v1",
    "kind": "PriorityLevelConfiguration",
    "spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue", "queuing": {}}}},
}
QUEUING = "spec.limited.limitResponse.queuing"


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            SCHEMA,
            {"spec.matchingPrecedence": 10001, "spec.rules": [{"subjects": [{"kind": "Group"}]}]},
            [
                "spec.matchingPrecedence: Invalid value: 10001: must not be greater than 10000",
                "spec.rules[0].subjects[0].group: Required value: group is required when subject "
                "kind is 'Group'",
                "spec.rules[0]: Required value: at least one of resourceRules and nonResourceRules "
                "has to be non-empty",
            ],
        ),
        (
            SCHEMA,
            {"spec.rules[0].nonResourceRules[0]": {"verbs": ["go"], "nonResourceURLs": ["/a*b"]}},
            [
                'spec.rules[0].nonResourceRules[0].verbs: Unsupported value: ["go"]: supported '
                'values: "create", "delete", "deletecollection", "get", "list", "patch", "proxy", '
                '"update", "watch"',
                'spec.rules[0].nonResourceRules[0].nonResourceURLs[0]: Invalid value: "/a*b": '
                "wildcard can only do suffix matching",
            ],
        ),
        (
            LEVEL,
            {"spec.type": "Exempt"},
            [
                "spec.type: Invalid value: \"Exempt\": must be 'Exempt' if and only if `name` is "
                "'exempt'",
                "spec.limited: Forbidden: must be nil if the type is not Limited",
            ],
        ),
        (
            LEVEL,
            {QUEUING: {"queues": 1000, "handSize": 9, "queueLengthLimit": -1}},
            [
                f"{QUEUING}.queueLengthLimit: Invalid value: -1: must be positive",
                f"{QUEUING}.handSize: Invalid value: 9: required entropy bits of deckSize 1000 and "
                "handSize 9 should not be greater than 60",
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages
