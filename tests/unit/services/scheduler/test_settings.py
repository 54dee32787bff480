"""KubeSchedulerConfiguration: plugin arguments, profiles and validation."""

import re
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component.config import ConfigError
from pybernetes.services.scheduler.config import Config
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import Change, NodeInfo, PodInfo, Profile
from pybernetes.services.scheduler.core.plugins import METHODS, POINTS, profile_of
from pybernetes.services.scheduler.core.settings import Settings, settings_of
from pybernetes.services.scheduler.profiles import profiles_of
from pybernetes.services.scheduler.settings import read
from tests.support.builders import node, pod

FILE = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}


def configured(plugin: str, args: Any, **more: Any) -> dict[str, Any]:
    return {**FILE, "profiles": [{"pluginConfig": [{"name": plugin, "args": args}]}], **more}


def profile(cluster: Cluster, **said: Any) -> Profile:
    settings, _ = settings_of({**FILE, "profiles": [said]})
    return profile_of(cluster, settings.profiles[0])


def plugin(cluster: Cluster, name: str, args: Any) -> Any:
    """Return a plugin configured with these pluginConfig args."""
    made = profile(cluster, pluginConfig=[{"name": name, "args": args}])
    scores = (each for each, _ in made.scores)
    return next(each for each in (*made.filters, *scores) if each.name == name)


def carrying(cpu: int, *pods: PodInfo, **more: Any) -> NodeInfo:
    info = NodeInfo("a")
    info.set_node(node("a", cpu=str(cpu), **more))
    for each in pods:
        info.add(each)
    return info


def asking(name: str = "web", **requests: str) -> PodInfo:
    return PodInfo.of(pod(name, requests=requests))


def scores(strategy: dict[str, Any], *used: int) -> list[int]:
    """Score ten-core nodes with `used` cores taken, for a pod that requests one core."""
    fit = plugin(Cluster(), "NodeResourcesFit", {"scoringStrategy": strategy})
    nodes = [carrying(10, asking("other", cpu=str(cores))) for cores in used]
    return [fit.score(asking(cpu="1"), each) for each in nodes]


def test_nodes_are_filled_evenly_or_one_after_the_other_or_as_a_shape_says() -> None:
    cpu = {"resources": [{"name": "cpu", "weight": 3}]}
    assert scores({"type": "LeastAllocated", **cpu}, 1, 5, 9) == [80, 40, 0]
    assert scores({"type": "MostAllocated", **cpu}, 1, 5, 9) == [20, 60, 100]
    points = [(0, 0), (60, 10), (100, 5)]
    shape = {"shape": [{"utilization": used, "score": score} for used, score in points]}
    ratio = {"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": shape}
    assert scores({**ratio, **cpu}, 2, 5, 9) == [50, 100, 50]


def test_nodes_need_not_have_enough_of_ignored_resources() -> None:
    wanted = asking(cpu="3", **{"example.com/gpu": "1", "other.org/disk": "1"})
    here = carrying(2)

    def reasons(**args: Any) -> tuple[str, ...]:
        found = plugin(Cluster(), "NodeResourcesFit", args).filter(wanted, here)
        assert found is not None
        return tuple(found.reasons)

    assert reasons(ignoredResources=["example.com/gpu", "cpu"]) == (
        "Insufficient cpu",
        "Insufficient other.org/disk",
    )
    assert reasons(ignoredResourceGroups=["example.com", "other.org"]) == ("Insufficient cpu",)


def test_default_constraints_may_be_ones_own_and_strict() -> None:
    said = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    args = {"defaultConstraints": [said], "defaultingType": "List"}
    cluster = Cluster()
    for name in ("a", "b"):
        cluster.set_node(node(name, labels={"zone": name}))
    cluster.set_pod(pod("web-0", labels={"app": "web"}, node="a"))
    spread = plugin(cluster, "PodTopologySpread", args)
    wanted = PodInfo.of(pod("web-1", labels={"app": "web"}))

    def refused() -> set[str]:
        return {each.name for each in cluster.snapshot() if spread.filter(wanted, each)}

    assert refused() == set()
    assert cluster.owners.set_service("default", "web", {"app": "web"})
    assert refused() == {"a"}
    assert not cluster.owners.set_service("default", "web", {"app": "web"})
    assert Change.OWNERS in spread.wakes_on
    assert Change.OWNERS not in plugin(cluster, "PodTopologySpread", {}).wakes_on


