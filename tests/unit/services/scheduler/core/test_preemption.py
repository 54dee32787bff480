"""Preemption: victim selection, node choice, PDBs and nominations."""

import random
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery.releases import Release
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo, Rejection
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile, profile_of
from pybernetes.services.scheduler.core.preemption import (
    Declined,
    Preemption,
    PreemptionEvaluator,
    declined_message,
)
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable, schedule
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from tests.support.builders import node, pod

NOW = datetime(2026, 1, 1, tzinfo=UTC)


class World:
    """A cluster of four-core nodes; pods request one core by default."""

    def __init__(self, *nodes: str) -> None:
        self.cluster = Cluster()
        for name in nodes:
            self.cluster.set_node(node(name, labels={"host": name}))
        self.nominations = Nominations(self.cluster)
        self.profile = default_profile(self.cluster)
        rng = random.Random(1)
        self.evaluator = PreemptionEvaluator(self.cluster, self.nominations, rng)

    def run(self, name: str, on: str, priority: int = 0, cpu: str = "1", **fields: Any) -> None:
        self.cluster.set_pod(pod_info(name, priority, cpu, node=on, **fields).pod)

    def terminate(self, name: str) -> None:
        """Mark a pod as terminating."""
        cached = self.cluster.pod(name)
        assert cached is not None
        meta = msgspec.structs.replace(cached.pod.metadata, deletion_timestamp=NOW)
        self.cluster.set_pod(msgspec.structs.replace(cached.pod, metadata=meta))

    def schedule(self, info: PodInfo) -> Assigned | Unschedulable:
        run_filters = self.nominations.rejection
        nodes = self.cluster.snapshot()
        return schedule(info, nodes, self.profile, random.Random(1), run_filters)

    def choose(self, info: PodInfo) -> Preemption | Declined:
        result = self.schedule(info)
        assert isinstance(result, Unschedulable)
        before = {each.name: (each.requested, set(each.pods)) for each in self.cluster.snapshot()}
        choice = self.evaluator.choose(info, result, self.profile)
        after = {each.name: (each.requested, set(each.pods)) for each in self.cluster.snapshot()}
        assert before == after
        return choice

    def victims(self, info: PodInfo) -> tuple[str, set[str]]:
        choice = self.choose(info)
        assert isinstance(choice, Preemption)
        return choice.node, {each.uid for each in choice.victims}

    def decline_reason(self, info: PodInfo) -> str:
        choice = self.choose(info)
        assert isinstance(choice, Declined)
        return choice.message


def pod_info(name: str, priority: int, cpu: str = "1", **fields: Any) -> PodInfo:
    return PodInfo.of(pod(name, requests={"cpu": cpu}, priority=priority, **fields))


def test_fewest_and_lowest_priority_victims_are_selected() -> None:
    world = World("a")
    for name, priority in (("low", 1), ("lower", 0), ("high", 5), ("same", 9)):
        world.run(name, "a", priority)
    assert world.victims(pod_info("new", 9)) == ("a", {"lower"})
    assert world.victims(pod_info("new", 9, "2")) == ("a", {"lower", "low"})
    world = World("a")
    world.run("small", "a", 0, "1")
    world.run("large", "a", 0, "3")
    assert world.victims(pod_info("new", 1, "3")) == ("a", {"large"})


def test_node_with_the_lowest_preemption_cost_is_chosen() -> None:
    world = World("a", "b", "c")
    world.run("high", "a", 5, "4")
    for number in range(4):
        world.run(f"low-{number}", "b", 1)
    world.run("one", "c", 1, "4")
    assert world.victims(pod_info("new", 9, "4")) == ("c", {"one"})


def test_no_pod_is_preempted_if_it_would_not_help() -> None:
    world = World("a", "b")
    world.run("low", "a", 0, "2")
    world.run("same", "a", 9, "2")
    world.run("high", "b", 10, "4")
    assert world.decline_reason(pod_info("new", 9, "3")) == (
        "0/2 nodes are available: 1 Insufficient cpu, "
        "1 No preemption victims found for incoming pod."
    )
    assert world.decline_reason(pod_info("huge", 9, "5")) == (
        "0/2 nodes are available: 2 Preemption is not helpful for scheduling."
    )
    never = pod_info("never", 9, "2", preemptionPolicy="Never")
    assert world.decline_reason(never) == "not eligible due to preemptionPolicy=Never."


def test_preemption_avoids_pdb_violations_where_possible() -> None:
    world = World("a", "b")
    world.run("guarded", "a", 0, "4", labels={"app": "db"})
    world.run("free", "b", 5, "4")
    pdb = {
        "metadata": {"namespace": "default", "name": "db"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}},
    }
    world.evaluator.pdbs["default/db"] = msgspec.convert(pdb, PodDisruptionBudget)
    assert world.victims(pod_info("new", 9, "4")) == ("b", {"free"})
    choice = world.choose(pod_info("pinned", 9, "4", nodeSelector={"host": "a"}))
    assert isinstance(choice, Preemption)
    assert (choice.node, choice.violations) == ("a", 1)


