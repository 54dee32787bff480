"""A node with few resources: eviction, admission, deferred resizes and their events."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.linux.machine import meminfo
from pybernetes.pytest import Clusters
from pybernetes.services.nodeagent.core.node.report import memory_of
from tests.support.local_cluster import LocalCluster
from tests.support.python_image import IMAGE, provide_python_image
from tests.support.requirements import require

MIB = 1 << 20
FOR_PODS_MIB = 400
"""Memory available to all pods together. Eviction starts when less than a quarter is free."""
HOLD = "import sys, time; held = b'x' * (int(sys.argv[1]) << 20); time.sleep(1000)"
FILL = "dd if=/dev/zero of=/files/large bs=1M count=8 2>/dev/null; sleep 1000"


@pytest.fixture(scope="module")
def small_node(
    pyb_factory: Clusters, tmp_path_factory: pytest.TempPathFactory, kubectl: None
) -> Iterator[LocalCluster]:
    """A single-node cluster that reserves nearly all memory for the system."""
    require("root")
    total_kib = memory_of(meminfo()).total_kib
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "systemReserved": {"memory": f"{total_kib - FOR_PODS_MIB * 1024}Ki"},
        "evictionHard": {"memory.available": f"{FOR_PODS_MIB // 4}Mi"},
        "evictionPressureTransitionPeriod": "1s",
    }
    file = tmp_path_factory.mktemp("node") / "kubelet.yaml"
    file.write_text(json.dumps(settings))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYBERNETES_NODEAGENT_CONFIG", str(file))
        with pyb_factory.in_processes() as cluster:
            local = LocalCluster.of(cluster.spec)
            provide_python_image(local)
            yield local


def run(cluster: LocalCluster, name: str, *command: str, **spec: Any) -> None:
    resources = spec.pop("resources", {})
    container = {
        "name": "main",
        "image": IMAGE,
        "command": command,
        "resources": resources,
    }
    container["volumeMounts"] = spec.pop("mounts", [])
    manifest = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"containers": [container], "terminationGracePeriodSeconds": 0, **spec},
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))


@pytest.fixture(autouse=True)
def delete_pods(small_node: LocalCluster) -> Iterator[None]:
    """Delete all pods after each test."""
    yield
    small_node.kubectl("delete", "pods", "--all", "--now")


def test_pod_above_its_request_is_evicted_under_memory_pressure(small_node: LocalCluster) -> None:
    kubectl = small_node.kubectl
    [node] = small_node.kubectl_json("get", "nodes")["items"]
    assert node["status"]["allocatable"]["memory"] == f"{FOR_PODS_MIB * 3 // 4}Mi"
    resources = {"requests": {"memory": "150Mi"}}
    run(small_node, "modest", "python3", "-c", HOLD, "120", resources=resources)
    kubectl("wait", "pod/modest", "--for=condition=Ready", "--timeout=60s")
    run(small_node, "greedy", "python3", "-c", HOLD, "200")
    kubectl("wait", "pod/greedy", "--for=jsonpath={.status.phase}=Failed", "--timeout=60s")
    status = small_node.kubectl_json("get", "pod", "greedy")["status"]
    assert status["reason"] == "Evicted"
    assert status["message"].startswith("The node was low on resource: memory. Threshold quantity:")
    assert "Container main was using" in status["message"]
    [disruption] = [each for each in status["conditions"] if each["type"] == "DisruptionTarget"]
    assert disruption["reason"] == "TerminationByKubelet"
    assert small_node.kubectl_json("get", "pod", "modest")["status"]["phase"] == "Running"
    reasons = kubectl("get", "events", "-o", "jsonpath={.items[*].reason}").split()
    assert {"Evicted", "EvictionThresholdMet", "NodeHasInsufficientMemory"} <= set(reasons)
    [event] = small_node.kubectl_json("get", "events", "--field-selector=reason=Evicted")["items"]
    assert event["metadata"]["annotations"]["offending_containers"] == "main"
    kubectl("wait", "node/node-1", "--for=condition=MemoryPressure=false", "--timeout=60s")


def test_pod_over_its_emptydir_size_limit_is_evicted(small_node: LocalCluster) -> None:
    volumes = [{"name": "files", "emptyDir": {"sizeLimit": "4Mi"}}]
    mounts = [{"name": "files", "mountPath": "/files"}]
    run(small_node, "filling", "sh", "-c", FILL, volumes=volumes, mounts=mounts)
    wait = ("wait", "pod/filling", "--for=jsonpath={.status.phase}=Failed", "--timeout=60s")
    small_node.kubectl(*wait)
    status = small_node.kubectl_json("get", "pod", "filling")["status"]
    assert status["message"] == 'Usage of EmptyDir volume "files" exceeds the limit "4Mi". '
    assert status["reason"] == "Evicted"
    metrics = small_node.kubectl("get", "--raw", "/api/v1/nodes/node-1/proxy/metrics")
    assert '\nkubelet_evictions{eviction_signal="emptydirfs.limit"} 1.0\n' in metrics


def test_pod_bound_by_node_name_is_rejected_if_it_does_not_fit(small_node: LocalCluster) -> None:
    resources = {"requests": {"memory": "1Gi"}}
    run(small_node, "huge", "sleep", "1000", resources=resources, nodeName="node-1")
    small_node.kubectl("wait", "pod/huge", "--for=jsonpath={.status.phase}=Failed")
    status = small_node.kubectl_json("get", "pod", "huge")["status"]
    usage = f"used: 0, capacity: {FOR_PODS_MIB * 3 // 4 * MIB}"
    assert status["reason"] == "OutOfmemory"
    assert status["message"] == (
        f"Pod was rejected: Node didn't have enough resource: memory, requested: {1 << 30}, {usage}"
    )


def test_resize_is_deferred_until_the_node_has_capacity(small_node: LocalCluster) -> None:
    kubectl = small_node.kubectl
    wait = ("wait", "pod/grows", "--timeout=90s")
    sizes = ({"memory": "100Mi"}, {"memory": "200Mi"}, {"memory": "16Mi"})
    first, second, third = ({"requests": each, "limits": each} for each in sizes)
    run(small_node, "grows", "python3", "-c", HOLD, "50", resources=first)
    run(small_node, "other", "sleep", "1000", resources={"requests": {"memory": "150Mi"}})
    kubectl("wait", "pod/grows", "pod/other", "--for=condition=Ready", "--timeout=60s")

    def resize(resources: dict[str, dict[str, str]]) -> None:
        patch = {"spec": {"containers": [{"name": "main", "resources": resources}]}}
        kubectl("patch", "pod", "grows", "--subresource=resize", "-p", json.dumps(patch))

    def status() -> Any:
        return small_node.kubectl_json("get", "pod", "grows")["status"]

    resize(second)
    kubectl(*wait, "--for=condition=PodResizePending")
    [condition] = [each for each in status()["conditions"] if each["type"] == "PodResizePending"]
    assert condition["reason"] == "Deferred"
    assert condition["message"].startswith("Node didn't have enough resource: memory, requested: ")
    assert status()["containerStatuses"][0]["allocatedResources"] == sizes[0]
    kubectl("delete", "pod", "other", "--now")
    limit_path = "{.status.containerStatuses[0].resources.limits.memory}"
    kubectl(*wait, f"--for=jsonpath={limit_path}=200Mi")
    assert "PodResizePending" not in {each["type"] for each in status()["conditions"]}
    resize(third)
    kubectl(*wait, "--for=condition=PodResizeInProgress")
    [condition] = [each for each in status()["conditions"] if each["type"] == "PodResizeInProgress"]
    assert condition["reason"] == "Error"
    assert condition["message"].startswith("cannot decrease memory limits: attempting to set")
    assert status()["containerStatuses"][0]["resources"] == second
    events = kubectl("get", "events", "-o", "jsonpath={.items[*].reason}").split()
    assert {"ResizeDeferred", "ResizeStarted", "ResizeCompleted", "ResizeError"} <= set(events)