def test_an_affinity_may_be_added_to_all_pods() -> None:
    def term(value: str) -> dict[str, Any]:
        return {"matchExpressions": [{"key": "disk", "operator": "In", "values": [value]}]}

    rules = "{}DuringSchedulingIgnoredDuringExecution".format
    added = {
        rules("required"): {"nodeSelectorTerms": [term("ssd"), term("nvme")]},
        rules("preferred"): [{"weight": 7, "preference": term("nvme")}],
    }
    affinity = plugin(Cluster(), "NodeAffinity", {"addedAffinity": added})
    nodes = [carrying(1, labels={"disk": kind}) for kind in ("tape", "ssd", "nvme")]
    refused = [affinity.filter(asking(), each) for each in nodes]
    assert [each and each.reasons for each in refused] == [
        ("node(s) didn't match scheduler-enforced node affinity",),
        None,
        None,
    ]
    assert [affinity.score(asking(), each) for each in nodes] == [0, 0, 7]


def test_what_those_who_are_there_wish_counts_as_the_file_says() -> None:
    cluster = Cluster()
    cluster.set_node(node("a", labels={"zone": "a"}))
    term = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "zone"}
    rules = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    cluster.set_pod(pod("cache", affinity={"podAffinity": rules}, node="a"))
    wanted, (here,) = PodInfo.of(pod("web", labels={"app": "web"})), cluster.snapshot()

    def score(**args: Any) -> int:
        found: int = plugin(cluster, "InterPodAffinity", args).score(wanted, here)
        return found

    assert [score(), score(hardPodAffinityWeight=9), score(hardPodAffinityWeight=0)] == [1, 9, 0]
    assert score(ignorePreferredTermsOfExistingPods=True) == 0


def test_more_than_two_resources_can_be_kept_in_proportion() -> None:
    names = ("cpu", "memory", "example.com/gpu")
    args = {"resources": [{"name": name} for name in names]}
    balance = plugin(Cluster(), "NodeResourcesBalancedAllocation", args)
    here = carrying(4, memory="4Gi", **{"example.com/gpu": "4"})
    assert balance.score(asking(cpu="1", memory="1Gi", **{"example.com/gpu": "1"}), here) == 100
    assert balance.score(asking(cpu="1", memory="1Gi", **{"example.com/gpu": "4"}), here) == 64


def named(profile: Profile) -> tuple[list[str], dict[str, int]]:
    return [each.name for each in profile.filters], {each.name: w for each, w in profile.scores}


def test_plugins_are_chosen_for_all_extension_points_or_one() -> None:
    usual, weights = named(profile(Cluster()))
    assert weights["TaintToleration"] == 3
    only = {"disabled": [{"name": "*"}], "enabled": [{"name": "NodePorts"}, {"name": "NodeName"}]}
    score = {"enabled": [{"name": "ImageLocality", "weight": 9}, {"name": "NodeAffinity"}]}
    filters, weights = named(profile(Cluster(), plugins={"filter": only, "score": score}))
    assert filters == ["NodePorts", "NodeName"]
    assert [*weights.items()][:3] == [
        ("ImageLocality", 9),
        ("NodeAffinity", 1),
        ("TaintToleration", 3),
    ]
    off = {"disabled": [{"name": "TaintToleration"}, {"name": "DefaultPreemption"}]}
    made = profile(Cluster(), plugins={"multiPoint": off})
    assert named(made)[0] == [name for name in usual if name != "TaintToleration"]
    assert "TaintToleration" not in named(made)[1]
    assert made.preemption is None


def test_all_that_a_plugin_can_do_has_its_extension_point() -> None:
    made = profile(Cluster())
    every = {*made.preenqueues, *made.prefilters, *made.filters, *made.prescores}
    for each in every | {plugin for plugin, _ in made.scores}:
        there = {point for point, method in METHODS.items() if hasattr(each, method)}
        assert there <= {*POINTS[each.name].split()}, each.name


