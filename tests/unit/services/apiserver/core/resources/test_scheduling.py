"""Validation of affinity, topology spread, tolerations and scheduling gates."""

from typing import Any

import pytest

from tests.support.writes import create, create_errors, pod_template

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
ZONE = "topology.kubernetes.io/zone"
BY_APP = {"matchLabels": {"app": "web"}}
BAD_OPERATOR = 'Invalid value: "Near": not a valid selector operator'
NO_SELECTOR = "Forbidden: must not be specified when labelSelector is not set"


def errors(**spec: Any) -> list[str]:
    return create_errors("Pod", spec=pod_template(**spec)["spec"])


@pytest.mark.parametrize(
    ("expression", "messages"),
    [
        ({"key": "disk", "operator": "In", "values": ["ssd"]}, []),
        ({"key": "disk", "operator": "Exists"}, []),
        ({"key": "cores", "operator": "Gt", "values": ["3"]}, []),
        ({"key": "cores", "operator": "Gt"}, [
            ".values: Required value: must be specified single value when `operator` is 'Lt' or "
            "'Gt'",
        ]),
        ({"key": "disk", "operator": "In"}, [
            ".values: Required value: must be specified when `operator` is 'In' or 'NotIn'",
        ]),
        ({"key": "disk", "operator": "DoesNotExist", "values": ["a"]}, [
            ".values: Forbidden: may not be specified when `operator` is 'Exists' or "
            "'DoesNotExist'",
        ]),
        ({"key": "disk", "operator": "Near"}, [f".operator: {BAD_OPERATOR}"]),
    ],
)  # fmt: skip
def test_node_affinity_match_expressions_are_validated(
    expression: Any, messages: list[str]
) -> None:
    term = {"matchExpressions": [expression]}
    path = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms[0].matchExpressions[0]"
    affinity = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}
    assert errors(affinity=affinity) == [f"{path}{each}" for each in messages]


def test_node_affinity_match_fields_allow_one_node_name() -> None:
    path = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"

    def by_field(**field: Any) -> list[str]:
        selector = {"nodeSelectorTerms": [{"matchFields": [field]}]}
        return errors(affinity={"nodeAffinity": {REQUIRED: selector}})

    assert by_field(key="metadata.name", operator="In", values=["n1"]) == []
    assert by_field(key="metadata.uid", operator="In", values=["a", "b"]) == [
        f"{path}[0].matchFields[0].values: Required value: must be only one value when `operator` "
        "is 'In' or 'NotIn' for node field selector",
        f'{path}[0].matchFields[0].key: Invalid value: "metadata.uid": not a valid field selector '
        "key",
    ]
    assert errors(affinity={"nodeAffinity": {REQUIRED: {}}}) == [
        f"{path}: Required value: must have at least one node selector term"
    ]


def test_preferred_affinity_weight_must_be_1_to_100() -> None:
    to_nodes = {PREFERRED: [{"weight": 101, "preference": {}}]}
    to_pods = {PREFERRED: [{"weight": 0, "podAffinityTerm": {"topologyKey": ZONE}}]}
    assert errors(affinity={"nodeAffinity": to_nodes, "podAntiAffinity": to_pods}) == [
        f"spec.affinity.nodeAffinity.{PREFERRED}[0].weight: Invalid value: 101: must be in the "
        "range 1-100",
        f"spec.affinity.podAntiAffinity.{PREFERRED}[0].weight: Invalid value: 0: must be in the "
        "range 1-100",
    ]


@pytest.mark.parametrize(
    ("term", "messages"),
    [
        ({"topologyKey": ZONE, "labelSelector": BY_APP, "matchLabelKeys": ["v"]}, []),
        ({"topologyKey": ZONE, "matchLabelKeys": ["v"]}, [f".matchLabelKeys: {NO_SELECTOR}"]),
        ({"topologyKey": ZONE, "mismatchLabelKeys": ["v"]}, [
            f".mismatchLabelKeys: {NO_SELECTOR}",
        ]),
        (
            {
                "topologyKey": ZONE,
                "labelSelector": BY_APP,
                "matchLabelKeys": ["v"],
                "mismatchLabelKeys": ["v"],
            },
            [
                '.matchLabelKeys[0]: Invalid value: "v": exists in both matchLabelKeys and '
                "mismatchLabelKeys",
            ],
        ),
    ],
)  # fmt: skip
def test_pod_affinity_label_keys_are_validated(term: Any, messages: list[str]) -> None:
    path = f"spec.affinity.podAffinity.{REQUIRED}[0]"
    actual = errors(affinity={"podAffinity": {REQUIRED: [term]}})
    assert actual == [f"{path}{each}" for each in messages]


