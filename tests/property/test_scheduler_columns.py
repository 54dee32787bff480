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
from pybernetes.services.scheduler.core.explain import judge
from pybernetes.services.scheduler.core.framework import (
    Change,
    NodeInfo,
    PodInfo,
    Profile,
    Rejection,
    scaled,
)
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins import profile_of
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable, schedule
from pybernetes.services.scheduler.core.settings import ProfileSettings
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
from tests.support.builders import node, pod

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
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


class Own:
    """A plugin without a columnar implementation."""

    name = "Own"
    wakes_on = frozenset({Change.NODE_LABELS})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        return Rejection(self.name, ("no",)) if node.labels["rank"] == "3" else None

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        return len(node.pods)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scaled(scores)


def a_profile(cluster: Cluster, rng: random.Random) -> Profile:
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
    own, filters = Own(), list(profile.filters)
    filters.insert(rng.randrange(len(filters)), own)
    return replace(profile, filters=tuple(filters), scores=(*profile.scores, (own, 2)))


def a_node(name: str, rng: random.Random) -> Any:
    labels = {HOST: name, "disk": rng.choice(["ssd", "hdd"]), "rank": str(rng.randrange(5))}
    if rng.random() < 0.9:
        labels[ZONE] = rng.choice("abc")
    more = {GPU: str(rng.randrange(4))} if rng.random() < 0.3 else {}
    made = node(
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
    status = msgspec.to_builtins(made.status) | {"images": images}
    return msgspec.structs.replace(made, status=msgspec.convert(status, type(made.status)))


def a_term(rng: random.Random) -> dict[str, Any]:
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
    wishes = [{"weight": rng.randint(1, 9), "preference": term} for term in [*terms, {}]]
    return {
        REQUIRED: {"nodeSelectorTerms": terms} if rng.random() < 0.5 else None,
        PREFERRED: wishes[: rng.randrange(4)],
    }


def pod_affinity(rng: random.Random) -> dict[str, Any]:
    wishes = [{"weight": rng.randint(1, 9), "podAffinityTerm": a_term(rng)}]
    return {
        REQUIRED: [a_term(rng) for _ in range(rng.choice([0, 0, 1, 2]))],
        PREFERRED: wishes * rng.randrange(2),
    }


def a_spread(rng: random.Random) -> dict[str, Any]:
    return {
        "maxSkew": rng.randint(1, 2),
        "topologyKey": rng.choice([HOST, ZONE, "disk"]),
        "whenUnsatisfiable": rng.choice(["DoNotSchedule", "ScheduleAnyway"]),
        "labelSelector": {"matchLabels": {"app": rng.choice("xyz")}},
        "nodeTaintsPolicy": rng.choice(["Honor", "Ignore"]),
        "nodeAffinityPolicy": rng.choice(["Honor", "Ignore"]),
        "minDomains": rng.choice([None, None, 3]),
    }


def a_pod(name: str, rng: random.Random) -> PodInfo:
    some = {
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "a", "operator": "Exists"}, {"key": "e", "operator": "Exists"}],
        "affinity": {
            "nodeAffinity": node_affinity(rng),
            "podAffinity": pod_affinity(rng),
            "podAntiAffinity": pod_affinity(rng),
        },
        "topologySpreadConstraints": [a_spread(rng) for _ in range(rng.randint(1, 2))],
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
    wanted = rng.sample(list(requests), rng.choice([0, 1, 1, 2, 2, 3]))
    made = pod(
        name,
        labels={"app": rng.choice("xyz")},
        requests={key: requests[key] for key in wanted},
        priority=rng.randrange(3),
        **spec,
    )
    if rng.random() < 0.1:
        port = {"containerPort": 80, "hostPort": rng.choice([80, 81])}
        container = msgspec.to_builtins(made.spec.containers[0]) | {"ports": [port]}
        tree = msgspec.to_builtins(made)
        tree["spec"]["containers"] = [container]
        made = msgspec.convert(tree, type(made))
    return PodInfo.of(made)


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
        claim = {"metadata": metadata | bound, "spec": {"volumeName": name}}
        cluster.volumes.set_volume(msgspec.convert(volume, PersistentVolume))
        cluster.volumes.set_claim(msgspec.convert(claim, PersistentVolumeClaim))


