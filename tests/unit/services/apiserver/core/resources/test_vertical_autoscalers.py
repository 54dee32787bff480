"""Defaulting, validation and table columns of VerticalPodAutoscalers."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core import strategies
from tests.support.writes import create, create_errors

VERSION = "autoscaling.k8s.io/v1"
TARGET = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}


def spec_errors(**spec: Any) -> list[str]:
    return list(create_errors("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET, **spec}))


def test_update_mode_defaults_to_recreate() -> None:
    vpa = create("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET})
    assert vpa["spec"]["updatePolicy"] == {"updateMode": "Recreate"}


@pytest.mark.parametrize(
    ("bounds", "message"),
    [
        ({}, "containerName: Required value: containerPolicies.ContainerName is required"),
        (
            {"containerName": "*", "minAllowed": {"cpu": "2"}, "maxAllowed": {"cpu": "1"}},
            'maxAllowed[cpu]: Invalid value: "1": max resource for cpu is lower than min',
        ),
        (
            {"containerName": "*", "maxAllowed": {"cpu": "1500u"}},
            'maxAllowed[cpu]: Invalid value: "1500u": '
            "CPU [1500u] must be a whole number of milli CPUs",
        ),
        (
            {"containerName": "*", "mode": "Off", "controlledValues": "RequestsAndLimits"},
            'controlledValues: Invalid value: "RequestsAndLimits": '
            "controlledValues shouldn't be specified if container scaling mode is off",
        ),
    ],
)
def test_container_policy_is_validated(bounds: dict[str, Any], message: str) -> None:
    actual = spec_errors(resourcePolicy={"containerPolicies": [bounds]})
    assert actual == [f"spec.resourcePolicy.containerPolicies[0].{message}"]


def test_update_mode_and_min_replicas_are_validated() -> None:
    assert spec_errors(updatePolicy={}) == [
        "spec.updatePolicy.updateMode: Required value: "
        "updateMode is required if UpdatePolicy is used"
    ]
    (mode,) = spec_errors(updatePolicy={"updateMode": "Never"})
    assert mode.startswith('spec.updatePolicy.updateMode: Unsupported value: "Never"')
    (min_replicas_error,) = spec_errors(updatePolicy={"updateMode": "Off", "minReplicas": 0})
    assert min_replicas_error.endswith("minReplicas has to be positive, got 0")


def test_table_shows_the_mode_and_recommendation() -> None:
    strategy = strategies.for_resource("autoscaling.k8s.io", "verticalpodautoscalers")
    target = {"cpu": "25m", "memory": "262144k"}
    status = {
        "recommendation": {"containerRecommendations": [{"target": target}]},
        "conditions": [{"type": "RecommendationProvided", "status": "True"}],
    }
    vpa = create("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET}) | {"status": status}
    cells = {column.name: column.value for column in strategy.columns}
    row = [cells[name](vpa, None) for name in ("Mode", "CPU", "Mem", "Provided")]
    assert row == ["Recreate", "25m", "262144k", "True"]