def test_pod_affinity_requires_a_topology_key() -> None:
    [missing, malformed, *_] = errors(affinity={"podAffinity": {REQUIRED: [{}]}})
    path = f"spec.affinity.podAffinity.{REQUIRED}[0].topologyKey"
    assert missing == f"{path}: Required value: can not be empty"
    assert malformed.startswith(f'{path}: Invalid value: "": name part must be non-empty')


def test_match_label_keys_are_merged_into_the_selector_on_create() -> None:
    spread = {
        "maxSkew": 1,
        "topologyKey": ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": BY_APP,
        "matchLabelKeys": ["version", "absent"],
    }
    labels = {"app": "web", "version": "2"}
    spec = pod_template(topologySpreadConstraints=[spread])["spec"]
    pod = create("Pod", metadata={"labels": labels}, spec=spec)
    [constraint] = pod["spec"]["topologySpreadConstraints"]
    assert constraint["labelSelector"]["matchExpressions"] == [
        {"key": "version", "operator": "In", "values": ["2"]}
    ]


def test_topology_spread_constraints_are_validated() -> None:
    good = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway"}
    assert errors(topologySpreadConstraints=[good]) == []
    bad = {**good, "maxSkew": 0, "minDomains": 0, "nodeTaintsPolicy": "Maybe"}
    path = "spec.topologySpreadConstraints"
    assert errors(topologySpreadConstraints=[good, bad]) == [
        f"{path}[0].{{topologyKey, whenUnsatisfiable}}: Duplicate value: "
        f'"{{{ZONE}, ScheduleAnyway}}"',
        f"{path}[1].maxSkew: Invalid value: 0: must be greater than zero",
        f"{path}[1].minDomains: Invalid value: 0: must be greater than zero",
        f"{path}[1].minDomains: Invalid value: 0: can only use minDomains if "
        "whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway",
        f'{path}[1].nodeTaintsPolicy: Unsupported value: "Maybe": supported values: "Honor", '
        '"Ignore"',
    ]
    assert errors(topologySpreadConstraints=[{"maxSkew": 1}]) == [
        f"{path}[0].topologyKey: Required value: can not be empty",
        f'{path}[0].whenUnsatisfiable: Unsupported value: "": supported values: "DoNotSchedule", '
        '"ScheduleAnyway"',
    ]


@pytest.mark.parametrize(
    ("toleration", "messages"),
    [
        ({"operator": "Exists"}, []),
        ({"key": "a", "value": "b", "effect": "NoExecute", "tolerationSeconds": 5}, []),
        ({}, [
            '.operator: Invalid value: "": operator must be Exists when `key` is empty, which '
            'means "match all values and all keys"',
        ]),
        ({"key": "a", "effect": "NoSchedule", "tolerationSeconds": 5}, [
            '.effect: Invalid value: "NoSchedule": effect must be \'NoExecute\' when '
            "`tolerationSeconds` is set",
        ]),
        ({"key": "a", "operator": "Exists", "value": "b"}, [
            '.operator: Invalid value: "b": value must be empty when `operator` is \'Exists\'',
        ]),
        ({"key": "a", "operator": "Near"}, [
            '.operator: Unsupported value: "Near": supported values: "Equal", "Exists"',
        ]),
        ({"key": "a", "effect": "Always"}, [
            '.effect: Unsupported value: "Always": supported values: "NoSchedule", '
            '"PreferNoSchedule", "NoExecute"',
        ]),
    ],
)  # fmt: skip
def test_tolerations_are_validated(toleration: Any, messages: list[str]) -> None:
    assert errors(tolerations=[toleration]) == [f"spec.tolerations[0]{each}" for each in messages]


def test_gated_pod_has_no_node_and_a_scheduling_gated_condition() -> None:
    gates = [{"name": "example.com/ready"}]
    pod = create("Pod", spec=pod_template(schedulingGates=gates)["spec"])
    [condition] = pod["status"]["conditions"]
    assert (condition["status"], condition["reason"]) == ("False", "SchedulingGated")
    assert errors(schedulingGates=gates, nodeName="n1") == [
        "spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared"
    ]
    assert errors(schedulingGates=gates * 2) == [
        'spec.schedulingGates[1]: Duplicate value: "example.com/ready"'
    ]
