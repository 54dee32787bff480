"""Scheduling in a full cluster: affinity, anti-affinity, topology spread and preemption."""

import asyncio
from collections.abc import Iterator
from typing import Any

import grpc
import pytest

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.cli.why.scheduling import explain
from pybernetes.cluster.spec import ClusterError
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.rpc.scheduling.v1_pb2 import ExplainRequest
from pybernetes.rpc.scheduling.v1_pb2_grpc import SchedulingStub

HOST = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake", nodes=3) as started:
        yield started


def pod(name: str, app: str, requests: Json | None = None, **spec: Any) -> Json:
    container = {"name": "main", "image": "any", "resources": {"requests": requests or {}}}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0, **spec}
    metadata = {"name": name, "labels": {"app": app}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def priority(name: str, value: int) -> Json:
    kind = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"}
    return {**kind, "metadata": {"name": name}, "value": value}


def affinity_to(app: str, kind: str) -> Json:
    term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": HOST}
    return {kind: {REQUIRED: [term]}}


def node_names(pyb: Pyb, app: str) -> list[str]:
    pyb.settle()
    return sorted(each.spec.node_name for each in pyb.list(Pod, f"app={app}"))


@pytest.mark.core
def test_pod_affinity_and_anti_affinity_are_honored(pyb: Pyb) -> None:
    anti_affinity = affinity_to("db", "podAntiAffinity")
    pyb.apply(*(pod(f"db-{number}", "db", affinity=anti_affinity) for number in range(4)))
    assert node_names(pyb, "db") == ["", "node-1", "node-2", "node-3"]
    colocated = affinity_to("db", "podAffinity") | affinity_to("cache", "podAntiAffinity")
    pyb.apply(*(pod(f"cache-{number}", "cache", affinity=colocated) for number in range(3)))
    assert node_names(pyb, "cache") == ["node-1", "node-2", "node-3"]


def test_topology_spread_constraint_spreads_pods_evenly(pyb: Pyb) -> None:
    spread = {
        "maxSkew": 1,
        "topologyKey": HOST,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
        "matchLabelKeys": ["version"],
    }
    pods = [pod(f"web-{number}", "web", topologySpreadConstraints=[spread]) for number in range(6)]
    pyb.apply(*pods)
    assert node_names(pyb, "web") == [f"node-{number}" for number in (1, 1, 2, 2, 3, 3)]


@pytest.mark.core
def test_higher_priority_pod_preempts_a_lower_priority_pod(pyb: Pyb) -> None:
    allocatable_cpu = {
        node.metadata.name: node.status.allocatable["cpu"] for node in pyb.list(Node)
    }
    full = {"cpu": allocatable_cpu["node-1"]}
    on_node = {"nodeSelector": {HOST: "node-1"}}
    pyb.apply(priority(pyb.namespace, 1000), pod("old", "old", full, **on_node))
    pyb.wait(Pod, "old", "Ready")
    pyb.apply(pod("new", "new", full, priorityClassName=pyb.namespace, **on_node))
    pyb.wait(Pod, "new", "Ready")
    pyb.settle()
    assert [each.metadata.name for each in pyb.list(Pod)] == ["new"]
    assert pyb.get(Pod, "new").status.nominated_node_name == ""
    messages = [each.message for each in pyb.list(Event) if each.reason == "Preempted"]
    assert messages == [f"Preempted by pod {pyb.get(Pod, 'new').metadata.uid} on node node-1"]
    pyb.delete("priorityclass", pyb.namespace)


def test_explain_describes_the_scheduling_of_a_pod(pyb_cluster: Cluster, pyb: Pyb) -> None:
    assert pyb_cluster.spec is not None
    on_node = {"nodeSelector": {HOST: "node-2"}}
    pyb.apply(pod("web", "web", **on_node), pod("big", "big", {"cpu": "500"}, **on_node))
    pyb.settle()
    lines = explain(pyb_cluster.spec, pyb.namespace, "web").splitlines()
    assert lines[0].startswith(f"{pyb.namespace}/web is on node-2, since 20")
    assert lines[1] == "If it were rescheduled now, 1 of 3 nodes could run it."
    lines = explain(pyb_cluster.spec, pyb.namespace, "big").splitlines()
    assert "is unschedulable because of NodeAffinity, NodeResourcesFit" in lines[0]
    assert lines[4].startswith("2       NodeAffinity       node(s) didn't match Pod's node")
    explanation = explain(pyb_cluster.spec, pyb.namespace, "web", "node-1")
    assert explanation.endswith("node(s) didn't match Pod's node affinity/selector (NodeAffinity)")
    explanation = explain(pyb_cluster.spec, pyb.namespace, "web", "node-2")
    assert explanation.startswith(f"node-2 could run {pyb.namespace}/web; it ranks 1 of 1.")
    with pytest.raises(ClusterError, match='pods "none" not found'):
        explain(pyb_cluster.spec, pyb.namespace, "none")


def test_explain_requires_permission_to_list_pods_and_nodes(pyb_cluster: Cluster) -> None:
    spec = pyb_cluster.spec
    assert spec is not None

    async def explain_as(identity: str) -> str:
        files = TlsFiles(
            *(spec.pki / name for name in ("ca.crt", f"{identity}.crt", f"{identity}.key"))
        )
        async with dial(f"127.0.0.1:{spec.ports['scheduler']}", files) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await SchedulingStub(channel).Explain(ExplainRequest(name="none"), timeout=10)
            return str(raised.value.details())

    assert asyncio.run(explain_as("controller")) == 'pods "none" not found'
    denial = 'User "system:node:node-1" cannot list resource "pods" in the whole cluster'
    assert asyncio.run(explain_as("node-1")) == denial


def test_replica_sets_of_higher_priority_get_their_pods_first(pyb: Pyb) -> None:
    cores = quantity.milli(pyb.get(Node, "node-2").status.allocatable["cpu"])
    half = {"cpu": f"{cores // 2}m"}
    for value, replicas in ((1, 2), (2, 1), (3, 1)):
        name = f"{pyb.namespace}-{value}"
        spec = {"nodeSelector": {HOST: "node-2"}, "priorityClassName": name}
        manifest = pod("any", name, half, **spec)
        template = {"metadata": {"labels": {"app": name}}, "spec": manifest["spec"]}
        selector = {"matchLabels": {"app": name}}
        replica_set = {
            "apiVersion": "apps/v1",
            "kind": "ReplicaSet",
            "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": selector, "template": template},
        }
        pyb.apply(priority(name, value), replica_set)
        pyb.wait(ReplicaSet, name, lambda each, all_=replicas: each.status.ready_replicas == all_)
    pyb.settle()
    ready = [each.status.ready_replicas for each in pyb.list(ReplicaSet)]
    assert ready == [0, 1, 1]
    for value in (1, 2, 3):
        pyb.delete("priorityclass", f"{pyb.namespace}-{value}")
