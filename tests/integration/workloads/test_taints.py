"""Pods on tainted nodes, as exercised by the conformance suite and kubectl."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake", nodes=2) as started:
        yield started


@pytest.fixture
def pyb(cluster: Cluster, kubectl: None) -> Iterator[Pyb]:
    with cluster.namespace() as namespaced:
        yield namespaced
        namespaced.kubectl(
            "patch", "node", "node-1", "--type=merge", '-p={"spec": {"taints": null}}'
        )


def pod(name: str, *tolerations: Json, **metadata: Any) -> Json:
    containers = [{"name": "main", "image": "any"}]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, **metadata},
        "spec": {"nodeName": "node-1", "containers": containers, "tolerations": tolerations},
    }


def toleration(seconds: int | None = None) -> Json:
    result: Json = {"key": "ill", "operator": "Exists", "effect": "NoExecute"}
    return result if seconds is None else {**result, "tolerationSeconds": seconds}


def taint(pyb: Pyb, change: str) -> None:
    pyb.kubectl("taint", "node", "node-1", change)


def test_no_execute_taint_evicts_pods_without_a_toleration(pyb: Pyb) -> None:
    pyb.apply(pod("stays", toleration()), pod("goes"), pod("lingers", toleration(1)))
    pyb.settle()
    taint(pyb, "ill=yes:NoExecute")
    pyb.kubectl("wait", "--for=delete", "pod/goes", "pod/lingers", "--timeout=90s")
    pyb.settle()
    assert [each.metadata.name for each in pyb.list(Pod)] == ["stays"]


def test_taint_eviction_sets_the_disruption_target_condition(pyb: Pyb) -> None:
    pyb.apply(pod("held", finalizers=["example.com/hold"]))
    pyb.wait(Pod, "held", "Ready")
    taint(pyb, "ill=yes:NoExecute")
    terminating = pyb.wait(Pod, "held", lambda found: found.metadata.deletion_timestamp)
    reasons = {each.type: each.reason for each in terminating.status.conditions}
    assert reasons["DisruptionTarget"] == "DeletionByTaintManager"
    pyb.kubectl("patch", "pod", "held", "--type=merge", '-p={"metadata": {"finalizers": null}}')


def test_removing_a_taint_in_time_cancels_the_eviction(pyb: Pyb) -> None:
    pyb.apply(pod("patient", toleration(600)))
    pyb.wait(Pod, "patient", "Ready")
    taint(pyb, "ill=yes:NoExecute")
    pyb.settle()
    taint(pyb, "ill-")
    pyb.settle()
    events = [each.message for each in pyb.list(Event) if each.reason == "TaintManagerEviction"]
    assert events == [f"Cancelling deletion of Pod {pyb.namespace}/patient"]
    assert pyb.get(Pod, "patient").metadata.deletion_timestamp is None


def test_nodes_get_the_cache_ttl_annotation(pyb: Pyb) -> None:
    pyb.settle()
    annotations = [node.metadata.annotations for node in pyb.list(Node)]
    assert [each["node.alpha.kubernetes.io/ttl"] for each in annotations] == ["0", "0"]