def test_anti_affinity_conflict_selects_the_matching_victim() -> None:
    terms = [{"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "host"}]
    rule = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    world = World("a")
    world.run("web", "a", 0, labels={"app": "web"})
    world.run("else", "a", 0)
    assert world.victims(pod_info("new", 1, affinity=rule)) == ("a", {"web"})


def test_nomination_blocks_pods_of_equal_or_lower_priority() -> None:
    world = World("a")
    nominated = pod_info("promised", 5, "4")
    world.nominations.set(nominated, "a")
    assert isinstance(world.schedule(pod_info("same", 5)), Unschedulable)
    assert isinstance(world.schedule(pod_info("higher", 6)), Assigned)
    assert isinstance(world.schedule(nominated), Assigned)
    world.nominations.remove("promised")
    assert isinstance(world.schedule(pod_info("same", 5)), Assigned)


def test_terminating_pods_are_ordinary_victims_and_preempted_ones_are_waited_for() -> None:
    world = World("a")
    world.run("old", "a", 0, "2")
    world.run("leaving", "a", 3, "2")
    world.terminate("leaving")
    new = pod_info("new", 9, "2")
    assert world.victims(new) == ("a", {"old"})
    world.nominations.set(new, "a")
    world.evaluator.evicted.add("leaving")
    choice = world.choose(new)
    assert isinstance(choice, Declined)
    assert choice.keeps_nomination
    assert choice.message == "not eligible due to a terminating pod on the nominated node."


def test_late_nomination_does_not_unassign_an_assumed_pod() -> None:
    world = World("a")
    nominated = pod_info("promised", 5, "4")
    world.cluster.assume(nominated, "a")
    world.nominations.set(nominated, "a")
    assert isinstance(world.schedule(pod_info("other", 0)), Unschedulable)
    assert world.cluster.node_of("promised") == "a"


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(20))
def test_victim_set_is_sufficient_and_minimal(seed: int) -> None:
    rng = random.Random(seed)
    world = World("a", "b", "c")
    preemptions = 0
    for number in range(60):
        cpu = str(rng.randint(1, 4))
        labels = {"app": rng.choice("xy")}
        term = {"labelSelector": {"matchLabels": {"app": "x"}}, "topologyKey": "host"}
        rule = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        affinity = {"affinity": rule} if rng.random() < 0.2 else {}
        info = pod_info(str(number), rng.randrange(9), cpu, labels=labels, **affinity)
        decision = world.schedule(info)
        if isinstance(decision, Unschedulable):
            choice = world.choose(info)
            if isinstance(choice, Declined):
                continue
            preemptions += 1
            node = world.cluster.node(choice.node)
            assert node is not None
            for spared in choice.victims:
                others = [each for each in choice.victims if each is not spared]
                with world.cluster.without_pods(others, node.name):
                    assert world.nominations.rejection(info, node, world.profile)
            for victim in choice.victims:
                assert victim.priority < info.priority
                world.cluster.remove_pod(victim.uid)
            assert world.nominations.rejection(info, node, world.profile) is None
            decision = Assigned(node.name, {})
        world.cluster.assume(info, decision.node)
        assert all(
            each.requested.get("cpu", 0) <= each.allocatable["cpu"]
            for each in world.cluster.snapshot()
        )
    assert preemptions


def test_the_pod_that_started_last_is_the_victim():
    world = World("a", "b")
    for name, on, day in (
        ("first", "a", 1),
        ("third", "a", 3),
        ("second", "b", 2),
        ("new", "b", 0),
    ):
        world.run(name, on, 0, "2")
        running = world.cluster.pod(name).pod
        status = msgspec.structs.replace(
            running.status, start_time=NOW.replace(day=day) if day else None
        )
        world.cluster.set_pod(msgspec.structs.replace(running, status=status))
    assert world.victims(pod_info("x", 1, "2")) == ("b", {"new"})
    assert world.victims(pod_info("x", 1, "4")) == ("b", {"second", "new"})
    assert world.victims(pod_info("x", 1, "2", nodeSelector={"host": "a"})) == ("a", {"third"})


@pytest.mark.parametrize(
    ("selector", "labels"),
    [({}, {"app": "db"}), ({"matchExpressions": [{"key": "x", "operator": "DoesNotExist"}]}, {})],
)
def test_preemption_ignores_pdbs_for_empty_selectors_and_labels(selector, labels):
    world = World("a")
    world.run("old", "a", 0, "4", labels=labels)
    pdb = {"metadata": {"namespace": "default"}, "spec": {"selector": selector}}
    world.evaluator.pdbs["default/all"] = msgspec.convert(pdb, PodDisruptionBudget)
    assert world.choose(pod_info("new", 1)).violations == 0


def test_a_node_without_the_topology_label_is_not_in_the_empty_domain():
    terms = [{"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "rack"}]
    rule = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    world = World("a")
    world.cluster.set_node(node("b", labels={"rack": ""}))
    world.run("web", "b", 9, labels={"app": "web"})
    world.run("low", "a", 0, "4")
    assert world.victims(pod_info("new", 1, affinity=rule)) == ("a", {"low"})


@pytest.mark.parametrize(
    ("minor", "plugin", "ending"),
    [
        (36, "VolumeBinding", "no. not found"),
        (36, "DynamicResources", "no. no claims, preemption: no victims"),
        (33, "VolumeBinding", "no. preemption: no victims"),
    ],
)
def test_the_message_has_the_text_of_each_post_filter_that_runs(minor, plugin, ending):
    profile = profile_of(Cluster(Release(minor)), ProfileSettings())
    result = Unschedulable({"a": Rejection(plugin, ("no",))}, is_from_prefilter=True)
    message = declined_message(result, profile, "no claims", "no victims")
    assert message == f"0/1 nodes are available: {ending}"
