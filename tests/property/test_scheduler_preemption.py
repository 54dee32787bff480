"""Preemption on random clusters: computed victims match those found by simulation."""

from collections.abc import Sequence
from random import Random

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.services.scheduler.core.cluster import COLUMNS_MIN, Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo, Rejection
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.preemption import Declined, PreemptionEvaluator, best
from pybernetes.services.scheduler.core.schedule import Assigned, schedule
from pybernetes.services.scheduler.core.victims import VictimSelector
from tests.support import generated_clusters as generated


class World:
    """An overcommitted cluster."""

    def __init__(self, rng: Random, nodes: int = 6) -> None:
        self.rng = rng
        self.cluster = Cluster()
        for name, labels in generated.NAMESPACES.items():
            self.cluster.counts.set_namespace(name, labels)
        for tree in generated.nodes(rng, nodes):
            self.cluster.set_node(msgspec.convert(tree, Node))
        self.profile = default_profile(self.cluster)
        self.nominations = Nominations(self.cluster)
        self.preempting = PreemptionEvaluator(self.cluster, self.nominations, rng)
        for app in generated.APPS:
            self.preempting.pdbs[f"default/{app}"] = self.budget(app)

    def budget(self, app: str) -> PodDisruptionBudget:
        tree = {
            "metadata": {"namespace": "default", "name": app},
            "spec": {"selector": {"matchLabels": {"app": app}}},
            "status": {"disruptionsAllowed": self.rng.randrange(3)},
        }
        return msgspec.convert(tree, PodDisruptionBudget)

    def pod(self, name: str) -> PodInfo:
        tree = generated.pod(self.rng, name)
        tree["metadata"]["uid"] = name
        tree["spec"]["priority"] = self.rng.randrange(8)
        requests = tree["spec"]["containers"][0]["resources"]["requests"]
        requests["cpu"] = f"{self.rng.randrange(1, 25) * 100}m"
        return PodInfo.of(msgspec.convert(tree, Pod))

    def simulate_victims(
        self, pod: PodInfo, node: NodeInfo, lower: Sequence[PodInfo]
    ) -> set[str] | Rejection:
        """Find the victims by simulation: remove all lower-priority pods, then reprieve each."""
        victims = set()
        with self.cluster.without_pods(lower, node.name):
            if rejection := self.nominations.rejection(pod, node, self.profile):
                return rejection
            for each in lower:
                self.cluster.put(each, node.name)
                if self.nominations.rejection(pod, node, self.profile):
                    self.cluster.unassign(each.uid)
                    victims.add(each.uid)
        return victims

    def assert_victims_agree(self, pod: PodInfo) -> None:
        """Assert that the computed and the simulated victims agree on every node."""
        for node in self.cluster.snapshot():
            lower = [each for each in node.pods.values() if each.priority < pod.priority]
            expected = self.simulate_victims(pod, node, lower)
            victims = VictimSelector(pod, self.profile, self.cluster, self.nominations)
            excesses = victims.find_excesses(node, lower)
            if isinstance(excesses, Rejection):
                assert isinstance(expected, Rejection)
                assert excesses.reasons == expected.reasons
            else:
                assert {each.uid for each in victims.select(node, lower, excesses)} == expected


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
def test_computed_victims_match_simulated_victims(seed: int) -> None:
    world = World(Random(seed))
    preemptions = 0
    for number in range(50):
        pod = world.pod(f"pod-{number}")
        nodes = world.cluster.snapshot()
        decision = schedule(pod, nodes, world.profile, world.rng, world.nominations.rejection)
        if isinstance(decision, Assigned):
            world.cluster.assume(pod, decision.node)
            continue
        world.assert_victims_agree(pod)
        candidates = world.preempting.candidates(pod, decision, world.profile)
        if isinstance(candidates, Declined):
            continue
        preemptions += 1
        candidate = best(candidates)
        assert candidate.violations == min(each.violations for each in candidates)
        if world.rng.random() < 0.3:  # the victims are still terminating
            world.nominations.set(pod, candidate.node)
            continue
        for victim in candidate.victims:
            world.cluster.remove_pod(victim.uid)
        node = world.cluster.node(candidate.node)
        assert node is not None
        assert world.nominations.rejection(pod, node, world.profile) is None
        world.cluster.assume(pod, candidate.node)
    assert preemptions > 3


@pytest.mark.core
def test_preemption_in_a_large_cluster_finds_a_node_if_one_exists() -> None:
    world = World(Random(1), nodes=COLUMNS_MIN)
    world.preempting.pdbs.clear()
    declined = preemptions = 0
    for number in range(600):
        pod = world.pod(f"pod-{number}")
        decision = decide(pod, world.profile, world.cluster, world.nominations, world.rng)
        if isinstance(decision, Assigned):
            node = world.cluster.node(decision.node)
            assert node is not None
            assert world.nominations.rejection(pod, node, world.profile) is None
            world.cluster.assume(pod, decision.node)
            continue
        if world.rng.random() < 0.9:
            continue
        candidate = world.preempting.choose(pod, decision, world.profile)
        victims = VictimSelector(pod, world.profile, world.cluster, world.nominations)
        candidates = set()
        for each in world.cluster.snapshot():
            lower = [other for other in each.pods.values() if other.priority < pod.priority]
            if lower and not isinstance(victims.find_excesses(each, lower), Rejection):
                candidates.add(each.name)
        if isinstance(candidate, Declined):
            declined += 1
            assert not candidates
            assert candidate.message.startswith(f"0/{COLUMNS_MIN} nodes are available: ")
            continue
        preemptions += 1
        assert candidate.node in candidates
        node = world.cluster.node(candidate.node)
        assert node is not None
        terminating = [each for each in node.pods.values() if world.preempting.is_terminating(each)]
        with world.cluster.without_pods([*candidate.victims, *terminating], node.name):
            assert world.nominations.rejection(pod, node, world.profile) is None
        world.nominations.set(pod, candidate.node)
        world.preempting.evicted.update(each.uid for each in candidate.victims)
    assert declined
    assert preemptions
