"""The controllers that watch nodes: lifecycle, taint eviction, PodGC and TTL."""

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import errors, well_known
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.nodes import pod_gc, ttl
from tests.support.simulated_cluster.manifests import pod, ready

ILL = {"taints": [{"key": "ill", "effect": "NoExecute"}]}


def renew(cluster, *names, times=1):
    for _ in range(times):
        for name in names:
            spec = {"renewTime": f"{cluster.clock.now():%FT%T.%fZ}", "leaseDurationSeconds": 40}
            cluster.put(Lease, name, namespace="kube-node-lease", spec=spec)
        cluster.wait(10)


def effects(cluster, name):
    return sorted(each.effect for each in cluster.get(Node, name).spec.taints)


def terminating(cluster):
    return [each.metadata.name for each in cluster.all(Pod) if each.metadata.deletion_timestamp]


@pytest.fixture
def monitored(start):
    cluster = start(
        "node-lifecycle", "taint-eviction", node_monitor_grace_s=40, default_toleration_s=30
    )
    for name in "ab":
        cluster.put(Node, name, status=ready())
        cluster.put(Pod, name, **pod(name))
    renew(cluster, "a", "b", times=2)
    return cluster


def test_pods_leave_a_silent_node_which_recovers_with_its_heartbeat(monitored):
    cluster = monitored
    renew(cluster, "b", times=4)
    assert (effects(cluster, "a"), terminating(cluster)) == (["NoExecute", "NoSchedule"], [])
    cluster.put(Pod, "late", **pod("a"))
    assert [each.metadata.name for each in cluster.all(Pod) if pods.is_ready(each)] == ["b"]
    renew(cluster, "b", times=4)
    assert terminating(cluster) == ["a", "late"]
    cluster.edit(Node, "a", status=ready())
    assert effects(cluster, "a") == []


def test_tolerations_expire_on_a_node_that_is_not_ready_and_unreachable_in_turn(monitored):
    renew(monitored, "b", times=5)
    assert terminating(monitored) == []
    monitored.edit(Node, "a", status=ready(False))
    renew(monitored, "a", "b", times=2)
    assert terminating(monitored) == ["a"]


def test_a_node_whose_lease_is_deleted_becomes_unreachable(monitored):
    monitored.delete(Lease, "a", "kube-node-lease")
    monitored.delete(Node, "b")
    monitored.wait(60)
    assert effects(monitored, "a") == ["NoSchedule"]


def test_status_reports_are_heartbeats_too(monitored):
    for _ in range(10):
        (condition,) = ready()["conditions"]
        condition["lastHeartbeatTime"] = f"{monitored.clock.now():%FT%TZ}"
        monitored.edit(Node, "a", status={"conditions": [condition]})
        renew(monitored, "b")
        assert effects(monitored, "a") == []


@pytest.mark.sampled
@pytest.mark.parametrize(("excluded", "is_evicting"), [("a", True), ("b", False), ("ab", True)])
def test_excluded_nodes_do_not_decide_whether_all_nodes_are_down(monitored, excluded, is_evicting):
    for name in excluded:
        monitored.edit(Node, name, labels={"node.kubernetes.io/exclude-disruption": ""})
    renew(monitored, "b", times=5)
    assert ("NoExecute" in effects(monitored, "a")) == is_evicting


def test_beta_labels_follow_the_stable_ones(monitored):
    labels = {"kubernetes.io/os": "linux", "kubernetes.io/arch": "s390x"}
    monitored.edit(Node, "a", labels=labels | {"beta.kubernetes.io/os": "plan9"})
    beta = {f"beta.{key}": value for key, value in labels.items()}
    assert monitored.get(Node, "a").metadata.labels == labels | beta


def test_a_deleted_node_gets_an_event(monitored):
    monitored.delete(Node, "a")
    monitored.wait()
    assert monitored.events("RemovingNode") == ["Node a event: Removing Node a from Controller"]


def test_renewals_replace_the_probes_of_the_api_server_and_delay_no_verdict(start):
    cluster = start("node-lifecycle", "taint-eviction", node_monitor_grace_s=8)
    cluster.put(Node, "a", status=ready())
    for _ in range(30):
        spec = {"renewTime": f"{cluster.clock.now():%FT%T.%fZ}", "leaseDurationSeconds": 8}
        cluster.put(Lease, "a", namespace="kube-node-lease", spec=spec)
        cluster.wait(2)
    assert cluster.api.objects.calls.count(("Get", "nodes", "any")) <= 4  # at the start
    cluster.wait(5.9)
    assert effects(cluster, "a") == []
    cluster.wait(0.5)
    assert effects(cluster, "a") == ["NoSchedule"]


def test_a_stale_lease_cache_makes_no_node_unreachable(monitored):
    monitored.delay(Lease, 1_000)
    renew(monitored, "a", "b", times=10)
    assert effects(monitored, "a") == []
    monitored.delay(Lease, 0)


@pytest.mark.parametrize(("method", "count"), [("Get", 8), ("Patch", 2)])
def test_missed_heartbeats_do_not_count_while_the_api_server_fails(monitored, method, count):
    monitored.api.objects.fail(method, *[errors.Internal("the disk is full")] * count)
    monitored.wait(60)
    assert effects(monitored, "a") == []