def add_devices(cluster: Cluster) -> None:
    """Add one device on each of three nodes, and ResourceClaims for one device each."""
    cluster.devices.set_class(msgspec.convert({"metadata": {"name": "any"}}, DeviceClass))
    for name in ("n1", "n4", "n7"):
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": "d", "pool": pool, "nodeName": name, "devices": [{"name": "one"}]}
        tree = {"metadata": {"name": name}, "spec": spec}
        cluster.devices.set_slice(msgspec.convert(tree, ResourceSlice))
    one = {"deviceClassName": "any", "allocationMode": "ExactCount", "count": 1}
    for name in "pqrstu":
        spec = {"devices": {"requests": [{"name": "r", "exactly": one}]}}
        meta = {"name": name, "namespace": "default", "uid": name}
        made = msgspec.convert({"metadata": meta, "spec": spec}, ResourceClaim)
        cluster.devices.set_claim(made)


def happen(cluster: Cluster, rng: random.Random) -> Iterator[PodInfo]:
    """Yield pods to schedule, randomly changing the cluster between them."""
    for number in range(40):
        is_quiet = rng.random() < 0.3
        for _ in range(0 if is_quiet else rng.randrange(4)):
            place = f"n{rng.randrange(30)}"
            if rng.random() < 0.2:
                cluster.remove_node(place)
            else:
                cluster.set_node(a_node(place, rng))
        pods = [uid for each in cluster.snapshot() for uid in each.pods]
        for uid in rng.sample(pods, 0 if is_quiet else min(len(pods), rng.randrange(3))):
            cluster.remove_pod(uid)
        yield a_pod(f"pod-{number}", rng)


def twin(of: PodInfo, name: str) -> PodInfo:
    """Return another pod with the same template."""
    meta = msgspec.structs.replace(of.pod.metadata, name=name, uid=name)
    return PodInfo.of(msgspec.structs.replace(of.pod, metadata=meta))


def scores_by_name(names: list[str], scores: list[list[int]]) -> dict[str, tuple[int, ...]]:
    """Return each node's per-plugin scores."""
    return dict(zip(names, zip(*scores, strict=True), strict=True)) if names else {}


@pytest.mark.parametrize("seed", range(12))
def test_columns_and_plugins_say_the_same(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster()
    add_volumes(cluster)
    add_devices(cluster)
    for number in range(20):
        cluster.set_node(a_node(f"n{number}", rng))
    cluster.owners.set_service("default", "x", {"app": "x"})
    profile = a_profile(cluster, rng)
    nominations = Nominations(cluster)
    refused: list[PodInfo] = []
    promises = rng.choice([0.0, 0.3])
    for number, info in enumerate(happen(cluster, rng)):
        # retry an identical pod, possibly on an unchanged cluster
        if refused and rng.random() < 0.4:
            info = twin(rng.choice(refused[-2:]), f"twin-{number}")
        one = schedule(info, cluster.snapshot(), profile, random.Random(1), nominations.rejection)
        same = cluster.view(Columns).decide(info, profile, nominations, random.Random(1))
        if not any(each.prefilter(info) for each in profile.prefilters):
            explained = [
                judge(info, profile, cluster.snapshot(), nominations),
                cluster.view(Columns).judge(info, profile, nominations),
            ]
            assert explained[0][0].keys() == explained[1][0].keys()
            assert scores_by_name(*explained[0][1:]) == scores_by_name(*explained[1][1:])
        if isinstance(one, Unschedulable):
            assert isinstance(same, Unschedulable)
            refused.append(info)
            assert same.rejections.keys() == one.rejections.keys()
            # the reason may differ on nodes with nominated pods
            promised = nominations.ahead_of(info)
            for name in one.rejections.keys() - promised:
                assert same.rejections[name] == one.rejections[name]
            if not promised:
                assert (same.message, same.plugins) == (one.message, one.plugins)
            if rng.random() < promises and len(cluster.snapshot()):
                nominations.set(info, rng.choice(cluster.snapshot()).name)
            continue
        assert isinstance(same, Assigned)
        assert dict(same.totals) == dict(one.totals)
        assert same.totals[same.node] == max(one.totals.values())
        cluster.assume(info, same.node)
