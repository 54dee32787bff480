"""Twenty workloads roll out, scale and complete while the controller manager is repeatedly
killed.
"""

import signal
from collections import Counter
from collections.abc import Iterator

import pytest
import yaml

from pybernetes.pytest import Clusters
from tests.support.local_cluster import LocalCluster

PER_KIND = 4
"""The number of workloads of each kind."""
KILLS = 5
REPLICAS = {"Deployment": 2, "StatefulSet": 2, "ReplicationController": 2}
COMPLETIONS = 3
NODES = 2

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(240)]


@pytest.fixture
def cluster(pyb_factory: Clusters, kubectl: None) -> Iterator[LocalCluster]:
    with pyb_factory.in_processes(nodes=0, simulated_nodes=NODES) as started:
        yield LocalCluster.of(started.spec)


def workload(kind: str, number: int, version: int, replicas: int | None = None) -> dict:
    name = f"{kind.lower()}-{number}"
    annotations = {"simulated.pybernetes.io/lasts": "0.1s"} if kind == "Job" else {}
    container = {
        "name": "main",
        "image": "none",
        "env": [{"name": "VERSION", "value": str(version)}],
        "resources": {"requests": {"cpu": "1m", "memory": "1Mi"}},
    }
    spec: dict = {
        "template": {
            "metadata": {"labels": {"app": name}, "annotations": annotations},
            "spec": {"containers": [container], "terminationGracePeriodSeconds": 0},
        }
    }
    match kind:
        case "Job":
            spec["template"]["spec"]["restartPolicy"] = "Never"
            spec |= {"completions": COMPLETIONS, "parallelism": 2}
        case "ReplicationController":
            spec["selector"] = {"app": name}
        case _:
            spec["selector"] = {"matchLabels": {"app": name}}
    if kind in REPLICAS:
        spec["replicas"] = REPLICAS[kind] if replicas is None else replicas
    if kind == "StatefulSet":
        spec |= {
            "serviceName": name,
            "podManagementPolicy": ("OrderedReady", "Parallel")[number % 2],
        }
    group = {"Job": "batch/v1", "ReplicationController": "v1"}.get(kind, "apps/v1")
    return {"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec}


def apply(cluster: LocalCluster, *manifests: dict) -> None:
    # otherwise kubectl spends 50 ms on each object
    fast_flags = ("--validate=false", "--openapi-patch=false")
    cluster.kubectl("apply", *fast_flags, "-f", "-", stdin=yaml.safe_dump_all(manifests))


def test_repeated_controller_kills_neither_lose_nor_duplicate_pods(
    cluster: LocalCluster,
) -> None:
    long_running = [*REPLICAS, "DaemonSet"]
    everything = [workload(kind, n, 0) for n in range(PER_KIND) for kind in (*long_running, "Job")]
    with cluster.watch("get", "pods", "--watch-only", "-o", "name") as started:
        apply(cluster, *everything)
        for number in range(1, KILLS + 1):
            # the controller has begun reconciling the last change
            started.read_until(lambda _: True)
            cluster.kill("controller", signal.SIGKILL)
            # scale every round, and change the template every second round
            size = 1 + number % 3
            version = number // 2
            apply(
                cluster,
                *(
                    workload(kind, n, version, size)
                    for n in range(PER_KIND)
                    for kind in long_running
                ),
            )
    cluster.settle()
    pods = cluster.kubectl_json("get", "pods")["items"]
    counts = Counter(
        (pod["metadata"]["labels"]["app"], pod["spec"]["containers"][0]["env"][0]["value"])
        for pod in pods
        if pod["metadata"]["labels"]["app"].partition("-")[0] != "replicationcontroller"
    )
    expected = {"deployment": size, "statefulset": size, "daemonset": NODES}
    assert counts == {
        **{
            (f"{kind}-{n}", str(version)): count
            for kind, count in expected.items()
            for n in range(PER_KIND)
        },
        **{(f"job-{n}", "0"): COMPLETIONS for n in range(PER_KIND)},
    }
    controlled = Counter(pod["metadata"]["labels"]["app"] for pod in pods)
    assert {controlled[f"replicationcontroller-{n}"] for n in range(PER_KIND)} == {size}
    jobs = cluster.kubectl_json("get", "jobs")["items"]
    assert [job["status"]["succeeded"] for job in jobs] == [COMPLETIONS] * PER_KIND
