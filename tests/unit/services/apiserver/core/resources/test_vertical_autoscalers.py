"""Defaulting, validation and table columns of VerticalPodAutoscalers."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core import strategies
from tests.support.writes import create, refused

VERSION = "autoscaling.k8s.io/v1"
TARGET = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}


def said(**spec: Any) -> list[str]:
    return list(refused("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET, **spec}))


def test_without_a_policy_pods_are_made_anew() -> None:
    made = create("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET})
    assert made["spec"]["updatePolicy"] == {"updateMode": "Recreate"}


@pytest.mark.parametrize(
    ("bounds", "complaint"),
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
def test_bounds_must_make_sense(bounds: dict[str, Any], complaint: str) -> None:
    found = said(resourcePolicy={"containerPolicies": [bounds]})
    assert found == [f"spec.resourcePolicy.containerPolicies[0].{complaint}"]


def test_modes_and_numbers_are_checked() -> None:
    assert said(updatePolicy={}) == [
        "spec.updatePolicy.updateMode: Required value: "
        "updateMode is required if UpdatePolicy is used"
    ]
    (mode,) = said(updatePolicy={"updateMode": "Never"})
    assert mode.startswith('spec.updatePolicy.updateMode: Unsupported value: "Never"')
    (least,) = said(updatePolicy={"updateMode": "Off", "minReplicas": 0})
    assert least.endswith("minReplicas has to be positive, got 0")


def test_people_see_the_mode_and_what_is_recommended() -> None:
    strategy = strategies.for_resource("autoscaling.k8s.io", "verticalpodautoscalers")
    target = {"cpu": "25m", "memory": "262144k"}
    told = {
        "recommendation": {"containerRecommendations": [{"target": target}]},
        "conditions": [{"type": "RecommendationProvided", "status": "True"}],
    }
    made = create("VerticalPodAutoscaler", VERSION, spec={"targetRef": TARGET}) | {"status": told}
    cells = {column.name: column.value for column in strategy.columns}
    shown = [cells[name](made, None) for name in ("Mode", "CPU", "Mem", "Provided")]
    assert shown == ["Recreate", "25m", "262144k", "True"]
