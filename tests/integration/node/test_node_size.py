"""Nodes with a size: capacity, usage, enforcement by cgroups, and resizing."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.contracts.node_agents import SIZE_NOT_ENFORCED
from pybernetes.linux import mounting
from pybernetes.machinery import quantity
from pybernetes.operations import activity
from pybernetes.pytest import Clusters, Pyb
from pybernetes.services.nodeagent.cgroups.hierarchy import V1, find
from tests.support import shell_image
from tests.support.document_steps import steps
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.paths import ROOT
from tests.support.python_image import IMAGE, provide_python_image
from tests.support.requirements import require
from tests.support.waiting import until

MIB = 1 << 20
HOLD = "import sys, time; held = b'x' * (int(sys.argv[1]) << 20); time.sleep(1000)"
SUMMARY = "/api/v1/nodes/node-1/proxy/stats/summary"


def pod(name: str, *command: str, **resources: Any) -> dict[str, Any]:
    """Return a pod with its default memory limit in /info/memory."""
    ref = {"containerName": "main", "resource": "limits.memory", "divisor": "1Mi"}
    info = {"items": [{"path": "memory", "resourceFieldRef": ref}]}
    container = {
        "name": "main",
        "image": IMAGE,
        "command": command,
        "resources": resources,
    }
    spec = {
        "containers": [{**container, "volumeMounts": [{"name": "info", "mountPath": "/info"}]}],
        "volumes": [{"name": "info", "downwardAPI": info}],
        "terminationGracePeriodSeconds": 0,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


@pytest.fixture(scope="module")
def sized(pyb_factory: Clusters, kubectl: None) -> Iterator[LocalCluster]:
    require("root")
    with pyb_factory.in_processes(node_cpu=1, node_memory="1Gi") as cluster:
        local = LocalCluster.of(cluster.spec)
        if reason := node(local)["metadata"]["annotations"].get(SIZE_NOT_ENFORCED):
            pytest.skip(reason)
        provide_python_image(local)
        yield local


@pytest.fixture
def cluster(sized: LocalCluster) -> Iterator[LocalCluster]:
    up(sized, "--node-cpu=1", "--node-memory=1Gi")
    yield sized
    sized.kubectl("delete", "pods", "--all")


def up(cluster: LocalCluster, *flags: str) -> None:
    run(PYBERNETES, "up", f"--data-dir={cluster.data_dir}", *flags)


def node(cluster: LocalCluster) -> Any:
    return cluster.kubectl_json("get", "node", "node-1")


def size(cluster: LocalCluster) -> tuple[str, str]:
    capacity = node(cluster)["status"]["capacity"]
    return capacity["cpu"], capacity["memory"]


def status(cluster: LocalCluster, name: str) -> Any:
    return cluster.kubectl_json("get", "pod", name)["status"]


def start(cluster: LocalCluster, manifest: dict[str, Any]) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    until(lambda: status(cluster, manifest["metadata"]["name"])["phase"], "Running")


def limits_of(cluster: LocalCluster, name: str) -> tuple[int, int]:
    """Return the lowest CPU quota (in millicores) and memory limit (in MiB) over a container."""
    hierarchy = find(mounting.below("/"))
    uid = cluster.kubectl_json("get", "pod", name)["metadata"]["uid"]
    is_v1 = isinstance(hierarchy, V1)

    def lowest(mount: str, file: str) -> int:
        (group,) = Path("/sys/fs/cgroup", mount).glob(f"pybernetes-*/kubepods/*/pod{uid}/main")
        texts = [(each / file).read_text().split()[0] for each in (group, *group.parents[:3])]
        return min(int(each) if each.isdigit() else 1 << 62 for each in texts)

    quota_us = lowest("cpu", "cpu.cfs_quota_us") if is_v1 else lowest("", "cpu.max")
    memory = lowest("memory", "memory.limit_in_bytes") if is_v1 else lowest("", "memory.max")
    return quota_us // 100, memory // MIB


def test_resizing_changes_capacity_limits_and_defaults_under_a_running_pod(cluster):
    start(cluster, pod("big", "sleep", "1000", requests={"cpu": "100m"}, limits={"cpu": "2"}))
    first = status(cluster, "big")["containerStatuses"][0]["containerID"]
    for cpu, mib, milli in (("1", 1024, 1000), ("3", 2048, 2000), ("500m", 512, 500)):
        up(cluster, f"--node-cpu={cpu}", f"--node-memory={mib}Mi")
        assert size(cluster) == (cpu, quantity.canonical(f"{mib}Mi"))
        until(lambda: limits_of(cluster, "big"), (milli, mib))
        until(lambda: cluster.kubectl("exec", "big", "--", "cat", "/info/memory"), str(mib - 100))
    up(cluster, "--node-cpu=", "--node-memory=")
    until(lambda: limits_of(cluster, "big")[0], 2000)
    assert limits_of(cluster, "big")[1] * MIB > quantity.value(size(cluster)[1]) > 512 * MIB
    (container,) = status(cluster, "big")["containerStatuses"]
    assert (container["containerID"], container["restartCount"]) == (first, 0)


def test_documented_example_refuses_to_shrink_unless_forced(cluster, tmp_path):
    cluster.load(shell_image.archive(shell_image.BUSYBOX))
    text = (ROOT / "docs/nodes.md").read_text()
    (tmp_path / "web.yaml").write_text(text.partition("# web.yaml\n")[2].partition("```")[0])
    environment = cluster.environment | {
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        "PYBERNETES_DATA_DIR": str(cluster.data_dir),
    }
    for step in steps(text, "size"):
        command = ["bash", "-c", f"exec 2>&1; {step.command}"]
        result = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        if step.wanted:
            step.check(activity.REPORT.sub("", result.stdout).splitlines())
        else:
            assert result.returncode == 0, result.stdout


def test_size_survives_down_and_shrinking_a_stopped_cluster_is_checked_too(cluster):
    start(cluster, pod("web", "sleep", "1000", requests={"memory": "500Mi"}))
    cluster.down()
    with pytest.raises(AssertionError, match="would have 412Mi allocatable memory"):
        up(cluster, "--node-memory=512Mi")
    assert size(cluster) == (cluster.spec.node_cpu, cluster.spec.node_memory) == ("1", "1Gi")


def test_usage_is_that_of_the_pods_and_shrinking_below_it_evicts_the_largest(cluster):
    start(cluster, pod("small", "sleep", "1000"))
    start(cluster, pod("large", "python3", "-c", HOLD, "200"))

    def used_mib() -> int:
        memory = json.loads(cluster.kubectl("get", "--raw", SUMMARY))["node"]["memory"]
        assert memory["availableBytes"] + memory["workingSetBytes"] <= 1024 * MIB
        return int(memory["workingSetBytes"] // MIB)

    until(lambda: 200 <= used_mib() < 400)
    up(cluster, "--node-memory=192Mi")
    until(lambda: status(cluster, "large").get("reason"), "Evicted")
    until(lambda: limits_of(cluster, "small"), (1000, 192))


@pytest.mark.pybernetes(runtime="fake", node_cpu=0.5, node_memory="1Gi")
def test_marker_sets_the_capacity(pyb: Pyb) -> None:
    (fake,) = pyb.list("nodes")
    capacity = fake["status"]["capacity"]
    assert (capacity["cpu"], capacity["memory"]) == ("500m", "1Gi")


@pytest.mark.pybernetes(node_memory="192Mi", images="never")
def test_node_without_cgroups_evicts_a_pod_that_exceeds_its_memory(pyb: Pyb) -> None:
    manifest = pod("large", "python3", "-c", HOLD, "120")
    del manifest["spec"]["containers"][0]["volumeMounts"]
    pyb.apply(manifest)
    until(lambda: pyb.get("pod", "large")["status"].get("reason"), "Evicted")
