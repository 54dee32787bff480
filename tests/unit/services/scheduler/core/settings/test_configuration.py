"""KubeSchedulerConfiguration: plugin arguments, profiles and validation."""

import re
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component.config import ConfigError
from pybernetes.services.scheduler.config import Config
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import Change, NodeInfo, PodInfo, Profile
from pybernetes.services.scheduler.core.plugins.registry import METHODS, POINTS, profile_of
from pybernetes.services.scheduler.core.settings.configuration import Settings, settings_of
from pybernetes.services.scheduler.profiles import profiles_of
from pybernetes.services.scheduler.settings import read
from tests.support.builders import node, pod

FILE = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}


def configured(plugin: str, args: Any, **more: Any) -> dict[str, Any]:
    return {**FILE, "profiles": [{"pluginConfig": [{"name": plugin, "args": args}]}], **more}


def profile(cluster: Cluster, **fields: Any) -> Profile:
    settings, _ = settings_of({**FILE, "profiles": [fields]})
    return profile_of(cluster, settings.profiles[0])


def plugin(cluster: Cluster, name: str, args: Any) -> Any:
    """Return a plugin configured with these pluginConfig args."""
    built = profile(cluster, pluginConfig=[{"name": name, "args": args}])
    scores = (each for each, _ in built.scores)
    return next(each for each in (*built.filters, *scores) if each.name == name)


def node_with(cpu: int, *pods: PodInfo, **more: Any) -> NodeInfo:
    info = NodeInfo("a")
    info.set_node(node("a", cpu=str(cpu), **more))
    for each in pods:
        info.add(each)
    return info


def pod_requesting(name: str = "web", **requests: str) -> PodInfo:
    return PodInfo.of(pod(name, requests=requests))


def scores(strategy: dict[str, Any], *used: int) -> list[int]:
    """Score ten-core nodes with `used` cores taken, for a pod that requests one core."""
    fit = plugin(Cluster(), "NodeResourcesFit", {"scoringStrategy": strategy})
    nodes = [node_with(10, pod_requesting("other", cpu=str(cores))) for cores in used]
    return [fit.score(pod_requesting(cpu="1"), each) for each in nodes]


def test_scoring_strategy_selects_least_most_or_ratio_allocation() -> None:
    cpu = {"resources": [{"name": "cpu", "weight": 3}]}
    assert scores({"type": "LeastAllocated", **cpu}, 1, 5, 9) == [80, 40, 0]
    assert scores({"type": "MostAllocated", **cpu}, 1, 5, 9) == [20, 60, 100]
    points = [(0, 0), (60, 10), (100, 5)]
    shape = {"shape": [{"utilization": used, "score": score} for used, score in points]}
    ratio = {"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": shape}
    assert scores({**ratio, **cpu}, 2, 5, 9) == [50, 100, 50]


def test_ignored_resources_are_not_checked_for_fit() -> None:
    incoming = pod_requesting(cpu="3", **{"example.com/gpu": "1", "other.org/disk": "1"})
    node_info = node_with(2)

    def reasons(**args: Any) -> tuple[str, ...]:
        reason = plugin(Cluster(), "NodeResourcesFit", args).filter(incoming, node_info)
        assert reason is not None
        return tuple(reason.reasons)

    assert reasons(ignoredResources=["example.com/gpu", "cpu"]) == (
        "Insufficient cpu",
        "Insufficient other.org/disk",
    )
    assert reasons(ignoredResourceGroups=["example.com", "other.org"]) == ("Insufficient cpu",)


def test_list_defaulting_applies_the_configured_spread_constraints() -> None:
    constraint = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    args = {"defaultConstraints": [constraint], "defaultingType": "List"}
    cluster = Cluster()
    for name in ("a", "b"):
        cluster.set_node(node(name, labels={"zone": name}))
    cluster.set_pod(pod("web-0", labels={"app": "web"}, node="a"))
    spread = plugin(cluster, "PodTopologySpread", args)
    incoming = PodInfo.of(pod("web-1", labels={"app": "web"}))

    def rejected_nodes() -> set[str]:
        return {each.name for each in cluster.snapshot() if spread.filter(incoming, each)}

    assert rejected_nodes() == set()
    assert cluster.owners.set_service("default", "web", {"app": "web"})
    assert rejected_nodes() == {"a"}
    assert not cluster.owners.set_service("default", "web", {"app": "web"})
    assert Change.OWNERS in spread.wakes_on
    assert Change.OWNERS not in plugin(cluster, "PodTopologySpread", {}).wakes_on


def test_added_affinity_applies_to_all_pods() -> None:
    def term(value: str) -> dict[str, Any]:
        return {"matchExpressions": [{"key": "disk", "operator": "In", "values": [value]}]}

    rules = "{}DuringSchedulingIgnoredDuringExecution".format
    added = {
        rules("required"): {"nodeSelectorTerms": [term("ssd"), term("nvme")]},
        rules("preferred"): [{"weight": 7, "preference": term("nvme")}],
    }
    affinity = plugin(Cluster(), "NodeAffinity", {"addedAffinity": added})
    nodes = [node_with(1, labels={"disk": kind}) for kind in ("tape", "ssd", "nvme")]
    rejections = [affinity.filter(pod_requesting(), each) for each in nodes]
    assert [each and each.reasons for each in rejections] == [
        ("node(s) didn't match scheduler-enforced node affinity",),
        None,
        None,
    ]
    assert [affinity.score(pod_requesting(), each) for each in nodes] == [0, 0, 7]


