"""Columnar scheduling agrees with the per-node plugins while the cluster changes."""

import random
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import (
    NodeAffinity,
    PersistentVolume,
    PersistentVolumeClaim,
    TopologySpreadConstraint,
)
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.columns.decide import Columns
from pybernetes.services.scheduler.core.explain import evaluate_nodes
from pybernetes.services.scheduler.core.framework import (
    Change,
    NodeInfo,
    PodInfo,
    Profile,
    Rejection,
    scaled,
)
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable, schedule
from pybernetes.services.scheduler.core.settings.arguments import (
    InterPodAffinityArgs,
    NodeAffinityArgs,
    NodeResourcesBalancedAllocationArgs,
    NodeResourcesFitArgs,
    PodTopologySpreadArgs,
    Point,
    Ratio,
    ResourceWeight,
    ScoringStrategy,
)
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from tests.support.builders import node, pod

HOST = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
GPU = "example.com/gpu"

STRATEGIES = (
    ScoringStrategy(),
    ScoringStrategy(
        type="MostAllocated", resources=(ResourceWeight("cpu", 3), ResourceWeight(GPU))
    ),
    ScoringStrategy(
        type="RequestedToCapacityRatio",
        requested_to_capacity_ratio=Ratio((Point(0, 0), Point(40, 7), Point(100, 3))),
    ),
)
ZONES = TopologySpreadConstraint(max_skew=1, topology_key=ZONE, when_unsatisfiable="DoNotSchedule")
PREFERENCE = {
    "weight": 5,
    "preference": {"matchExpressions": [{"key": ZONE, "operator": "Exists"}]},
}


class PerNodePlugin:
    """A plugin without a columnar implementation."""

    name = "Own"
    wakes_on = frozenset({Change.NODE_LABELS})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        return Rejection(self.name, ("no",)) if node.labels["rank"] == "3" else None

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        return len(node.pods)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scaled(scores)


def random_profile(cluster: Cluster, rng: random.Random) -> Profile:
    added = msgspec.convert({PREFERRED: [PREFERENCE]}, NodeAffinity)
    three = (ResourceWeight("cpu"), ResourceWeight("memory"), ResourceWeight(GPU))
    args = {
        "NodeResourcesFit": NodeResourcesFitArgs(
            scoring_strategy=rng.choice(STRATEGIES),
            ignored_resource_groups=rng.choice([(), (GPU.partition("/")[0],)]),
        ),
        "NodeResourcesBalancedAllocation": NodeResourcesBalancedAllocationArgs(resources=three),
        "NodeAffinity": NodeAffinityArgs(added_affinity=added),
        "PodTopologySpread": PodTopologySpreadArgs(
            defaulting_type="List", default_constraints=(ZONES,)
        ),
        "InterPodAffinity": InterPodAffinityArgs(hard_pod_affinity_weight=7),
    }
    some = {name: args[name] for name in args if rng.random() < 0.3}
    profile = profile_of(cluster, ProfileSettings(args=some))
    if rng.random() < 0.7:
        return profile
    plugin = PerNodePlugin()
    filters = list(profile.filters)
    filters.insert(rng.randrange(len(filters)), plugin)
    return replace(profile, filters=tuple(filters), scores=(*profile.scores, (plugin, 2)))


def random_node(name: str, rng: random.Random) -> Any:
    labels = {HOST: name, "disk": rng.choice(["ssd", "hdd"]), "rank": str(rng.randrange(5))}
    if rng.random() < 0.9:
        labels[ZONE] = rng.choice("abc")
    more = {GPU: str(rng.randrange(4))} if rng.random() < 0.3 else {}
    obj = node(
        name,
        labels=labels,
        taints=rng.sample(
            ["a=b:NoSchedule", "c=d:NoExecute", "e=f:PreferNoSchedule"], rng.choice([0, 0, 0, 1, 2])
        ),
        unschedulable=rng.random() < 0.1,
        cpu=str(rng.randint(1, 6)),
        memory=rng.choice([f"{rng.randint(1, 9)}Gi"] * 9 + ["200E"]),
        pods=str(rng.choice([2, 5, 110])),
        **more,
    )
    images = [{"names": ["app:latest"], "sizeBytes": rng.randrange(1 << 30)}] * rng.randrange(2)
    status = msgspec.to_builtins(obj.status) | {"images": images}
    return msgspec.structs.replace(obj, status=msgspec.convert(status, type(obj.status)))


