"""`kubectl top` on both runtimes: a busy pod uses CPU, and an idle pod does not."""

import pytest

from pybernetes.machinery import quantity
from tests.support.local_cluster import LocalCluster

IMAGE = "python:3.14-slim"
PROGRAMS = {"worker": "while :; do :; done", "sleeper": "sleep 900"}


def test_busy_pod_uses_more_cpu_than_idle_pod(cluster: LocalCluster) -> None:
    for name, program in PROGRAMS.items():
        flags = (f"--image={IMAGE}", "--labels=app=topped", "--command", "--", "sh", "-c", program)
        cluster.kubectl("run", name, *flags)
    cluster.kubectl("wait", "pod", "-l", "app=topped", "--for=condition=Ready", "--timeout=60s")
    lines = cluster.kubectl("top", "pod", "-l", "app=topped", "--no-headers").splitlines()
    cores = {name: quantity.parse(cpu) for name, cpu, _ in map(str.split, lines)}
    # a small margin, for loaded machines
    assert cores["worker"] > cores["sleeper"] + quantity.parse("10m")
    assert cores["sleeper"] < 0.05
    nodes = cluster.kubectl("top", "node", "--no-headers").splitlines()
    assert [line.split()[0] for line in nodes] == ["node-1", "node-2"]
    assert all(quantity.parse(line.split()[3].removesuffix("i") + "i") > 0 for line in nodes)
    worker = cluster.kubectl_json("get", "pods.metrics.k8s.io", "worker")
    assert worker["metadata"]["labels"] == {"app": "topped"}
    assert quantity.parse(worker["containers"][0]["usage"]["memory"]) > 0
    cluster.kubectl("delete", "pod", "-l", "app=topped", "--now")


def test_missing_pod_has_no_metrics(cluster: LocalCluster) -> None:
    with pytest.raises(AssertionError, match=r'pods.metrics.k8s.io "nobody" not found'):
        cluster.kubectl("top", "pod", "nobody")