def test_inter_pod_affinity_args_weight_the_terms_of_existing_pods() -> None:
    cluster = Cluster()
    cluster.set_node(node("a", labels={"zone": "a"}))
    term = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "zone"}
    rules = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    cluster.set_pod(pod("cache", affinity={"podAffinity": rules}, node="a"))
    incoming = PodInfo.of(pod("web", labels={"app": "web"}))
    (node_info,) = cluster.snapshot()

    def score(**args: Any) -> int:
        node_score: int = plugin(cluster, "InterPodAffinity", args).score(incoming, node_info)
        return node_score

    assert [score(), score(hardPodAffinityWeight=9), score(hardPodAffinityWeight=0)] == [1, 9, 0]
    assert score(ignorePreferredTermsOfExistingPods=True) == 0


def test_balanced_allocation_supports_more_than_two_resources() -> None:
    names = ("cpu", "memory", "example.com/gpu")
    args = {"resources": [{"name": name} for name in names]}
    balance = plugin(Cluster(), "NodeResourcesBalancedAllocation", args)
    node_info = node_with(4, memory="4Gi", **{"example.com/gpu": "4"})
    assert (
        balance.score(pod_requesting(cpu="1", memory="1Gi", **{"example.com/gpu": "1"}), node_info)
        == 75
    )
    assert (
        balance.score(pod_requesting(cpu="1", memory="1Gi", **{"example.com/gpu": "4"}), node_info)
        == 57
    )


def plugin_names(profile: Profile) -> tuple[list[str], dict[str, int]]:
    return [each.name for each in profile.filters], {each.name: w for each, w in profile.scores}


def test_plugins_are_configured_by_multi_point_or_per_extension_point() -> None:
    default_filters, weights = plugin_names(profile(Cluster()))
    assert weights["TaintToleration"] == 3
    only = {"disabled": [{"name": "*"}], "enabled": [{"name": "NodePorts"}, {"name": "NodeName"}]}
    score = {"enabled": [{"name": "ImageLocality", "weight": 9}, {"name": "NodeAffinity"}]}
    filters, weights = plugin_names(profile(Cluster(), plugins={"filter": only, "score": score}))
    assert filters == ["NodePorts", "NodeName"]
    assert [*weights.items()][:3] == [
        ("ImageLocality", 9),
        ("NodeAffinity", 1),
        ("TaintToleration", 3),
    ]
    off = {"disabled": [{"name": "TaintToleration"}, {"name": "DefaultPreemption"}]}
    built = profile(Cluster(), plugins={"multiPoint": off})
    assert plugin_names(built)[0] == [name for name in default_filters if name != "TaintToleration"]
    assert "TaintToleration" not in plugin_names(built)[1]
    assert built.preemption is None


def test_every_plugin_method_has_a_declared_extension_point() -> None:
    built = profile(Cluster())
    every = {*built.preenqueues, *built.prefilters, *built.filters, *built.prescores}
    for each in every | {plugin for plugin, _ in built.scores}:
        implemented = {point for point, method in METHODS.items() if hasattr(each, method)}
        assert implemented <= {*POINTS[each.name].split()}, each.name


def test_multi_point_can_replace_all_default_plugins() -> None:
    names = ("SchedulingGates", "PrioritySort", "DefaultPreemption", "DefaultBinder", "NodeName")
    all_ = {"disabled": [{"name": "*"}], "enabled": [{"name": name} for name in names]}
    built = profile(Cluster(), plugins={"multiPoint": all_})
    assert plugin_names(built) == (["NodeName"], {})
    assert built.volumes is None
    gated = pod(schedulingGates=[{"name": "a"}, {"name": "b"}])
    assert built.held_back_by(gated) == ("SchedulingGates", "waiting for scheduling gates: [a b]")


def test_profile_names_backoff_and_ignored_fields_are_parsed() -> None:
    profiles: list[Any] = [{"schedulerName": "one"}, {"schedulerName": "two"}]
    profiles[1]["pluginConfig"] = [{"name": "DynamicResources", "args": {"filterTimeout": "1s"}}]
    tree = {**FILE, "profiles": profiles, "podInitialBackoffSeconds": 3, "leaderElection": {}}
    settings, ignored = settings_of(tree)
    assert ignored == ("leaderElection", "profiles[1].pluginConfig[0].args.filterTimeout")
    assert [each.name for each in profiles_of(Config(), settings, Cluster())] == ["one", "two"]
    assert [settings.backoff.after(attempts) for attempts in (1, 2, 3)] == [3, 6, 10]


ARGS = "profiles[0].pluginConfig[0].args"


@pytest.mark.parametrize(
    ("tree", "message"),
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
def test_invalid_configuration_is_rejected_with_its_field_path(tree: Any, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        settings_of(tree)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("plugins", "message"),
    [
        (
            {"score": {"enabled": [{"name": "NodeName"}]}},
            'plugin "NodeName" does not implement score',
        ),
        ({"filter": {"enabled": [{"name": "Mine"}]}}, "plugins.filter.enabled[0].name: Not found"),
        ({"queueSort": {"disabled": [{"name": "*"}]}}, "plugins.queueSort: Required value"),
    ],
)
def test_invalid_profile_plugins_are_rejected(plugins: Any, message: str) -> None:
    settings, _ = settings_of({**FILE, "profiles": [{"plugins": plugins}]})
    with pytest.raises(ConfigError) as caught:
        profiles_of(Config(), settings, Cluster())
    assert "profiles[0].plugins" in str(caught.value)
    assert message in str(caught.value)


def test_config_file_is_parsed_as_yaml_and_defaults_apply_without_one(tmp_path: Path) -> None:
    file = tmp_path / "scheduler.yaml"
    file.write_text(
        "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration,"
        " profiles: [{schedulerName: mine}]}"
    )
    assert read(None) == Settings()
    assert [each.scheduler_name for each in read(file).profiles] == ["mine"]
    with pytest.raises(ConfigError, match=r"--config .*none"):
        read(tmp_path / "none")