def random_term(rng: random.Random) -> dict[str, Any]:
    selector = {"matchLabels": {"app": rng.choice("xyz")}}
    return {"labelSelector": selector, "topologyKey": rng.choice([HOST, ZONE, "disk"])}


def node_affinity(rng: random.Random) -> dict[str, Any]:
    rules = [
        {"key": "disk", "operator": "In", "values": ["ssd", "tape"]},
        {"key": ZONE, "operator": "NotIn", "values": ["a"]},
        {"key": "rank", "operator": rng.choice(["Gt", "Lt"]), "values": ["2"]},
        {"key": rng.choice([ZONE, "none"]), "operator": rng.choice(["Exists", "DoesNotExist"])},
    ]
    name = {"key": "metadata.name", "operator": "In", "values": ["n1", "n2", "n3"]}
    terms = [{"matchExpressions": rng.sample(rules, 2)}, {"matchFields": [name]}]
    preferences = [{"weight": rng.randint(1, 9), "preference": term} for term in [*terms, {}]]
    return {
        REQUIRED: {"nodeSelectorTerms": terms} if rng.random() < 0.5 else None,
        PREFERRED: preferences[: rng.randrange(4)],
    }


def pod_affinity(rng: random.Random) -> dict[str, Any]:
    preferences = [{"weight": rng.randint(1, 9), "podAffinityTerm": random_term(rng)}]
    return {
        REQUIRED: [random_term(rng) for _ in range(rng.choice([0, 0, 1, 2]))],
        PREFERRED: preferences * rng.randrange(2),
    }


def random_spread(rng: random.Random) -> dict[str, Any]:
    return {
        "maxSkew": rng.randint(1, 2),
        "topologyKey": rng.choice([HOST, ZONE, "disk"]),
        "whenUnsatisfiable": rng.choice(["DoNotSchedule", "ScheduleAnyway"]),
        "labelSelector": {"matchLabels": {"app": rng.choice("xyz")}},
        "nodeTaintsPolicy": rng.choice(["Honor", "Ignore"]),
        "nodeAffinityPolicy": rng.choice(["Honor", "Ignore"]),
        "minDomains": rng.choice([None, None, 3]),
    }


def random_pod(name: str, rng: random.Random) -> PodInfo:
    some = {
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "a", "operator": "Exists"}, {"key": "e", "operator": "Exists"}],
        "affinity": {
            "nodeAffinity": node_affinity(rng),
            "podAffinity": pod_affinity(rng),
            "podAntiAffinity": pod_affinity(rng),
        },
        "topologySpreadConstraints": [random_spread(rng) for _ in range(rng.randint(1, 2))],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": rng.choice("pqr")}}],
    }
    spec = {key: some[key] for key in some if rng.random() < 0.25}
    if rng.random() < 0.1:
        spec["resourceClaims"] = [{"name": "x", "resourceClaimName": rng.choice("pqrstu")}]
    requests = {
        "cpu": rng.choice(["0", "500m", "2"]),
        "memory": rng.choice(["1Gi", "1Gi", "1Gi", "100E"]),
        GPU: "1",
    }
    requested = rng.sample(list(requests), rng.choice([0, 1, 1, 2, 2, 3]))
    obj = pod(
        name,
        labels={"app": rng.choice("xyz")},
        requests={key: requests[key] for key in requested},
        priority=rng.randrange(3),
        **spec,
    )
    if rng.random() < 0.1:
        port = {"containerPort": 80, "hostPort": rng.choice([80, 81])}
        container = msgspec.to_builtins(obj.spec.containers[0]) | {"ports": [port]}
        tree = msgspec.to_builtins(obj)
        tree["spec"]["containers"] = [container]
        obj = msgspec.convert(tree, type(obj))
    return PodInfo.of(obj)


def add_volumes(cluster: Cluster) -> None:
    """Add bound PVCs: `p` to a PV in zones a and b, `q` to one with node affinity, `r` to any."""
    some = {"matchExpressions": [{"key": "rank", "operator": "In", "values": ["1", "2"]}]}
    for name, labels, affinity in (
        ("p", {ZONE: "a__b"}, None),
        ("q", {}, {"required": {"nodeSelectorTerms": [some]}}),
        ("r", {}, None),
    ):
        metadata = {"name": name, "namespace": "default", "labels": labels, "uid": name}
        volume = {"metadata": metadata, "spec": {"nodeAffinity": affinity}}
        bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
        pvc = {"metadata": metadata | bound, "spec": {"volumeName": name}}
        cluster.volumes.set_volume(msgspec.convert(volume, PersistentVolume))
        cluster.volumes.set_claim(msgspec.convert(pvc, PersistentVolumeClaim))


