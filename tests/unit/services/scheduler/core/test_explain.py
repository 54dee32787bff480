"""Scheduling explanations: rejections, scores, preemption victims and queue state."""

import random
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.explain import (
    Explanation,
    describe_queue_state,
    explain,
    skip_reason,
)
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.preemption import Declined, Preemption, PreemptionEvaluator
from pybernetes.services.scheduler.core.queue import SchedulingQueue
from tests.support.builders import node, pod


def explained(cluster: Cluster, subject: Pod) -> Explanation:
    nominations = Nominations(cluster)
    evaluator = PreemptionEvaluator(cluster, nominations, random.Random(1))
    info = cluster.pod(subject.metadata.uid) or PodInfo.of(subject)
    return explain(info, default_profile(cluster), cluster, nominations, evaluator)


def cluster_of(*pods: Pod) -> Cluster:
    cluster = Cluster()
    cluster.set_node(node("a", cpu="2"))
    cluster.set_node(node("b", cpu="4"))
    cluster.set_node(node("c", taints=["gpu=yes:NoSchedule"]))
    for each in pods:
        cluster.set_pod(each)
    return cluster


def test_each_node_is_rejected_or_scored() -> None:
    explanation = explained(cluster_of(), pod(requests={"cpu": "1"}))
    (rejected,) = explanation.rejections.items()
    assert (rejected[0], rejected[1].plugin) == ("c", "TaintToleration")
    assert [each.node for each in explanation.candidates] == ["b", "a"]
    names = [name for name, _ in explanation.scorers]
    names = [name for name, _ in explanation.scorers]
    by_plugin = dict(zip(names, explanation.candidates[0].scores, strict=True))
    assert (by_plugin["TaintToleration"], by_plugin["NodeResourcesFit"]) == (100, 86)
    weights = [weight for _, weight in explanation.scorers]
    for each in explanation.candidates:
        assert each.total == sum(w * score for w, score in zip(weights, each.scores, strict=True))


def test_assigned_pod_is_explained_as_if_unassigned() -> None:
    assigned = pod("web", requests={"cpu": "2"}, node="a")
    cluster = cluster_of(assigned)
    assert {each.node for each in explained(cluster, assigned).candidates} == {"a", "b"}
    assert cluster.node_of("web") == "a"


def test_explanation_names_the_preemption_victims() -> None:
    cluster = cluster_of(
        pod("old", requests={"cpu": "2"}, node="a"), pod("other", requests={"cpu": "4"}, node="b")
    )
    eviction = explained(cluster, pod("new", requests={"cpu": "2"}, priority=5)).eviction
    assert isinstance(eviction, Preemption)
    assert cluster.node_of(eviction.victims[0].uid) == eviction.node
    assert isinstance(explained(cluster, pod("new", requests={"cpu": "2"})).eviction, Declined)


def test_skip_reason_covers_other_schedulers_gates_and_terminal_pods() -> None:
    profiles = {"default-scheduler": default_profile(Cluster())}

    def reason(**spec: Any) -> str:
        return skip_reason(pod(**spec), profiles)

    assert reason() == ""
    assert "schedulerName mine, but this scheduler is default-scheduler" in reason(
        schedulerName="mine"
    )
    assert reason(schedulingGates=[{"name": "a"}]).endswith("gates: [a] (SchedulingGates)")
    assert reason(phase="Succeeded") == "has terminated: Succeeded"


def test_queue_state_is_described_at_each_stage() -> None:
    queue = SchedulingQueue({"Fit": frozenset()})
    info = PodInfo.of(pod("a"))
    queue.set(info)
    queued = queue.find("a")
    assert queued is not None
    assert describe_queue_state(queued, 0.0) == "is in the scheduling queue"
    queue.pop(0.0)
    queue.back_off("a", 0.0)
    assert describe_queue_state(queued, 0.1) == "failed once and will be retried in 0.9 s"
    queue.pop(1.0)
    queue.mark_unschedulable("a", frozenset({"Fit"}), 1.0)
    assert describe_queue_state(queued, 2.0) == (
        "is unschedulable because of Fit; it was rejected 2 times"
    )
