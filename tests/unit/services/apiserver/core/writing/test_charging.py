"""Quota admission: charging of new usage, and Kubernetes' rejection messages."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.rules.quota import CLAIMS, PODS, SERVICES
from pybernetes.services.apiserver.core.writing import charging

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def limits(name: str = "small", *, scopes: tuple[str, ...] = (), **hard: str) -> dict[str, Any]:
    """Return a quota; `pods="1/2"` means one of two is used, `"2"` that usage is unknown."""
    names = {key: key.replace("_", ".") for key in hard}
    amounts = {names[key]: text.rpartition("/") for key, text in hard.items()}
    status = {
        "hard": {key: most for key, (_, _, most) in amounts.items()},
        "used": {key: used for key, (used, _, _) in amounts.items() if used},
    }
    return {"metadata": {"name": name}, "spec": {"scopes": [*scopes]}, "status": status}


def pod(cpu: str = "", **spec: Any) -> dict[str, Any]:
    resources = {"requests": {"cpu": cpu}} if cpu else {}
    containers = [{"name": "c", "resources": resources}]
    return {"metadata": {"name": "p"}, "spec": {"containers": containers, **spec}, "status": {}}


def used(*charged: dict[str, Any]) -> list[dict[str, str]]:
    return [charged_quota["status"]["used"] for charged_quota in charged]


def test_every_matching_quota_is_charged() -> None:
    quotas = [
        limits(pods="1/2", requests_cpu="500m/1"),
        limits(services="0/1"),
        limits(scopes=("Terminating",), pods="0/1"),
    ]
    charged = charging.charge(quotas, PODS, pod("250m"), None, NOW)
    assert used(*charged) == [{"pods": "2", "requests.cpu": "750m"}]


@pytest.mark.parametrize(
    ("quota", "new", "text"),
    [
        (
            limits(pods="1/1"),
            pod(),
            "exceeded quota: small, requested: pods=1, used: pods=1, limited: pods=1",
        ),
        (
            limits(cpu="1500m/2", pods="1/1", requests_cpu="0/9"),
            pod("1"),
            "exceeded quota: small, requested: cpu=1,pods=1, used: cpu=1500m,pods=1, "
            "limited: cpu=2,pods=1",
        ),
        (
            limits(limits_cpu="0/1", limits_memory="0/1Gi"),
            pod("1"),
            "failed quota: small: must specify limits.cpu for: c; limits.memory for: c",
        ),
        (limits(pods="2"), pod(), "status unknown for quota: small, resources: pods"),
    ],
)
def test_rejection_names_the_quota(quota: dict[str, Any], new: dict[str, Any], text: str) -> None:
    with pytest.raises(charging.RefusedError) as raised:
        charging.charge([quota], PODS, new, None, NOW)
    assert str(raised.value) == text


def test_update_is_charged_only_for_the_usage_increase() -> None:
    def service(type_: str) -> dict[str, Any]:
        return {"metadata": {}, "spec": {"type": type_, "ports": [{"port": 80}]}}

    quotas = [limits(services="1/1", services_nodeports="0/1")]
    node_port = service("NodePort")
    cluster_ip = service("ClusterIP")
    [charged] = charging.charge(quotas, SERVICES, node_port, cluster_ip, NOW)
    assert charged["status"]["used"] == {"services": "1", "services.nodeports": "1"}
    assert charging.charge(quotas, SERVICES, cluster_ip, node_port, NOW) == []


def test_pod_that_enters_a_scope_is_charged_in_full() -> None:
    quotas = [limits(scopes=("Terminating",), pods="0/1"), limits("all", pods="1/1")]
    charged = charging.charge(quotas, PODS, pod(activeDeadlineSeconds=9), pod(), NOW)
    assert used(*charged) == [{"pods": "1"}]


def test_pvc_status_growth_is_charged_even_beyond_the_limit() -> None:
    def claim(allocated: str) -> dict[str, Any]:
        spec = {"resources": {"requests": {"storage": "1Gi"}}}
        status = {"allocatedResources": {"storage": allocated}}
        return {"metadata": {}, "spec": spec, "status": status}

    quotas = [limits(requests_storage="1Gi/1Gi")]
    charged = charging.charge(quotas, CLAIMS, claim("3Gi"), claim("1Gi"), NOW, "status")
    assert used(*charged) == [{"requests.storage": "3Gi"}]


@pytest.mark.parametrize(
    ("verb", "resource", "subresource", "expected"),
    [
        ("create", PODS, "", True),
        ("create", ("", "events"), "", False),
        ("create", PODS, "eviction", False),
        ("update", PODS, "resize", True),
        ("update", PODS, "status", False),
        ("update", SERVICES, "", True),
        ("update", CLAIMS, "status", True),
        ("update", ("", "configmaps"), "", False),
        ("delete", PODS, "", False),
    ],
)
def test_only_writes_that_can_increase_usage_are_checked(
    verb: str, resource: tuple[str, str], subresource: str, expected: bool
) -> None:
    assert charging.affects_quota(verb, resource, subresource) is expected
