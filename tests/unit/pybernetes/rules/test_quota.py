"""ResourceQuota usage of objects, and scope matching."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.rules import quota
from pybernetes.rules.quota import CLAIMS, PODS, SERVICES

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def container(name: str = "c", **extra: Any) -> dict[str, Any]:
    return {"name": name, **extra}


def cpu_container(cpu: str, limit: str = "", **extra: Any) -> dict[str, Any]:
    resources = {"requests": {"cpu": cpu}, "limits": {"cpu": limit} if limit else {}}
    return container(f"c{cpu}", resources=resources, **extra)


def pod(*containers: dict[str, Any], status: dict[str, Any] | None = None, **spec: Any) -> Any:
    return {"metadata": {}, "spec": {"containers": [*containers], **spec}, "status": status or {}}


@pytest.mark.parametrize(
    ("name", "which"),
    [
        ("pods", PODS),
        ("requests.cpu", PODS),
        ("hugepages-2Mi", PODS),
        ("requests.example.com/gpu", PODS),
        ("count/pods", PODS),
        ("count/deployments.apps", ("apps", "deployments")),
        ("secrets", ("", "secrets")),
        ("services.nodeports", SERVICES),
        ("requests.storage", CLAIMS),
        ("gold.storageclass.storage.k8s.io/requests.storage", CLAIMS),
        ("gold.deviceclass.resource.k8s.io/devices", quota.DEVICE_CLAIMS),
        ("example.com/gpu", None),
        ("nonsense", None),
    ],
)
def test_quota_key_maps_to_its_resource(name: str, which: quota.GroupResource | None) -> None:
    assert quota.tracked_by(name) == which


def test_pod_usage_is_the_peak_of_its_containers_plus_overhead() -> None:
    subject = pod(
        cpu_container("100m", "1"),
        cpu_container("200m"),
        initContainers=[cpu_container("50m", restartPolicy="Always"), cpu_container("600m")],
        overhead={"cpu": "10m"},
    )
    assert quota.usage(PODS, subject, NOW) == {
        "count/pods": "1",
        "pods": "1",
        "cpu": "660m",
        "requests.cpu": "660m",
        "limits.cpu": "1010m",
    }


def test_sums_keep_the_quantity_suffix() -> None:
    memory = {"memory": "128Mi", "example.com/gpu": "1"}
    one = container(resources={"requests": memory})
    used = quota.usage(PODS, pod(one, {**one, "name": "d"}), NOW)
    assert used["requests.memory"] == "256Mi"
    assert used["requests.example.com/gpu"] == "2"


def test_the_larger_size_counts_while_a_container_is_resized() -> None:
    running = {"name": "c1", "resources": {"requests": {"cpu": "3"}}, "allocatedResources": {}}
    status: dict[str, Any] = {"containerStatuses": [running]}
    assert quota.usage(PODS, pod(cpu_container("1"), status=status), NOW)["cpu"] == "3"
    infeasible = {"type": "PodResizePending", "status": "True", "reason": "Infeasible"}
    status["conditions"] = [infeasible]
    running["resources"] = {"requests": {"cpu": "500m"}}
    assert quota.usage(PODS, pod(cpu_container("1"), status=status), NOW)["cpu"] == "500m"


def test_terminal_or_overdue_pod_counts_only_as_an_object() -> None:
    only = {"count/pods": "1"}
    assert quota.usage(PODS, pod(status={"phase": "Failed"}), NOW) == only
    terminating = pod()
    terminating["metadata"] = {
        "deletionTimestamp": "2026-01-01T11:59:50Z",
        "deletionGracePeriodSeconds": 20,
    }
    assert "pods" in quota.usage(PODS, terminating, NOW)
    terminating["metadata"]["deletionGracePeriodSeconds"] = 5
    assert quota.usage(PODS, terminating, NOW) == only


@pytest.mark.parametrize(
    ("spec", "on_nodes", "balancers"),
    [
        ({"type": "ClusterIP"}, "0", "0"),
        ({"type": "NodePort"}, "2", "0"),
        ({"type": "LoadBalancer"}, "2", "1"),
        ({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}, "1", "1"),
    ],
)
def test_service_usage_counts_node_ports_and_load_balancers(
    spec: dict[str, Any], on_nodes: str, balancers: str
) -> None:
    ports = [{"port": 80, "nodePort": 30080}, {"port": 81}]
    used = quota.usage(SERVICES, {"metadata": {}, "spec": {**spec, "ports": ports}}, NOW)
    assert (used["services.nodeports"], used["services.loadbalancers"]) == (on_nodes, balancers)
    assert used["services"] == used["count/services"] == "1"


def test_pvc_usage_is_charged_to_its_storage_class() -> None:
    spec = {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}
    pvc = {"metadata": {}, "spec": spec, "status": {"allocatedResources": {"storage": "2Gi"}}}
    assert quota.usage(CLAIMS, pvc, NOW) == {
        "count/persistentvolumeclaims": "1",
        "persistentvolumeclaims": "1",
        "requests.storage": "2Gi",
        "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "1",
        "gold.storageclass.storage.k8s.io/requests.storage": "2Gi",
    }


def test_resource_claim_usage_counts_the_largest_alternative() -> None:
    exactly = {"deviceClassName": "gold", "allocationMode": "ExactCount", "count": 2}
    alternatives = [{**exactly, "count": 3}, {"deviceClassName": "tin", "allocationMode": "All"}]
    requests = [{"exactly": exactly}, {"firstAvailable": [*alternatives, exactly]}]
    claim = {"metadata": {}, "spec": {"devices": {"requests": requests}}}
    assert quota.usage(quota.DEVICE_CLAIMS, claim, NOW) == {
        "count/resourceclaims.resource.k8s.io": "1",
        "gold.deviceclass.resource.k8s.io/devices": "5",
        "tin.deviceclass.resource.k8s.io/devices": "32",
    }


BEST_EFFORT = pod(status={"qosClass": "BestEffort"})
BURSTABLE = pod(status={"qosClass": "Burstable"})
WITH_DEADLINE = pod(activeDeadlineSeconds=5)
HIGH_PRIORITY = pod(priorityClassName="high")
CROSS_NAMESPACE = pod(
    affinity={
        "podAntiAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [
                {"weight": 1, "podAffinityTerm": {"namespaces": ["other"]}}
            ]
        }
    }
)


@pytest.mark.parametrize(
    ("scope", "inside", "outside"),
    [
        ("BestEffort", BEST_EFFORT, BURSTABLE),
        ("NotBestEffort", BURSTABLE, BEST_EFFORT),
        ("Terminating", WITH_DEADLINE, HIGH_PRIORITY),
        ("NotTerminating", HIGH_PRIORITY, WITH_DEADLINE),
        ("PriorityClass", HIGH_PRIORITY, WITH_DEADLINE),
        ("CrossNamespacePodAffinity", CROSS_NAMESPACE, HIGH_PRIORITY),
    ],
)
def test_scopes_select_pods(scope: str, inside: Any, outside: Any) -> None:
    spec = {"scopes": [scope]}
    assert quota.is_in_scope(spec, PODS, inside)
    assert quota.is_in_scope(spec, PODS, quota.scope_part(inside))
    assert not quota.is_in_scope(spec, PODS, outside)
    assert not quota.is_in_scope(spec, SERVICES, {})


@pytest.mark.parametrize(
    ("operator", "values", "classes"),
    [
        ("In", ["high", "low"], ["high"]),
        ("NotIn", ["high"], ["mid", ""]),
        ("Exists", [], ["high", "mid"]),
        ("DoesNotExist", [], [""]),
    ],
)
def test_priority_class_scope_selects_by_name(
    operator: str, values: list[str], classes: list[str]
) -> None:
    term = {"scopeName": "PriorityClass", "operator": operator, "values": values}
    spec = {"scopeSelector": {"matchExpressions": [term]}}
    pods = {name: pod(priorityClassName=name) for name in ("high", "mid", "")}
    assert [name for name in pods if quota.is_in_scope(spec, PODS, pods[name])] == classes


def test_volume_attributes_class_scope_matches_current_or_target() -> None:
    term = {"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["fast"]}
    spec = {"scopeSelector": {"matchExpressions": [term]}}
    modifying = {"modifyVolumeStatus": {"targetVolumeAttributesClassName": "fast"}}
    assert quota.is_in_scope(spec, CLAIMS, {"spec": {}, "status": modifying})
    assert not quota.is_in_scope(spec, CLAIMS, {"spec": {"volumeAttributesClassName": "slow"}})
