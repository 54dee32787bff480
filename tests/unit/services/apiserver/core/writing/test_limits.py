"""LimitRange defaulting and validation, with Kubernetes' messages."""

from typing import Any

import pytest

from pybernetes.rules.quota import CLAIMS, PODS
from pybernetes.services.apiserver.core.writing import limits


def limit_range(type_: str = "Container", **parts: dict[str, str]) -> dict[str, Any]:
    return {"spec": {"limits": [{"type": type_, **parts}]}}


def pod(requests: dict[str, str], limit_values: dict[str, str]) -> dict[str, Any]:
    resources = {"requests": requests, "limits": limit_values}
    containers = [{"name": name, "resources": resources} for name in ("a", "b")]
    return {"metadata": {}, "spec": {"containers": containers, "overhead": {"cpu": "9"}}}


def test_containers_get_default_requests_and_limits() -> None:
    new = {"metadata": {}, "spec": {"containers": [{"name": "a"}]}}
    default = {"cpu": "200m", "memory": "1Gi"}
    limits.complete(new, [limit_range(default=default, defaultRequest={"cpu": "100m"})])
    [container] = new["spec"]["containers"]
    assert container["resources"] == {"requests": {"cpu": "100m"}, "limits": default}
    assert new["metadata"]["annotations"] == {
        "kubernetes.io/limit-ranger": "LimitRanger plugin set: cpu request for container a; "
        "cpu, memory limit for container a"
    }


def test_explicit_limit_becomes_the_request() -> None:
    resources = {"limits": {"cpu": "2"}}
    new = {"metadata": {}, "spec": {"containers": [{"name": "a", "resources": resources}]}}
    limits.complete(new, [limit_range(defaultRequest={"cpu": "1"})])
    assert resources == {"limits": {"cpu": "2"}, "requests": {"cpu": "2"}}
    assert new["metadata"] == {}


@pytest.mark.parametrize(
    ("found", "text"),
    [
        (
            limit_range(min={"cpu": "1"}),
            "minimum cpu usage per Container is 1, but request is 500m",
        ),
        (
            limit_range(min={"memory": "1"}),
            "minimum memory usage per Container is 1.  No request is specified",
        ),
        (limit_range(max={"cpu": "1"}), "maximum cpu usage per Container is 1, but limit is 2"),
        (
            limit_range(max={"memory": "1"}),
            "maximum memory usage per Container is 1.  No limit is specified",
        ),
        (
            limit_range(maxLimitRequestRatio={"cpu": "3"}),
            "cpu max limit to request ratio per Container is 3, but provided ratio is 4.000000",
        ),
        (
            limit_range(maxLimitRequestRatio={"memory": "3"}),
            "memory max limit to request ratio per Container is 3, "
            "but no request is specified or request is 0",
        ),
        (limit_range("Pod", max={"cpu": "3"}), "maximum cpu usage per Pod is 3, but limit is 4"),
    ],
)
def test_pods_outside_the_limit_range_are_rejected(found: dict[str, Any], text: str) -> None:
    new = pod({"cpu": "500m"}, {"cpu": "2"})
    assert limits.problems(PODS, new, [found, found]) == [text]


def test_pvc_storage_request_is_checked_against_the_range() -> None:
    pvc = {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}
    storage_range = limit_range(
        "PersistentVolumeClaim", min={"storage": "1Gi"}, max={"storage": "1Gi"}
    )
    text = "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi"
    assert limits.problems(CLAIMS, pvc, [storage_range]) == [text]
    assert limits.problems(PODS, pod({}, {}), [storage_range]) == []