def test_everything_can_be_replaced_by_name() -> None:
    names = ("SchedulingGates", "PrioritySort", "DefaultPreemption", "DefaultBinder", "NodeName")
    all_ = {"disabled": [{"name": "*"}], "enabled": [{"name": name} for name in names]}
    made = profile(Cluster(), plugins={"multiPoint": all_})
    assert named(made) == (["NodeName"], {})
    assert made.volumes is None
    held = pod(schedulingGates=[{"name": "a"}, {"name": "b"}])
    assert made.delay(held) == ("SchedulingGates", "waiting for scheduling gates: [a b]")


def test_each_profile_has_its_name_and_pods_back_off_as_the_file_says() -> None:
    profiles: list[Any] = [{"schedulerName": "one"}, {"schedulerName": "two"}]
    profiles[1]["pluginConfig"] = [{"name": "DynamicResources", "args": {"filterTimeout": "1s"}}]
    tree = {**FILE, "profiles": profiles, "podInitialBackoffSeconds": 3, "leaderElection": {}}
    settings, idle = settings_of(tree)
    assert idle == ("leaderElection", "profiles[1].pluginConfig[0].args.filterTimeout")
    assert [each.name for each in profiles_of(Config(), settings, Cluster())] == ["one", "two"]
    assert [settings.backoff.after(attempts) for attempts in (1, 2, 3)] == [3, 6, 10]


ARGS = "profiles[0].pluginConfig[0].args"


@pytest.mark.parametrize(
    ("tree", "told"),
    [
        ({**FILE, "kind": "Pod"}, "kind: must be KubeSchedulerConfiguration, got 'Pod'"),
        ({**FILE, "profile": []}, "Object contains unknown field `profile`"),
        ({**FILE, "profiles": [{}, {}]}, "profiles[0].schedulerName: Required value"),
        ({**FILE, "podMaxBackoffSeconds": 0}, "podMaxBackoffSeconds: Invalid value: 0"),
        (
            configured("InterPodAffinity", {"hardPodAffinityWeight": 101}),
            f"{ARGS}.hardPodAffinityWeight: Invalid value: 101: not in valid range [0, 100]",
        ),
        (
            configured("NodeResourcesFit", {"scoringStrategy": {"type": "Best"}}),
            f'{ARGS}.scoringStrategy.type: Unsupported value: "Best"',
        ),
        (
            configured("PodTopologySpread", {"defaultConstraints": [{"maxSkew": 1}]}),
            f"{ARGS}.defaultingType: Invalid value",
        ),
        (
            configured("VolumeBinding", {"bindTimeoutSeconds": "long"}),
            f"{ARGS}.bindTimeoutSeconds: Expected `int`, got `str`",
        ),
        (
            {**FILE, "extenders": [{"urlPrefix": "http://x", "prioritizeVerb": "rate"}]},
            "extenders[0].weight: Invalid value: 0: must have a positive weight applied to it",
        ),
    ],
)
def test_what_cannot_be_honoured_is_refused_by_its_path(tree: Any, told: str) -> None:
    with pytest.raises(ValueError, match=re.escape(told)):
        settings_of(tree)


@pytest.mark.parametrize(
    ("plugins", "told"),
    [
        (
            {"score": {"enabled": [{"name": "NodeName"}]}},
            'plugin "NodeName" does not implement score',
        ),
        ({"filter": {"enabled": [{"name": "Mine"}]}}, "plugins.filter.enabled[0].name: Not found"),
        ({"queueSort": {"disabled": [{"name": "*"}]}}, "plugins.queueSort: Required value"),
    ],
)
def test_a_profile_that_cannot_work_is_refused(plugins: Any, told: str) -> None:
    settings, _ = settings_of({**FILE, "profiles": [{"plugins": plugins}]})
    with pytest.raises(ConfigError) as refused:
        profiles_of(Config(), settings, Cluster())
    assert "profiles[0].plugins" in str(refused.value)
    assert told in str(refused.value)


def test_a_file_is_yaml_and_none_means_the_defaults(tmp_path: Path) -> None:
    file = tmp_path / "scheduler.yaml"
    file.write_text(
        "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration,"
        " profiles: [{schedulerName: mine}]}"
    )
    assert read(None) == Settings()
    assert [each.scheduler_name for each in read(file).profiles] == ["mine"]
    with pytest.raises(ConfigError, match=r"--config .*none"):
        read(tmp_path / "none")
