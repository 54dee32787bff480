"""The scheduling algorithm: the best node, tie-breaking, and the FitError message."""

import random

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable, schedule
from tests.support.builders import node, pod


def info(name: str, **fields: object) -> NodeInfo:
    node_info = NodeInfo(name)
    node_info.set_node(node(name, **fields))
    return node_info


def decide(incoming: PodInfo, *nodes: NodeInfo, seed: int = 1) -> Assigned | Unschedulable:
    return schedule(incoming, nodes, default_profile(Cluster()), random.Random(seed))


def test_fit_error_message_matches_kubernetes() -> None:
    result = decide(
        PodInfo.of(pod(requests={"cpu": "6"})),
        info("a", taints=["node.kubernetes.io/not-ready=:NoSchedule"]),
        info("b"),
        info("c", cpu="2", pods="0"),
    )
    assert isinstance(result, Unschedulable)
    assert result.message == (
        "0/3 nodes are available: 1 Too many pods, "
        "1 node(s) had untolerated taint(s), 2 Insufficient cpu."
    )
    assert result.plugins == {"TaintToleration", "NodeResourcesFit"}


def test_empty_cluster_reports_no_nodes_available() -> None:
    result = decide(PodInfo.of(pod()))
    assert isinstance(result, Unschedulable)
    assert result.message == "no nodes available to schedule pods"


def test_twenty_equal_pods_spread_evenly_over_equal_nodes() -> None:
    nodes = [info(f"node-{i}") for i in range(4)]
    for i in range(20):
        incoming = PodInfo.of(pod(f"web-{i}"))
        decision = decide(incoming, *nodes, seed=i)
        assert isinstance(decision, Assigned)
        next(n for n in nodes if n.name == decision.node).add(incoming)
    assert [len(n.pods) for n in nodes] == [5, 5, 5, 5]


def test_ties_are_broken_randomly() -> None:
    nodes = [info("a"), info("b")]
    results = [decide(PodInfo.of(pod()), *nodes, seed=seed) for seed in range(40)]
    assert {decision.node for decision in results if isinstance(decision, Assigned)} == {"a", "b"}


def test_preferred_node_affinity_outweighs_a_less_allocated_node() -> None:
    preference = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
    terms = [{"weight": 1, "preference": preference}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    fast = info("fast", labels={"disk": "ssd"})
    fast.add(PodInfo.of(pod("other", requests={"cpu": "2"})))
    decision = decide(PodInfo.of(pod(affinity=affinity)), fast, info("empty"))
    assert isinstance(decision, Assigned)
    assert decision.node == "fast"
