"""Validation of Nodes, Namespaces and HPAs."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, create_errors, set_spec, update, update_errors

TAINT = {"key": "a", "value": "b", "effect": "NoSchedule"}
KINDS = '"ContainerResource", "External", "Object", "Pods", "Resource"'


def test_node_taints_must_be_unique() -> None:
    assert create_errors("Node", spec={"taints": [TAINT, {**TAINT, "effect": "NoExecute"}]}) == []
    assert create_errors("Node", spec={"taints": [TAINT, {"key": "c"}, TAINT]}) == [
        "metadata.taints[1].effect: Required value",
        'metadata.taints[2]: Duplicate value: {"Key":"a","Value":"b","Effect":"NoSchedule",'
        '"TimeAdded":null}: taints must be unique by key and effect pair',
    ]


def test_node_pod_cidrs_and_provider_id_are_immutable_once_set() -> None:
    node = create("Node", spec={"podCIDR": "10.0.0.0/24"})
    assert node["spec"]["podCIDRs"] == ["10.0.0.0/24"]
    with_provider = update(node, set_spec(providerID="a://b"))
    assert update_errors(with_provider, set_spec(providerID="a://c", podCIDR="10.0.1.0/24")) == [
        'spec.podCIDRs: Forbidden: node updates may not change podCIDR except from "" to valid',
        'spec.providerID: Forbidden: node updates may not change providerID except from "" to '
        "valid",
    ]
    assert create_errors("Node", spec={"podCIDRs": ["10.0.0.0/24", "10.0.1.0/24"]}) == [
        'spec.podCIDRs: Invalid value: ["10.0.0.0/24","10.0.1.0/24"]: may specify no more than one '
        "CIDR for each IP family"
    ]


def test_pod_cidr_set_by_an_update_is_validated() -> None:
    node = create("Node")
    assert update_errors(node, set_spec(podCIDRs=["10.0.0.0"])) == [
        'spec.podCIDRs[0]: Invalid value: "10.0.0.0": must be a valid CIDR value, '
        "(e.g. 10.9.8.0/24 or 2001:db8::/64)"
    ]


def test_namespace_phase_must_match_its_deletion_timestamp() -> None:
    def report(new: Json) -> None:
        new["status"] = {"phase": "Terminating"}

    assert update_errors(create("Namespace", name="team"), report, subresource="status") == [
        "status.Phase: Invalid value: \"Terminating\": may only be 'Active' if `deletionTimestamp` "
        "is empty"
    ]


def test_namespace_finalizers_must_be_qualified_names() -> None:
    set_finalizers = set_spec(finalizers=["kubernetes", "a.io/b", "mine"])
    assert update_errors(
        create("Namespace", name="team"), set_finalizers, subresource="finalize"
    ) == [
        'spec.finalizers[2]: Invalid value: "mine": name is neither a standard finalizer name nor '
        "is it fully qualified"
    ]


def hpa_errors(**spec: Any) -> list[str]:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    base = {"scaleTargetRef": target, "maxReplicas": 5}
    return create_errors("HorizontalPodAutoscaler", "autoscaling/v2", spec={**base, **spec})


HALF = {"type": "Utilization", "averageUtilization": 50}


@pytest.mark.parametrize(
    ("metric", "messages"),
    [
        ({"type": "Resource", "resource": {"name": "cpu", "target": HALF}}, []),
        ({"type": "Load"}, [f'.type: Unsupported value: "Load": supported values: {KINDS}']),
        ({"type": "Pods"}, [
            ".pods: Required value: must populate information for the given metric source",
        ]),
        ({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Value"}}}, [
            ".resource.target.averageUtilization: Required value: must set either a target raw "
            "value or a target utilization",
        ]),
        (
            {
                "type": "ContainerResource",
                "containerResource": {"name": "cpu", "target": {**HALF, "averageUtilization": 0}},
            },
            [
                ".containerResource.container: Required value: must specify a container",
                ".containerResource.target.averageUtilization: Invalid value: 0: must be greater "
                "than 0",
            ],
        ),
        ({"type": "External", "external": {"metric": {}, "target": {"type": "Value"}}}, [
            ".external.metric.name: Required value: must specify a metric name",
            ".external.target.averageValue: Required value: must set either a target value for "
            "metric or a per-pod target",
        ]),
    ],
)  # fmt: skip
def test_hpa_metric_sources_are_validated(metric: Json, messages: list[str]) -> None:
    assert hpa_errors(metrics=[metric]) == [f"spec.metrics[0]{each}" for each in messages]


def test_hpa_replica_bounds_and_behavior_are_validated() -> None:
    assert hpa_errors(minReplicas=0, maxReplicas=0) == [
        "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
        "spec.maxReplicas: Required value: must be set and greater than 0",
        "spec.metrics: Forbidden: must specify at least one Object or External metric to support "
        "scaling to zero replicas",
    ]
    policy = {"type": "Some", "value": 0, "periodSeconds": 1801}
    up = {"stabilizationWindowSeconds": 3601, "policies": [policy]}
    path = "spec.behavior.scaleUp"
    assert hpa_errors(behavior={"scaleUp": up}) == [
        f"{path}.stabilizationWindowSeconds: Invalid value: 3601: must be less than or equal to "
        "3600",
        f'{path}.policies[0].type: Unsupported value: "Some": supported values: "Percent", "Pods"',
        f"{path}.policies[0].value: Invalid value: 0: must be greater than zero",
        f"{path}.policies[0].periodSeconds: Invalid value: 1801: must be less than or equal to "
        "1800",
    ]


def test_dynamic_kubelet_configuration_is_dropped_unless_stored() -> None:
    node = create("Node", spec={"configSource": {}}, status={"config": {"error": "a"}})
    assert "config" not in node["status"]
    assert "configSource" not in update(node, set_spec(configSource={}))["spec"]
    node["spec"]["configSource"] = {}
    assert "configSource" in update(node, set_spec(unschedulable=True))["spec"]


def test_v1_cpu_target_must_be_positive() -> None:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}
    spec = {"scaleTargetRef": target, "maxReplicas": 1, "targetCPUUtilizationPercentage": 0}
    assert create_errors("HorizontalPodAutoscaler", "autoscaling/v1", spec=spec) == [
        "spec.metrics[0].resource.target.averageUtilization: Invalid value: 0: must be greater "
        "than 0"
    ]
