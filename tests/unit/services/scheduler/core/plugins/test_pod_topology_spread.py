"""The plugin PodTopologySpread, on a cluster of two zones."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery import labels
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.pod_topology_spread import (
    NO_LABEL,
    UNEVEN,
    PodTopologySpread,
)
from tests.support.builders import node, pod

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
WEB = {"matchLabels": {"app": "web"}}


def cluster(*node_names: str, **more: Any) -> Cluster:
    """Nodes a1 and a2 in zone a, b1 in zone b; a `web` pod on each of `node_names`."""
    cache = Cluster()
    for name in ("a1", "a2", "b1"):
        cache.set_node(node(name, labels={HOST: name, ZONE: name[0]}, **more.get(name, {})))
    for number, node_name in enumerate(node_names):
        cache.set_pod(pod(f"web-{number}", labels={"app": "web"}, node=node_name))
    return cache


def web(*constraints: dict[str, Any], **fields: Any) -> Pod:
    defaults = {"maxSkew": 1, "labelSelector": WEB, "whenUnsatisfiable": "DoNotSchedule"}
    spread = [defaults | each for each in constraints]
    return pod("new", labels={"app": "web"}, topologySpreadConstraints=spread, **fields)


def reasons(cache: Cluster, incoming: Pod) -> dict[str, str]:
    plugin = PodTopologySpread(cache)
    info = PodInfo.of(incoming)
    by_node = {each.name: plugin.filter(info, each) for each in cache.snapshot()}
    return {
        name: rejection.reasons[0] for name, rejection in by_node.items() if rejection is not None
    }


def scores(cache: Cluster, incoming: Pod) -> dict[str, int]:
    plugin = PodTopologySpread(cache)
    info = PodInfo.of(incoming)
    nodes = cache.snapshot()
    plugin.prescore(info, nodes)
    return dict(plugin.normalise({each.name: plugin.score(info, each) for each in nodes}))


def test_zone_counts_differ_by_at_most_max_skew() -> None:
    zone = {"topologyKey": ZONE}
    assert reasons(cluster(), web(zone)) == {}
    assert reasons(cluster("a1"), web(zone)) == {"a1": UNEVEN, "a2": UNEVEN}
    assert reasons(cluster("a1"), web(zone | {"maxSkew": 2})) == {}
    assert reasons(cluster("a1", "b1"), web(zone)) == {}


def test_all_constraints_apply_and_nodes_need_all_topology_keys() -> None:
    cache = cluster("a1", "b1")
    cache.set_node(node("c1", labels={HOST: "c1"}))
    rejected = reasons(cache, web({"topologyKey": ZONE}, {"topologyKey": HOST}))
    assert rejected == {"a1": UNEVEN, "b1": UNEVEN, "c1": NO_LABEL}


def test_global_minimum_is_zero_below_min_domains() -> None:
    incoming = web({"topologyKey": ZONE, "minDomains": 3})
    assert set(reasons(cluster("a1", "b1"), incoming)) == {"a1", "a2", "b1"}


def test_node_affinity_and_taints_policies_select_the_eligible_domains() -> None:
    cache = cluster("a1")
    zone = {"topologyKey": ZONE}
    pinned = {"nodeSelector": {ZONE: "a"}}
    assert reasons(cache, web(zone, **pinned)) == {}
    assert set(reasons(cache, web(zone | {"nodeAffinityPolicy": "Ignore"}, **pinned))) == {
        "a1",
        "a2",
    }
    tainted = cluster("a1", b1={"taints": ["gpu=yes:NoSchedule"]})
    assert set(reasons(tainted, web(zone))) == {"a1", "a2"}
    assert reasons(tainted, web(zone | {"nodeTaintsPolicy": "Honor"})) == {}


def test_terminating_pods_other_namespaces_and_removed_nodes_are_ignored() -> None:
    cache = cluster("a1")
    incoming = web({"topologyKey": ZONE})
    terminating = pod("web-0", labels={"app": "web"}, node="a1")
    meta = msgspec.structs.replace(
        terminating.metadata, deletion_timestamp=datetime(2026, 1, 1, tzinfo=UTC)
    )
    cache.set_pod(msgspec.structs.replace(terminating, metadata=meta))
    cache.set_pod(pod("far", labels={"app": "web"}, namespace="other", node="a1"))
    assert reasons(cache, incoming) == {}
    cache.set_pod(pod("web-1", labels={"app": "web"}, node="a1"))
    assert set(reasons(cache, incoming)) == {"a1", "a2"}
    cache.remove_node("b1")
    assert reasons(cache, incoming) == {}


def test_schedule_anyway_constraint_scores_but_does_not_filter() -> None:
    soft = {"topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway"}
    cache = cluster("a1", "a2", "a2", "b1")
    assert reasons(cache, web(soft)) == {}
    assert scores(cache, web(soft)) == {"a1": 25, "a2": 25, "b1": 100}
    cache.set_node(node("c1"))
    assert scores(cache, web(soft))["c1"] == 0
    assert scores(cache, web()) == dict.fromkeys(("a1", "a2", "b1", "c1"), 0)


@pytest.mark.parametrize("by", ["service", "apps/v1", "example.com/v1"])
def test_default_constraints_spread_pods_of_a_service_or_controller(by: str) -> None:
    cache = cluster("a1", "a1")
    incoming = pod("new", labels={"app": "web"})
    if by == "service":
        cache.owners.set_service("default", "web", {"app": "web"})
    else:
        cache.owners.set_controller("ReplicaSet", "default", "web", labels.from_label_selector(WEB))
        owner = OwnerReference(api_version=by, kind="ReplicaSet", name="web", controller=True)
        meta = msgspec.structs.replace(incoming.metadata, owner_references=(owner,))
        incoming = msgspec.structs.replace(incoming, metadata=meta)
    node_scores = scores(cache, incoming)
    is_spread = node_scores["b1"] == 100 > node_scores["a2"] > node_scores["a1"]
    assert is_spread == (by != "example.com/v1")


@pytest.mark.parametrize(("revision", "rejected"), [("1", {"a1", "a2"}), ("2", set())])
def test_match_label_keys_count_only_pods_with_the_same_values(revision, rejected) -> None:
    cache = cluster()
    cache.set_pod(pod("old", labels={"app": "web", "revision": "1"}, node="a1"))
    incoming = web({"topologyKey": ZONE, "matchLabelKeys": ["revision", "absent"]})
    incoming.metadata.labels["revision"] = revision
    assert set(reasons(cache, incoming)) == rejected
