"""Simulated nodes: scheduling, metrics, storage and node failures."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.scrapes import Scrape

SETTINGS = """
nodes:
  - name: small
  - {name: gpu, count: 1, capacity: {nvidia.com/gpu: 8}, taints: ["gpu:NoSchedule"]}
pods:
  - {selector: app=web, load: 2, memory: 64Mi}
  - {selector: app=batch, lasts: 1s}
"""
NODES = 20


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("simulated") / "simulated.yaml"
    file.write_text(SETTINGS)
    return file


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters, settings: Path) -> Iterator[Cluster]:
    """A cluster with short waits, so that the pods of a failed node are evicted in seconds."""
    with pyb_factory(
        nodes=0, simulated_nodes=NODES, simulated_config=settings, strict=False
    ) as started:
        yield started


def web(replicas: int) -> Json:
    container = {"name": "web", "image": "any", "resources": {"requests": {"cpu": "100m"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [container]},
            },
        },
    }


@pytest.mark.quick
def test_pods_get_unique_ips_spread_over_nodes_and_are_deleted(pyb: Pyb) -> None:
    pyb.apply(web(3 * NODES))
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 3 * NODES)
    pods = pyb.list(Pod)
    assert len({pod.status.pod_ip for pod in pods}) == 3 * NODES
    assert {pod.spec.node_name for pod in pods} == {f"small-{i + 1}" for i in range(NODES)}
    pyb.delete("deployment", "web")
    pyb.settle()
    assert pyb.list(Pod) == []


def test_pod_that_a_finalizer_keeps_is_deleted_only_once(pyb: Pyb) -> None:
    def deletes() -> float:
        scrape = Scrape(pyb.kubectl("get", "--raw", "/metrics"))
        return scrape.sum("apiserver_request_total", verb="DELETE", resource="pods")

    metadata = {"name": "kept", "finalizers": ["example.com/keep"]}
    spec = {"containers": [{"name": "main", "image": "any"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    pyb.wait(Pod, "kept", lambda found: found.status.phase == "Running")
    pyb.settle()
    before = deletes()
    pyb.kubectl("delete", "pod", "kept", "--wait=false")
    pyb.wait(Pod, "kept", lambda found: found.metadata.deletion_grace_period_seconds == 0)
    pyb.kubectl("label", "pod", "kept", "changed=again")
    pyb.settle()
    assert deletes() - before == 2  # ours, and its node's
    pyb.kubectl("patch", "pod", "kept", "--patch", '{"metadata": {"finalizers": null}}')
    assert pyb.list(Pod) == []


def test_pods_share_the_configured_load_and_the_config_is_reloaded(
    pyb: Pyb, settings: Path
) -> None:
    def cpu_usage() -> list[str]:
        return [pod.containers[0].usage["cpu"] for pod in pyb.list(PodMetrics)]

    for replicas, cpu in ((4, "500m"), (5, "400m")):
        pyb.apply(web(replicas))
        pyb.wait(Deployment, "web", lambda found, n=replicas: found.status.ready_replicas == n)
        assert cpu_usage() == [cpu] * replicas
    updated = SETTINGS.replace("load: 2", "load: 3").replace("count: 1", "count: 2")
    settings.write_text(updated)
    pyb.wait(Node, "gpu-2", "Ready")
    assert cpu_usage() == ["600m"] * 5


def test_pvc_is_bound_and_its_pv_is_deleted_with_it(pyb: Pyb) -> None:
    access = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    spec = {"volumes": volumes, "containers": [{"name": "a", "image": "any"}]}
    pyb.apply(
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": access,
        },
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec},
    )
    pyb.wait(Pod, "a", "Ready")
    assert len(pyb.list("pv")) == 1
    pyb.delete("pod", "a")
    pyb.delete("pvc", "data")
    pyb.settle()
    assert pyb.list("pv") == []


def test_job_completes_after_its_simulated_duration(pyb: Pyb) -> None:
    template = {
        "metadata": {"labels": {"app": "batch"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "work", "image": "any"}]},
    }
    spec = {"completions": 2, "parallelism": 2, "template": template}
    pyb.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"}, "spec": spec})
    assert pyb.wait("job", "a", "Complete")["status"]["succeeded"] == 2


def test_pods_are_rescheduled_when_their_node_fails(pyb: Pyb) -> None:
    pyb.apply(web(2))
    pyb.wait(Deployment, "web", "Available")
    node = pyb.list(Pod)[0].spec.node_name
    pyb.kubectl("annotate", "node", node, "simulated.pybernetes.io/fails=NotReady")
    pyb.wait(Node, node, lambda found: found.spec.taints)
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 1, timeout_s=20)
    pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 2)
    assert node not in {pod.spec.node_name for pod in pyb.list(Pod)}
    pyb.kubectl("annotate", "node", node, "simulated.pybernetes.io/fails-")
    pyb.wait(Node, node, "Ready")


def test_manually_created_simulated_node_runs_pods(pyb: Pyb) -> None:
    labels = {"pybernetes.io/simulated": "mine", "mine": "yes"}
    pyb.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "mine", "labels": labels}})
    spec = {"nodeSelector": {"mine": "yes"}, "containers": [{"name": "a", "image": "any"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
    assert pyb.wait(Pod, "a", "Ready").spec.node_name == "mine"
    assert "is simulated" in pyb.logs("a")
