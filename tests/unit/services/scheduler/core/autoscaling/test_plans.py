"""The node autoscaler's decisions."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.contracts import local_volumes
from pybernetes.contracts.node_autoscaling import (
    SAFE_TO_EVICT,
    SAFE_TO_EVICT_LOCAL_VOLUMES,
    SCALE_DOWN_DISABLED,
    SCALE_DOWN_FAILED,
    TO_BE_DELETED,
)
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.services.scheduler.core.autoscaling import drain, scale_down, scale_up
from pybernetes.services.scheduler.core.autoscaling.scale_down import Policy, ScaleDown
from pybernetes.services.scheduler.core.autoscaling.scale_up import ScaleUp
from pybernetes.services.scheduler.core.autoscaling.simulation import Simulation
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.disruption_budgets import PdbIndex
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from tests.support.builders import node_tree, pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
POLICY = Policy(delay_s=60, threshold=0.5)
HOSTNAME = "kubernetes.io/hostname"
WEB = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": HOSTNAME}
SPREAD: Any = {
    "topologySpreadConstraints": [{**WEB, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
}
CREATED = {"creationTimestamp": NOW.isoformat()}
ENDING = {"deletionTimestamp": NOW.isoformat()}


def node(number: int, drained_s: int | None = None, **annotations: str) -> Node:
    name = f"n-{number}"
    since = int(NOW.timestamp()) - (drained_s or 0)
    taints = [] if drained_s is None else [f"{TO_BE_DELETED}={since}:NoSchedule"]
    labels = {HOSTNAME: name, "zone": "ab"[(number - 1) % 2]}
    tree = node_tree(name, labels=labels, taints=taints, cpu="1")
    tree["metadata"]["annotations"] = annotations
    return msgspec.convert(tree, Node)


def pod(
    name: str,
    cpu: str,
    on: int = 0,
    *,
    owner: str = "ReplicaSet",
    meta: Mapping[str, Any] = {},
    reason: str = "Unschedulable",
    **spec: Any,
) -> Pod:
    tree = pod_tree(
        name,
        uid=name,
        labels={"app": "web"},
        requests={"cpu": cpu},
        node=f"n-{on}" * bool(on),
        **spec,
    )
    references = [{"kind": owner, "uid": owner, "controller": True}] * bool(owner)
    tree["metadata"] |= {"ownerReferences": references, **meta}
    tree["status"]["conditions"] = [{"type": "PodScheduled", "status": "False", "reason": reason}]
    return msgspec.convert(tree, Pod)


class World:
    """A group with the minimum 1, whose nodes have one CPU."""

    def __init__(self, nodes: Sequence[Node], *pods: Pod, maximum: int = 9) -> None:
        self.cluster = Cluster()
        self.pdbs = PdbIndex()
        for each in nodes:
            self.cluster.set_node(each)
        for one in pods:
            self.cluster.set_pod(one)
        self.terminating = {
            x.metadata.uid: end for x in pods if (end := x.metadata.deletion_timestamp)
        }
        self.group = NodeGroup(
            "n",
            1,
            maximum,
            set(range(1, len(nodes) + 1)),
            lambda n: msgspec.to_builtins(node(n)),
            zones=2,
        )
        self.simulation = Simulation(
            self.cluster, {"": profile_of(self.cluster, ProfileSettings())}
        )

    def up(self, *pending: Pod, daemon_cpu: str = "") -> ScaleUp:
        def daemons(new: Node) -> list[Pod]:
            return [pod(new.metadata.name, daemon_cpu, owner="DaemonSet")] if daemon_cpu else []

        before = self._placement()
        result = scale_up.plan(
            self.simulation,
            map(PodInfo.of, pending),
            [self.group],
            daemons,
            terminating=self.terminating,
            now=NOW,
        )
        self.simulation.undo()
        assert self._placement() == before
        return result

    def down(self, unneeded_s: int = 60, up: ScaleUp | None = None) -> ScaleDown:
        before = self._placement()
        result = scale_down.plan(
            self.simulation,
            up or ScaleUp(),
            [self.group],
            lambda _node: (),
            self.pdbs,
            POLICY,
            since=dict.fromkeys(before, NOW - timedelta(seconds=unneeded_s)),
            now=NOW,
        )
        self.simulation.undo()
        assert self._placement() == before
        return result

    def _placement(self) -> dict[str, set[str]]:
        return {each.name: set(each.pods) for each in self.cluster.snapshot()}


def names(objects: Sequence[Node | Pod]) -> list[str]:
    return [each.metadata.name for each in objects]


def test_pending_pods_are_packed_largest_first_and_use_existing_room() -> None:
    pods = [pod(f"p{i}", cpu) for i, cpu in enumerate(["300m"] * 3 + ["700m"] * 3)]
    assert World([node(1)]).up(*pods).added == {"n": {2, 3}}


def test_daemon_set_pods_take_room_on_new_nodes() -> None:
    world = World([node(1)], pod("full", "1", 1))
    pods = [pod("a", "500m"), pod("b", "500m")]
    assert world.up(*pods).added == {"n": {2}}
    assert world.up(*pods, daemon_cpu="100m").added == {"n": {2, 3}}


def test_anti_affinity_gives_each_pod_a_node() -> None:
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [WEB]}}
    pods = [pod(name, "1m", affinity=affinity) for name in "abc"]
    assert World([node(1)]).up(*pods).added == {"n": {2, 3}}


def test_a_pod_gets_a_node_in_its_zone() -> None:
    world = World([node(1)], pod("full", "1", 1))
    assert world.up(pod("a", "1", nodeSelector={"zone": "a"})).added == {"n": {3}}


def test_a_pod_that_the_scheduler_has_not_tried_gets_no_node() -> None:
    assert World([node(1)], pod("full", "1", 1)).up(pod("a", "1", reason="")) == ScaleUp()


def test_refusals_name_the_filter_or_the_maximum() -> None:
    result = World([node(1)], maximum=2).up(pod("huge", "2"), *(pod(name, "1") for name in "abc"))
    assert result.added == {"n": {2}}
    assert [(each.metadata.name, why) for each, why in result.refused] == [
        ("huge", 'group "n": Insufficient cpu'),
        ("c", 'group "n": max node group size reached (2)'),
    ]


@pytest.mark.core
def test_empty_nodes_above_the_minimum_go_together_after_the_delay() -> None:
    world = World([node(1), node(2), node(3), node(4)], pod("agent", "900m", 2, owner="DaemonSet"))
    assert world.down(59).taint == []
    assert names(world.down(up=ScaleUp(awaited={"n-4"})).taint) == ["n-2", "n-3"]


def test_nodes_with_pods_are_drained_one_at_a_time() -> None:
    result = World([node(1), node(2), node(3)], pod("a", "100m", 2), pod("b", "100m", 3)).down()
    assert (names(result.taint), set(result.since)) == (["n-2"], {"n-2", "n-3"})


def test_a_node_that_takes_the_pods_of_another_stays() -> None:
    pods = pod("full", "1", 1), pod("a", "100m", 2), pod("b", "200m", 3)
    assert set(World([node(1), node(2), node(3)], *pods).down().since) == {"n-2"}


@pytest.mark.parametrize(
    ("kept", "status"),
    [
        (pod("a", "500m", 2), "its pods request 50% or more"),
        (pod("a", "1m", 2, owner=""), "pod default/a has no controller"),
        (pod("a", "1m", 2, meta={"annotations": {SAFE_TO_EVICT: "false"}}), "safe-to-evict=false"),
        (pod("a", "1m", 2, nodeSelector={"zone": "b"}), "pod default/a fits on no other node"),
        (pod("a", "1m", 2, tolerations=[{"operator": "Exists"}]), "so it could return"),
        (pod("a", "1m", 2, owner="", meta={"annotations": {SAFE_TO_EVICT: "true"}}), "drained"),
    ],
)
def test_pods_that_keep_their_node(kept: Pod, status: str) -> None:
    result = World([node(1), node(2)], kept).down()
    assert status in result.statuses["n-2"]
    assert bool(result.taint) == (status == "drained")


@pytest.mark.parametrize(
    ("annotations", "status"),
    [
        ({}, "local storage in its volume cache"),
        ({SAFE_TO_EVICT_LOCAL_VOLUMES: "cache"}, "local storage in its volume logs"),
        ({SAFE_TO_EVICT_LOCAL_VOLUMES: "cache,logs"}, "drained"),
        ({SAFE_TO_EVICT: "true"}, "drained"),
    ],
)
def test_local_storage_keeps_a_node_unless_it_is_safe_to_evict(annotations, status):
    volumes = [
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "cache", "emptyDir": {}},
        {"name": "logs", "hostPath": {"path": "/logs"}},
    ]
    kept = pod("a", "1m", 2, meta={"annotations": annotations}, volumes=volumes)
    result = World([node(1), node(2)], kept).down()
    assert status in result.statuses["n-2"]
    assert bool(result.taint) == (status == "drained")


def test_the_annotation_and_a_local_volume_keep_a_node_and_end_its_drain() -> None:
    world = World([node(1), node(2, None, **{SCALE_DOWN_DISABLED: "true"}), node(3, 5)])
    volume = {"metadata": {"name": "data", "labels": {local_volumes.NODE: "n-3"}}}
    world.cluster.volumes.set_volume(msgspec.convert(volume, PersistentVolume))
    result = world.down()
    assert (result.taint, result.remove, names(result.untaint)) == ([], [], ["n-3"])
    assert result.statuses["n-3"] == "it holds the local PersistentVolume data"


@pytest.mark.parametrize(("drained_s", "evicted"), [(None, []), (5, ["a"]), (121, [])])
def test_an_exhausted_pdb_prevents_a_drain_and_ends_one_only_in_time(
    drained_s: int | None, evicted: list[str]
) -> None:
    world = World([node(1), node(2, drained_s)], pod("a", "1m", 2))
    tree = {"metadata": {"namespace": "default"}, "spec": {"selector": {}}}
    world.pdbs["default/web"] = msgspec.convert(tree, PodDisruptionBudget)
    result = world.down(drained_s or 60)
    assert (result.taint, names(result.evict)) == ([], evicted)
    assert bool(result.untaint) == (drained_s == 121)


def test_an_unready_pod_keeps_no_node_if_its_pdb_always_allows_its_eviction() -> None:
    world = World([node(1), node(2)], pod("a", "1m", 2))
    spec = {"selector": {}, "unhealthyPodEvictionPolicy": "AlwaysAllow"}
    tree = {"metadata": {"namespace": "default"}, "spec": spec}
    world.pdbs["default/web"] = msgspec.convert(tree, PodDisruptionBudget)
    assert names(world.down().taint) == ["n-2"]


def test_a_drain_evicts_the_workload_then_the_daemons_then_removes_the_node() -> None:
    nodes = [node(1), node(2, 5)]
    daemon = pod("agent", "1m", 2, owner="DaemonSet")
    ending = pod("a", "1m", 2, meta=ENDING)
    steps = [[pod("a", "1m", 2), daemon], [ending, daemon], [daemon], []]
    results = [World(nodes, *pods).down(0) for pods in steps]
    assert [(names(each.evict), names(each.remove)) for each in results] == [
        (["a"], []),
        ([], []),
        (["agent"], []),
        ([], ["n-2"]),
    ]


def test_a_replacement_that_waits_for_the_drained_node_to_go_gets_no_node() -> None:
    nodes = [node(1), node(2, 5)]
    stays = pod("a", "1m", 1, **SPREAD)
    assert names(World(nodes, stays, pod("b", "1m", 2, **SPREAD)).down().evict) == ["b"]
    result = World(nodes, stays).up(pod("c", "1m", **SPREAD))
    assert (result.added, result.awaited) == ({}, {"n-1"})


def test_pods_that_must_move_together_keep_their_node_if_a_pdb_allows_only_one() -> None:
    pods = [pod(f"p{each}", "1m", 1 + each % 2, **SPREAD) for each in range(4)]
    world = World([node(1), node(2)], *pods)
    assert names(world.down().taint) == ["n-2"]
    tree = {
        "metadata": {"namespace": "default"},
        "spec": {"selector": {}},
        "status": {"disruptionsAllowed": 1},
    }
    world.pdbs["default/web"] = msgspec.convert(tree, PodDisruptionBudget)
    assert "would have to move together" in world.down().statuses["n-2"]


def test_a_draining_node_is_taken_back_before_another_is_added() -> None:
    world = World([node(1), node(2, 5)], pod("full", "1", 1))
    up = world.up(pod("a", "1"))
    assert (up.added, names(world.down(up=up).untaint)) == ({}, ["n-2"])


@pytest.mark.parametrize(("left_s", "added"), [(30, {}), (600, {"n": {2}}), (-60, {"n": {2}})])
def test_a_pod_waits_only_for_one_that_is_about_to_end(left_s: int, added: object) -> None:
    meta = {"deletionTimestamp": (NOW + timedelta(seconds=left_s)).isoformat()}
    assert World([node(1)], pod("old", "1", 1, meta=meta)).up(pod("a", "1")).added == added


def test_an_empty_node_stays_if_a_pending_pod_would_get_it_again() -> None:
    tainted = msgspec.convert(node_tree("n-2", taints=["startup=yes:NoSchedule"], cpu="1"), Node)
    world = World([node(1), tainted], pod("full", "1", 1), maximum=2)
    assert names(world.down().taint) == ["n-2"]
    assert world.down(up=world.up(pod("a", "1"))).taint == []


def test_a_pod_is_evicted_once_the_previous_one_has_been_replaced() -> None:
    nodes = [node(1), node(2, 5)]
    pods = [pod("a", "2m", 2), pod("b", "1m", 2)]
    world = World(nodes, *pods)
    assert names(world.down().evict) == ["a"]
    assert world.down(up=world.up(pod("new", "1m", meta=CREATED))).evict == []
    assert (
        World(nodes, *pods, pod("c", "1m", 2, owner="StatefulSet", meta=ENDING)).down().evict == []
    )


def test_a_drain_that_is_given_up_is_not_repeated_until_the_workloads_change() -> None:
    returned = pod("a", "1m", 2, meta=CREATED)
    result = World([node(1), node(2, 5)], returned).down()
    assert result.statuses["n-2"] == "pod default/a was put on it during the drain"
    nodes = [node(1), node(2, None, **{SCALE_DOWN_FAILED: result.workloads_checksum})]
    assert World(nodes, returned).down().taint == []
    assert names(World(nodes, returned, pod("b", "1m", 1)).down().taint) == ["n-2"]


def test_a_node_stays_if_the_last_placement_of_its_pods_leaves_one_without_room() -> None:
    def spread(app: str, key: str, skew: int) -> dict[str, Any]:
        return {
            "labelSelector": {"matchLabels": {"app": app}},
            "topologyKey": key,
            "maxSkew": skew,
            "whenUnsatisfiable": "DoNotSchedule",
        }

    def replicas(app: str, cpu: str, on: Sequence[int], *constraints: object) -> list[Pod]:
        spec: Any = {"topologySpreadConstraints": constraints}
        meta = {"labels": {"app": app}}
        return [
            pod(f"{app}-{index}", cpu, number, owner=app, meta=meta, **spec)
            for index, number in enumerate(on)
        ]

    # n-1, n-3 and n-5 are in zone a, and n-2 is in zone b. n-4 is alone in its zone, so the zone
    # constraints hold its pods until it is gone.
    drained = node(4)
    metadata = msgspec.structs.replace(drained.metadata, labels={HOSTNAME: "n-4", "zone": "c"})
    nodes = [*map(node, (1, 2, 3, 5)), msgspec.structs.replace(drained, metadata=metadata)]
    web_constraints = spread("web", "zone", 1), spread("web", HOSTNAME, 2)
    world = World(
        nodes,
        *replicas("web", "100m", (1, 2, 2, 4, 4, 5), *web_constraints),
        *replicas("rival", "300m", (2, 3, 4), spread("rival", "zone", 1)),
        *replicas("filler", "700m", (1, 5)),
    )
    info = world.cluster.node("n-4")
    assert info is not None
    # If the first web pod goes to n-3, the second fits on n-2. If it goes to n-1, which is tried
    # first but has no room beside the rival, the second fits nowhere.
    result = drain.predict(world.simulation, info, ["n-2", "n-3", "n-5", "n-1"])
    assert isinstance(result, PodInfo)
    assert result.uid == "web-4"
