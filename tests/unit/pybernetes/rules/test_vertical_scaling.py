"""The resources that a VPA recommendation gives a container."""

from typing import Any

import pytest

from pybernetes.rules.vertical_scaling import clamp, mode_of, resources_of

TARGET = {"cpu": "200m", "memory": "400Mi"}


def vpa(*policies: dict[str, Any], mode: str = "Recreate") -> dict[str, Any]:
    recommended = [{"containerName": "main", "target": TARGET}]
    return {
        "spec": {
            "updatePolicy": {"updateMode": mode},
            "resourcePolicy": {"containerPolicies": policies},
        },
        "status": {"recommendation": {"containerRecommendations": recommended}},
    }


def container(requests: dict[str, str], limits: dict[str, str] | None = None) -> dict[str, Any]:
    return {"name": "main", "resources": {"requests": requests, "limits": limits or {}}}


@pytest.mark.parametrize(
    ("policy", "requests"),
    [
        ({"containerName": "other", "mode": "Off"}, TARGET),
        ({"containerName": "*", "minAllowed": {"cpu": "1"}}, {"cpu": "1", "memory": "400Mi"}),
        ({"containerName": "main", "maxAllowed": {"memory": "1Mi"}}, TARGET | {"memory": "1Mi"}),
        ({"containerName": "main", "controlledResources": ["cpu"]}, {"cpu": "200m"}),
    ],
)
def test_recommendations_are_kept_within_the_policy(
    policy: dict[str, Any], requests: dict[str, str]
) -> None:
    assert resources_of({"name": "main"}, vpa(policy)) == {"requests": requests}


def test_container_that_is_off_or_has_no_recommendation_is_unchanged() -> None:
    assert resources_of({"name": "main"}, vpa({"containerName": "*", "mode": "Off"})) is None
    assert resources_of({"name": "other"}, vpa()) is None
    assert resources_of({"name": "main"}, {"spec": {}}) is None


def test_limits_keep_their_proportion_to_requests() -> None:
    current = container({"cpu": "100m", "memory": "100Mi"}, {"cpu": "1", "memory": "100Mi"})
    assert resources_of(current, vpa()) == {
        "requests": TARGET,
        "limits": {"cpu": "2", "memory": "400Mi"},
    }
    only_limited = container({}, {"memory": "1Gi"})
    resources = resources_of(only_limited, vpa())
    assert resources == {"requests": TARGET, "limits": {"memory": "400Mi"}}


def test_requests_only_mode_caps_requests_at_the_limits() -> None:
    current = container({"cpu": "50m"}, {"cpu": "100m"})
    policy = {"containerName": "*", "controlledValues": "RequestsOnly"}
    assert resources_of(current, vpa(policy)) == {
        "requests": {"cpu": "100m", "memory": "400Mi"},
        "limits": {"cpu": "100m"},
    }


def test_max_allowed_of_zero_means_unbounded() -> None:
    assert clamp(TARGET, {"maxAllowed": {"cpu": "0"}}) == TARGET


def test_auto_mode_means_recreate() -> None:
    assert [mode_of(vpa(mode=mode)) for mode in ("Auto", "Off")] == ["Recreate", "Off"]
    assert mode_of({"spec": {}}) == "Recreate"


@pytest.mark.parametrize(
    ("bounds", "requests", "limits"),
    [
        ({"max": {"memory": "200Mi"}}, {"cpu": "200m", "memory": "100Mi"}, "200Mi"),
        ({"min": {"memory": "800Mi"}}, {"cpu": "200m", "memory": "800Mi"}, "1600Mi"),
        ({"max": {"cpu": "100m"}}, {"cpu": "100m", "memory": "400Mi"}, "800Mi"),
    ],
)
def test_recommendation_is_clamped_to_the_limit_range(
    bounds: dict[str, Any], requests: dict[str, str], limits: str
) -> None:
    current = container({"memory": "50Mi"}, {"memory": "100Mi"})
    pod_limits = {"type": "Pod", "max": {"cpu": "1m"}}
    ranges = [{"spec": {"limits": [pod_limits, {"type": "Container", **bounds}]}}]
    resources = resources_of(current, vpa(), ranges)
    assert resources == {"requests": requests, "limits": {"memory": limits}}
