"""Validation of RBAC roles and bindings, and of PodDisruptionBudgets."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

GROUP = "rbac.authorization.k8s.io"
ROLE: Tree = {
    "apiVersion": f"{GROUP}/v1",
    "kind": "Role",
    "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}],
}
BINDING: Tree = {
    "apiVersion": f"{GROUP}/v1",
    "kind": "ClusterRoleBinding",
    "roleRef": {"kind": "ClusterRole", "name": "view"},
    "subjects": [{"kind": "User", "name": "ann"}],
}
PDB: Tree = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
}


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            ROLE,
            {"rules[0]": {"nonResourceURLs": ["/healthz"], "resources": ["pods"]}},
            [
                "rules[0].verbs: Required value: verbs must contain at least one value",
                'rules[0].nonResourceURLs: Invalid value: ["/healthz"]: namespaced rules cannot '
                "apply to non-resource URLs",
                'rules[0].nonResourceURLs: Invalid value: ["/healthz"]: rules cannot apply to both '
                "regular resources and non-resource URLs",
            ],
        ),
        (
            ROLE,
            {"kind": "ClusterRole", "aggregationRule": {}},
            [
                "aggregationRule.clusterRoleSelectors: Required value: at least one "
                "clusterRoleSelector required if aggregationRule is non-nil"
            ],
        ),
        (
            BINDING,
            {"roleRef": {"kind": "Role", "name": "a/b"}, "subjects[0]": {"kind": "Robot"}},
            [
                'roleRef.kind: Unsupported value: "Role": supported values: "ClusterRole"',
                "roleRef.name: Invalid value: \"a/b\": may not contain '/'",
                "subjects[0].name: Required value",
                'subjects[0].kind: Unsupported value: "Robot": supported values: "ServiceAccount", '
                '"User", "Group"',
            ],
        ),
        (
            BINDING,
            {"subjects[0]": {"kind": "ServiceAccount", "name": "bot", "apiGroup": GROUP}},
            [
                f'subjects[0].apiGroup: Unsupported value: "{GROUP}": supported values: ""',
                "subjects[0].namespace: Required value",
            ],
        ),
        (
            PDB,
            {"spec.maxUnavailable": "101%"},
            [
                'spec: Invalid value: {"MinAvailable":1,"Selector":{"matchLabels":{"app":"web"}},'
                '"MaxUnavailable":"101%","UnhealthyPodEvictionPolicy":null}: minAvailable and '
                "maxUnavailable cannot be both set",
                'spec.maxUnavailable: Invalid value: "101%": must not be greater than 100%',
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


def test_role_ref_is_immutable(validator: Validator) -> None:
    assert validator.update_errors(BINDING, {"roleRef.name": "edit"}) == [
        f'roleRef: Invalid value: {{"APIGroup":"{GROUP}","Kind":"ClusterRole","Name":"edit"}}: '
        "cannot change roleRef"
    ]


def test_pdb_status_counts_and_conditions_are_validated(validator: Validator) -> None:
    condition = {"type": "DisruptionAllowed", "status": "Maybe", "reason": "no reason"}
    changes = {"status": {"conditions": [condition], "currentHealthy": -1}}
    messages = validator.update_errors(PDB, changes, "status")
    assert [line.partition(": ")[0] for line in messages] == [
        "status.conditions[0].status",
        "status.conditions[0].lastTransitionTime",
        "status.conditions[0].reason",
        "status.currentHealthy",
    ]
