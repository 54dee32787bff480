"""The scheduler cache: node and pod events, and assumed pods."""

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import labels
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import Change, PodInfo
from pybernetes.services.scheduler.core.pod_counts import NODE, CountQuery
from pybernetes.services.scheduler.core.pod_terms import Term
from tests.support.builders import node, pod, pod_tree


def load(cluster: Cluster) -> dict[str, dict[str, int]]:
    return {info.name: dict(info.requested) for info in cluster.snapshot()}


def test_an_assumed_pod_counts_until_it_is_forgotten() -> None:
    cluster = Cluster()
    assert cluster.set_node(node("a")) == {Change.NODE_ADDED}
    cluster.assume(PodInfo.of(pod("web", requests={"cpu": "1"})), "a")
    assert load(cluster) == {"a": {"cpu": 1000}}
    assert cluster.forget("web") == {Change.POD_REMOVED}
    assert load(cluster) == {"a": {}}


def test_confirmed_pod_is_not_forgotten() -> None:
    cluster = Cluster()
    cluster.set_node(node("a"))
    cluster.assume(PodInfo.of(pod("web", requests={"cpu": "1"})), "a")
    assert cluster.set_pod(pod("web", requests={"cpu": "1"}, node="a")) == {Change.POD_ADDED}
    assert not cluster.is_assumed("web")
    assert cluster.forget("web") == frozenset()
    assert load(cluster) == {"a": {"cpu": 1000}}


def test_assumed_pod_moves_to_the_node_that_it_was_bound_to() -> None:
    cluster = Cluster()
    for name in ("a", "b"):
        cluster.set_node(node(name))
    cluster.assume(PodInfo.of(pod("web", requests={"cpu": "1"})), "a")
    moved = cluster.set_pod(pod("web", requests={"cpu": "1"}, node="b"))
    assert moved == {Change.POD_REMOVED, Change.POD_ADDED}
    assert load(cluster) == {"a": {}, "b": {"cpu": 1000}}
    assert cluster.node_of("web") == "b"


def test_pods_may_be_cached_before_their_node_is_added_and_after_removal() -> None:
    cluster = Cluster()
    cluster.set_pod(pod("web", requests={"cpu": "1"}, node="a"))
    assert load(cluster) == {}
    cluster.set_node(node("a"))
    assert load(cluster) == {"a": {"cpu": 1000}}
    cluster.remove_node("a")
    assert load(cluster) == {}
    assert cluster.remove_pod("web") == {Change.POD_REMOVED}
    assert cluster.remove_pod("web") == frozenset()


def test_node_updates_yield_cluster_events_but_heartbeats_do_not() -> None:
    cluster = Cluster()
    cluster.set_node(node("a"))
    assert cluster.set_node(node("a")) == frozenset()
    assert cluster.set_node(node("a", labels={"x": "y"})) == {Change.NODE_LABELS}
    changed = node("a", labels={"x": "y"}, unschedulable=True, cpu="8")
    assert cluster.set_node(changed) == {Change.NODE_TAINTS, Change.NODE_ALLOCATABLE}


def test_resize_yields_pod_removed_only_if_a_request_decreases() -> None:
    cluster = Cluster()
    cluster.set_node(node("a"))
    cluster.set_pod(pod("web", requests={"cpu": "1", "memory": "2Gi"}, node="a"))
    more = pod("web", requests={"cpu": "2", "memory": "2Gi"}, node="a")
    assert cluster.set_pod(more) == frozenset()
    less = pod("web", requests={"cpu": "3", "memory": "1Gi"}, node="a")
    assert cluster.set_pod(less) == {Change.POD_REMOVED}
    assert load(cluster) == {"a": {"cpu": 3000, "memory": 1 << 30}}


def test_a_deleted_namespace_leaves_nothing_in_the_cache() -> None:
    cluster = Cluster()
    name = "short-lived"
    cluster.set_node(node("a"))
    cluster.counts.set_namespace(name, {"team": "a"})
    cluster.owners.set_service(name, "web", {"app": "web"})
    cluster.set_pod(pod("web", namespace=name, node="a"))
    query = CountQuery((Term(NODE, labels.EVERYTHING, frozenset({name})),))
    assert cluster.counts.count_matching(query) == {NODE: {"a": 1}}
    cluster.counts.remove_namespace(name)
    cluster.remove_pod("web")
    cluster.owners.set_service(name, "web", {})
    assert name not in repr([vars(cluster.counts), vars(cluster.owners)])


def test_a_pod_that_is_being_resized_holds_the_larger_size_unless_that_is_infeasible() -> None:
    cluster = Cluster()
    cluster.set_node(node("a"))

    def resize(wanted, allocated, running, reason="Deferred"):
        tree = pod_tree("web", uid="web", requests={"cpu": wanted}, node="a")
        sizes = {
            "allocatedResources": {"cpu": allocated},
            "resources": {"requests": {"cpu": running}},
        }
        tree["status"]["containerStatuses"] = [{"name": "main", **sizes}]
        tree["status"]["conditions"] = [{"type": "PodResizePending", "reason": reason}]
        return cluster.set_pod(msgspec.convert(tree, Pod)), load(cluster)["a"]["cpu"]

    assert resize("3", "3", "3") == ({Change.POD_ADDED}, 3000)
    assert resize("500m", "3", "3") == resize("500m", "500m", "3") == (set(), 3000)
    assert resize("500m", "500m", "500m") == ({Change.POD_REMOVED}, 500)
    assert resize("9", "500m", "500m") == (set(), 9000)
    assert resize("9", "500m", "500m", "Infeasible") == ({Change.POD_REMOVED}, 500)


def test_pod_level_hugepages_are_requested() -> None:
    info = PodInfo.of(pod("web", resources={"requests": {"hugepages-2Mi": "4Mi"}}))
    assert info.requests == {"hugepages-2Mi": 4 << 20}