@pytest.mark.parametrize("for_ever", [None, 10**12, 2**63 - 1])
def test_each_pod_is_evicted_when_its_own_toleration_expires(start, for_ever):
    cluster = start("taint-eviction")
    cluster.put(Node, "a", spec=ILL)
    cluster.put(Pod, "unscheduled", **pod(""))
    for name, seconds in {"brief": 10, "long": 100, "patient": for_ever}.items():
        toleration = {"key": "ill", "operator": "Exists", "tolerationSeconds": seconds}
        cluster.put(Pod, name, **pod(tolerations=[toleration]))
    cluster.wait(11)
    assert terminating(cluster) == ["brief"]
    cluster.edit(Node, "a", spec={"taints": None})
    cluster.wait(100)
    assert terminating(cluster) == ["brief"]
    assert "Cancelling deletion of Pod default/long" in cluster.events("TaintManagerEviction")


def test_a_refused_eviction_does_not_delay_the_others(start):
    cluster = start("taint-eviction")
    cluster.api.refused.add("a")
    cluster.put(Node, "a", spec=ILL)
    for name in "ab":
        cluster.put(Pod, name, **pod())
        cluster.wait()
    assert terminating(cluster) == ["b"]
    cluster.api.refused.clear()
    cluster.wait(30)


def test_pods_outlive_each_deletion_of_their_node_by_the_quarantine(start):
    cluster = start("pod-garbage-collector")
    for _ in range(2):
        cluster.put(Node, "a")
        cluster.wait()
        cluster.put(Pod, "web", **pod())
        cluster.wait()
        cluster.delete(Node, "a")
        cluster.wait(39)
        assert cluster.names(Pod) == ["web"]
        cluster.wait(2)
        assert cluster.names(Pod) == []


@pytest.mark.parametrize("delay_s", [0, 100])
def test_pods_stay_if_their_node_returns_within_the_quarantine(start, delay_s):
    cluster = start("pod-garbage-collector")
    cluster.put(Pod, "web", **pod())
    cluster.delay(Node, delay_s)
    cluster.put(Node, "a")
    cluster.wait(200)
    assert cluster.names(Pod) == ["web"]


def test_only_terminating_pods_are_removed_from_a_node_that_is_out_of_service(start):
    cluster = start("pod-garbage-collector")
    cluster.put(Node, "a", status=ready(False))
    for name in ("done", "stuck"):
        cluster.put(Pod, name, **pod())
    cluster.edit(Pod, "done", status={"phase": "Succeeded"})
    cluster.delete(Pod, "stuck")
    cluster.put(Pod, "unscheduled", finalizers=["example.com/held"], **pod(""))
    cluster.delete(Pod, "unscheduled")
    assert [each.status.phase for each in cluster.all(Pod)] == ["Succeeded", "Running", "Failed"]
    cluster.edit(Node, "a", spec={"taints": [{"key": pod_gc.OUT_OF_SERVICE}]})
    assert cluster.names(Pod) == ["done", "unscheduled"]


def test_the_ttl_annotation_follows_the_size_of_the_cluster(start):
    def ttls():
        cluster.wait(3)
        return {each.metadata.annotations.get(ttl.ANNOTATION) for each in cluster.all(Node)}

    cluster = start("ttl")
    for number in range(103):
        cluster.put(Node, f"{number}")
        if number >= 100:
            cluster.wait(0.7)
    assert ttls() == {"15"}
    cluster.edit(Node, "102", annotations=None)
    assert ttls() == {"15"}
    for number in range(14):
        cluster.delete(Node, f"{number}")
    assert ttls() == {"0"}


def evicting(cluster):
    names = [node.metadata.name for node in cluster.all(Node)]
    return [name for name in names if "NoExecute" in effects(cluster, name)]


def test_one_dead_node_is_tainted_every_ten_seconds(start):
    cluster = start("node-lifecycle")
    for name in "abcd":
        cluster.put(Node, name, status=ready())
    renew(cluster, *"abcd", times=7)
    renew(cluster, *"cd", times=3)
    cluster.wait(9)
    assert effects(cluster, "a") == []  # 49 s after its last heartbeat
    cluster.wait(2)
    assert len(evicting(cluster)) == 1
    cluster.wait(8)
    assert len(evicting(cluster)) == 1
    cluster.wait(2)
    assert evicting(cluster) == ["a", "b"]


def test_without_a_taint_period_dead_nodes_are_tainted_together(start):
    cluster = start("node-lifecycle", node_taint_period_s=0)
    for name in "abcd":
        cluster.put(Node, name, status=ready())
    renew(cluster, *"abcd", times=7)
    renew(cluster, *"cd", times=4)
    cluster.wait(1)
    assert evicting(cluster) == ["a", "b"]


def test_evictions_stop_while_most_nodes_are_down(start):
    cluster = start("node-lifecycle")
    for name in "abcd":
        cluster.put(Node, name, status=ready())
    renew(cluster, *"abcd", times=7)
    cluster.edit(Node, "a", status=ready(False))
    renew(cluster, "d", times=20)
    assert len(evicting(cluster)) == 1
    cluster.edit(Node, "c", status=ready())
    renew(cluster, *"cd", times=2)
    assert evicting(cluster) == ["a", "b"]


def test_the_pods_of_a_zone_that_is_completely_down_are_evicted(start):
    cluster = start("node-lifecycle")
    for name, zone in zip("abcd", "xxxy", strict=True):
        cluster.put(
            Node, name, status=ready(), metadata={"name": name, "labels": {well_known.ZONE: zone}}
        )
    renew(cluster, "d", times=12)
    assert evicting(cluster) == ["a", "b", "c"]
