"""ResourceQuota usage of objects, and scope matching."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.machinery import quota
from pybernetes.machinery.quota import CLAIMS, PODS, SERVICES

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def container(name: str = "c", **more: Any) -> dict[str, Any]:
    return {"name": name, **more}


def asks(cpu: str, limit: str = "", **more: Any) -> dict[str, Any]:
    resources = {"requests": {"cpu": cpu}, "limits": {"cpu": limit} if limit else {}}
    return container(f"c{cpu}", resources=resources, **more)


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
def test_each_name_is_about_one_resource(name: str, which: quota.GroupResource | None) -> None:
    assert quota.tracked_by(name) == which


def test_a_pod_takes_the_most_that_runs_at_one_time() -> None:
    found = pod(
        asks("100m", "1"),
        asks("200m"),
        initContainers=[asks("50m", restartPolicy="Always"), asks("600m")],
        overhead={"cpu": "10m"},
    )
    assert quota.usage(PODS, found, NOW) == {
        "count/pods": "1",
        "pods": "1",
        "cpu": "660m",
        "requests.cpu": "660m",
        "limits.cpu": "1010m",
    }


def test_amounts_keep_their_spelling() -> None:
    memory = {"memory": "128Mi", "example.com/gpu": "1"}
    one = container(resources={"requests": memory})
    taken = quota.usage(PODS, pod(one, {**one, "name": "d"}), NOW)
    assert taken["requests.memory"] == "256Mi"
    assert taken["requests.example.com/gpu"] == "2"


def test_the_larger_size_counts_while_a_container_is_resized() -> None:
    running = {"name": "c1", "resources": {"requests": {"cpu": "3"}}, "allocatedResources": {}}
    status: dict[str, Any] = {"containerStatuses": [running]}
    assert quota.usage(PODS, pod(asks("1"), status=status), NOW)["cpu"] == "3"
    refused = {"type": "PodResizePending", "status": "True", "reason": "Infeasible"}
    status["conditions"] = [refused]
    running["resources"] = {"requests": {"cpu": "500m"}}
    assert quota.usage(PODS, pod(asks("1"), status=status), NOW)["cpu"] == "500m"


def test_a_pod_that_has_ended_or_should_have_is_only_an_object() -> None:
    only = {"count/pods": "1"}
    assert quota.usage(PODS, pod(status={"phase": "Failed"}), NOW) == only
    going = pod()
    going["metadata"] = {
        "deletionTimestamp": "2026-01-01T11:59:50Z",
        "deletionGracePeriodSeconds": 20,
    }
    assert "pods" in quota.usage(PODS, going, NOW)
    going["metadata"]["deletionGracePeriodSeconds"] = 5
    assert quota.usage(PODS, going, NOW) == only


@pytest.mark.parametrize(
    ("spec", "on_nodes", "balancers"),
    [
        ({"type": "ClusterIP"}, "0", "0"),
        ({"type": "NodePort"}, "2", "0"),
        ({"type": "LoadBalancer"}, "2", "1"),
        ({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}, "1", "1"),
    ],
)
def test_services_take_ports_of_nodes(spec: dict[str, Any], on_nodes: str, balancers: str) -> None:
    ports = [{"port": 80, "nodePort": 30080}, {"port": 81}]
    taken = quota.usage(SERVICES, {"metadata": {}, "spec": {**spec, "ports": ports}}, NOW)
    assert (taken["services.nodeports"], taken["services.loadbalancers"]) == (on_nodes, balancers)
    assert taken["services"] == taken["count/services"] == "1"


def test_claims_take_storage_of_their_class() -> None:
    spec = {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {}, "spec": spec, "status": {"allocatedResources": {"storage": "2Gi"}}}
    assert quota.usage(CLAIMS, claim, NOW) == {
        "count/persistentvolumeclaims": "1",
        "persistentvolumeclaims": "1",
        "requests.storage": "2Gi",
        "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "1",
        "gold.storageclass.storage.k8s.io/requests.storage": "2Gi",
    }


def test_device_claims_take_the_most_that_they_may_get() -> None:
    exactly = {"deviceClassName": "gold", "allocationMode": "ExactCount", "count": 2}
    ways = [{**exactly, "count": 3}, {"deviceClassName": "tin", "allocationMode": "All"}]
    requests = [{"exactly": exactly}, {"firstAvailable": [*ways, exactly]}]
    claim = {"metadata": {}, "spec": {"devices": {"requests": requests}}}
    assert quota.usage(quota.DEVICE_CLAIMS, claim, NOW) == {
        "count/resourceclaims.resource.k8s.io": "1",
        "gold.deviceclass.resource.k8s.io/devices": "5",
        "tin.deviceclass.resource.k8s.io/devices": "32",
    }


BEST_EFFORT = pod(status={"qosClass": "BestEffort"})
BURSTABLE = pod(status={"qosClass": "Burstable"})
SHORT = pod(activeDeadlineSeconds=5)
URGENT = pod(priorityClassName="high")
CURIOUS = pod(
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
        ("Terminating", SHORT, URGENT),
        ("NotTerminating", URGENT, SHORT),
        ("PriorityClass", URGENT, SHORT),
        ("CrossNamespacePodAffinity", CURIOUS, URGENT),
    ],
)
def test_scopes_choose_pods(scope: str, inside: Any, outside: Any) -> None:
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
def test_priority_classes_are_chosen_by_name(
    operator: str, values: list[str], classes: list[str]
) -> None:
    term = {"scopeName": "PriorityClass", "operator": operator, "values": values}
    spec = {"scopeSelector": {"matchExpressions": [term]}}
    pods = {name: pod(priorityClassName=name) for name in ("high", "mid", "")}
    assert [name for name in pods if quota.is_in_scope(spec, PODS, pods[name])] == classes


def test_claims_are_chosen_by_the_attributes_that_they_have_or_get() -> None:
    term = {"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["fast"]}
    spec = {"scopeSelector": {"matchExpressions": [term]}}
    moving = {"modifyVolumeStatus": {"targetVolumeAttributesClassName": "fast"}}
    assert quota.is_in_scope(spec, CLAIMS, {"spec": {}, "status": moving})
    assert not quota.is_in_scope(spec, CLAIMS, {"spec": {"volumeAttributesClassName": "slow"}})
