"""A preemption that an extender, or the time since it was chosen, has changed."""

from dataclasses import replace

import msgspec
import pytest

from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.services.scheduler.core import extenders, preemption
from pybernetes.services.scheduler.core.framework import Change, Rejection
from pybernetes.services.scheduler.core.settings.arguments import DefaultPreemptionArgs
from pybernetes.services.scheduler.core.settings.extenders import Extender

from .test_preemption import World, pod_info
from .test_volumes import claim, cluster

NEW = pod_info("new", 9, "4")


@pytest.fixture
def world():
    world = World("a")
    world.run("low", "a", 0, "4")
    return world


def response(*uids):
    return {"NodeNameToMetaVictims": {"a": {"Pods": [{"UID": each} for each in uids]}}}


@pytest.mark.parametrize(
    ("reply", "error"),
    [(response(), "at least one victim"), (response("x"), "not on node a")],
)
def test_an_extender_may_name_only_pods_of_the_node(world, reply, error):
    choice = world.choose(NEW)
    extender = Extender(url_prefix="http://extender")
    pods = world.evaluator.pods_of([choice])
    assert extenders.parse_preemptions(extender, response("low"), pods) == [choice]
    assert (
        extenders.parse_preemptions(Extender(url_prefix="", ignorable=True), response(), pods) == []
    )
    with pytest.raises(ValueError, match=error):
        extenders.parse_preemptions(extender, reply, pods)


@pytest.mark.parametrize(
    "change", [lambda x: x.run("high", "a", 10), lambda x: x.cluster.remove_node("a")]
)
def test_a_preemption_is_dropped_when_it_no_longer_helps(world, change):
    choice = world.choose(NEW)
    assert world.evaluator.revalidate(NEW, choice, world.profile) == choice
    change(world)
    assert world.evaluator.revalidate(NEW, choice, world.profile) is None


class Alone:
    """A filter that depends on pods, and does not tell preemption which ones."""

    name = "Alone"
    wakes_on = frozenset(Change)

    def filter(self, pod, node):
        rivals = [each for each in node.pods if each.startswith("rival")]
        return Rejection(self.name, ("it has a rival",)) if rivals else None


def test_the_victims_of_an_opaque_filter_are_found_by_simulation(monkeypatch):
    world = World("a", "b")
    small = pod_info("new", 9)
    world.profile = replace(world.profile, filters=(Alone(), *world.profile.filters))
    for name, node, priority in (("rival-a", "a", 0), ("other", "a", 0), ("rival-b", "b", 10)):
        world.run(name, node, priority)
    world.run("low", "b")
    assert world.victims(small) == ("a", {"rival-a"})
    monkeypatch.setattr(preemption, "SIMULATED_NODES_MAX", 0)
    assert "2 node(s) were not tried" in world.decline_reason(small)
    world.profile = replace(world.profile, preemption=None)
    assert world.decline_reason(small) == ""


def test_the_search_goes_on_until_a_candidate_violates_no_pdb():
    world = World(*"abcdefgh")
    world.profile = replace(world.profile, preemption=DefaultPreemptionArgs(0, 1))
    for name in "abcdefgh":
        world.run(f"high-{name}", name, 10)
        for number in range(3):
            world.run(f"{name}{number}", name, labels={"app": "web" if name == "a" else "db"})
    tree = {"metadata": {"namespace": "default", "name": "db"}}
    tree["spec"] = {"selector": {"matchLabels": {"app": "db"}}}
    world.evaluator.pdbs["default/db"] = msgspec.convert(tree, PodDisruptionBudget)
    assert world.victims(pod_info("new", 9))[0] == "a"


def test_an_extender_with_a_node_cache_is_sent_uids_and_may_fail_a_binding(world):
    extender = Extender(url_prefix="http://extender", node_cache_capable=True)
    sent = extenders.preemption_args(extender, NEW.pod, [world.choose(NEW)])
    assert sent["NodeNameToMetaVictims"]["a"]["Pods"] == [{"UID": "low"}]
    with pytest.raises(ValueError, match="no room"):
        extenders.is_bound({"Error": "no room"})


def test_the_user_of_a_read_write_once_pod_claim_is_the_victim():
    world = World("a")
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
    world.cluster.volumes.set_claim(claim(spec={"accessModes": ["ReadWriteOncePod"]}))
    world.cluster.volumes.classes.update(cluster().volumes.classes)
    world.run("user", "a", volumes=volumes)
    world.run("other", "a")
    assert world.victims(pod_info("new", 9, volumes=volumes)) == ("a", {"user"})