def add_devices(cluster: Cluster) -> None:
    """Add one device on each of three nodes, and ResourceClaims for one device each."""
    cluster.devices.set_class(msgspec.convert({"metadata": {"name": "any"}}, DeviceClass))
    for name in ("n1", "n4", "n7"):
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": "d", "pool": pool, "nodeName": name, "devices": [{"name": "one"}]}
        tree = {"metadata": {"name": name}, "spec": spec}
        cluster.devices.set_slice(msgspec.convert(tree, ResourceSlice))
    request = {"deviceClassName": "any", "allocationMode": "ExactCount", "count": 1}
    for name in "pqrstu":
        spec = {"devices": {"requests": [{"name": "r", "exactly": request}]}}
        meta = {"name": name, "namespace": "default", "uid": name}
        obj = msgspec.convert({"metadata": meta, "spec": spec}, ResourceClaim)
        cluster.devices.set_claim(obj)


def pods_with_churn(cluster: Cluster, rng: random.Random) -> Iterator[PodInfo]:
    """Yield pods to schedule, randomly changing the cluster between them."""
    for number in range(40):
        is_quiet = rng.random() < 0.3
        for _ in range(0 if is_quiet else rng.randrange(4)):
            node_name = f"n{rng.randrange(30)}"
            if rng.random() < 0.2:
                cluster.remove_node(node_name)
            else:
                cluster.set_node(random_node(node_name, rng))
        pods = [uid for each in cluster.snapshot() for uid in each.pods]
        for uid in rng.sample(pods, 0 if is_quiet else min(len(pods), rng.randrange(3))):
            cluster.remove_pod(uid)
        yield random_pod(f"pod-{number}", rng)


def clone_pod(of: PodInfo, name: str) -> PodInfo:
    """Return another pod with the same template."""
    meta = msgspec.structs.replace(of.pod.metadata, name=name, uid=name)
    return PodInfo.of(msgspec.structs.replace(of.pod, metadata=meta))


def scores_by_name(names: list[str], scores: list[list[int]]) -> dict[str, tuple[int, ...]]:
    """Return each node's per-plugin scores."""
    return dict(zip(names, zip(*scores, strict=True), strict=True)) if names else {}


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(12))
def test_columnar_scheduling_matches_per_node_plugins(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster()
    add_volumes(cluster)
    add_devices(cluster)
    for number in range(20):
        cluster.set_node(random_node(f"n{number}", rng))
    cluster.owners.set_service("default", "x", {"app": "x"})
    profile = random_profile(cluster, rng)
    nominations = Nominations(cluster)
    unschedulable: list[PodInfo] = []
    nomination_rate = rng.choice([0.0, 0.3])
    for number, info in enumerate(pods_with_churn(cluster, rng)):
        # retry an identical pod, possibly on an unchanged cluster
        if unschedulable and rng.random() < 0.4:
            info = clone_pod(rng.choice(unschedulable[-2:]), f"twin-{number}")
        expected = schedule(
            info, cluster.snapshot(), profile, random.Random(1), nominations.rejection
        )
        actual = cluster.view(Columns).decide(info, profile, nominations, random.Random(1))
        if not any(each.prefilter(info) for each in profile.prefilters):
            explained = [
                evaluate_nodes(info, profile, cluster.snapshot(), nominations),
                cluster.view(Columns).evaluate(info, profile, nominations),
            ]
            assert explained[0][0].keys() == explained[1][0].keys()
            assert scores_by_name(*explained[0][1:]) == scores_by_name(*explained[1][1:])
        if isinstance(expected, Unschedulable):
            assert isinstance(actual, Unschedulable)
            unschedulable.append(info)
            assert actual.rejections.keys() == expected.rejections.keys()
            # the reason may differ on nodes with nominated pods
            nominated = nominations.nodes_with_pods_ahead(info)
            for name in expected.rejections.keys() - nominated:
                assert actual.rejections[name] == expected.rejections[name]
            if not nominated:
                assert (actual.message, actual.plugins) == (expected.message, expected.plugins)
            if rng.random() < nomination_rate and len(cluster.snapshot()):
                nominations.set(info, rng.choice(cluster.snapshot()).name)
            continue
        assert isinstance(actual, Assigned)
        assert dict(actual.totals) == dict(expected.totals)
        assert actual.totals[actual.node] == max(expected.totals.values())
        cluster.assume(info, actual.node)
