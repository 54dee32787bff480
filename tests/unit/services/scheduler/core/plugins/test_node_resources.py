"""NodeResourcesFit, NodeResourcesBalancedAllocation, and a pod's effective requests."""

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.releases import Release
from pybernetes.rules.pod_resources import requested
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.balanced_allocation import BalancedAllocation
from pybernetes.services.scheduler.core.plugins.node_resources import NodeResourcesFit
from tests.support.builders import node, pod, pod_tree


def node_with(*pods: PodInfo, **allocatable: str) -> NodeInfo:
    info = NodeInfo("node-1")
    info.set_node(node(**allocatable))
    for each in pods:
        info.add(each)
    return info


def pod_requesting(name: str = "web", **requests: str) -> PodInfo:
    return PodInfo.of(pod(name, requests=requests))


def test_rejection_lists_every_insufficient_resource() -> None:
    full = node_with(pod_requesting("other", cpu="3500m", memory="6Gi"), pods="1")
    rejection = NodeResourcesFit().filter(
        pod_requesting(cpu="1", memory="1Gi", **{"example.com/gpu": "1"}), full
    )
    assert rejection is not None
    assert rejection.reasons == (
        "Too many pods",
        "Insufficient cpu",
        "Insufficient example.com/gpu",
    )


def test_exact_fit_passes_and_removing_a_pod_frees_its_requests() -> None:
    node_info = node_with(pod_requesting("other", cpu="3"))
    assert NodeResourcesFit().filter(pod_requesting(cpu="1000m"), node_info) is None
    assert NodeResourcesFit().filter(pod_requesting(cpu="1001m"), node_info) is not None
    node_info.remove("other")
    assert (node_info.requested, node_info.counted) == ({}, {})
    assert NodeResourcesFit().filter(pod_requesting(cpu="4"), node_info) is None


def test_a_pod_without_requests_fits_a_full_node() -> None:
    assert (
        NodeResourcesFit().filter(pod_requesting(), node_with(pod_requesting("other", cpu="4")))
        is None
    )


def container(cpu: str, restart_policy: str | None = None) -> dict[str, object]:
    tree: dict[str, object] = {"name": f"c{cpu}", "resources": {"requests": {"cpu": cpu}}}
    return tree | ({"restartPolicy": restart_policy} if restart_policy else {})


def test_effective_requests_include_init_containers_sidecars_and_overhead() -> None:
    first = pod(containers=[container("1"), container("2")], initContainers=[container("5")])
    assert requested(first.spec)["cpu"] == 5000
    sidecar = pod(
        containers=[container("1")],
        initContainers=[container("3"), container("2", "Always"), container("2")],
        overhead={"cpu": "250m"},
    )
    assert requested(sidecar.spec)["cpu"] == 4250


def test_pod_level_requests_override_container_requests() -> None:
    pod_level = pod(requests={"cpu": "1", "memory": "1Gi"}, resources={"requests": {"cpu": "2"}})
    assert requested(pod_level.spec) == {"cpu": 2000, "memory": 1 << 30}


def test_less_allocated_node_scores_higher_even_without_requests() -> None:
    plugin = NodeResourcesFit()
    empty = node_with()
    used = node_with(pod_requesting("other"))
    assert plugin.score(pod_requesting(), empty) > plugin.score(pod_requesting(), used)
    assert plugin.score(pod_requesting(cpu="2", memory="4Gi"), empty) == 50


@pytest.mark.parametrize(("minor", "scores"), [(35, [75, 100, 50]), (36, [75, 87, 62])])
def test_balance_is_scored_with_the_pod_and_since_1_36_by_its_gain(minor, scores):
    plugin = BalancedAllocation(release=Release(minor))
    half_busy = node_with(pod_requesting("other", cpu="2"))
    pods = (
        pod_requesting(cpu="1", memory="2Gi"),
        pod_requesting(memory="4Gi"),
        pod_requesting(cpu="2"),
    )
    assert [plugin.score(each, half_busy) for each in pods] == scores


def test_only_a_request_beyond_allocatable_is_unresolvable():
    closed = node_with(pods="0")
    assert not NodeResourcesFit().filter(pod_requesting(cpu="4"), closed).is_final
    assert NodeResourcesFit().filter(pod_requesting(cpu="5"), closed).is_final


def test_only_extended_resources_can_be_ignored():
    names = ["cpu", "x.kubernetes.io/slots", "example.com/slots"]
    plugin = NodeResourcesFit(ignored=frozenset(names))
    assert [plugin.ignores(name) for name in names] == [False, False, True]


def test_pod_level_requests_count_on_the_node_but_not_in_the_pods_own_score():
    containers = [{"name": "a", "resources": {"requests": {"memory": "1Gi"}}}, {"name": "b"}]
    info = PodInfo.of(pod(containers=containers, resources={"requests": {"cpu": "3"}}))
    assert info.counted == {"cpu": 3000, "memory": 1 << 30}
    assert NodeResourcesFit().score(info, node_with()) == 90


@pytest.mark.parametrize(
    ("desired", "reason", "held"),
    [("1", "", 3000), ("4", "Deferred", 4000), ("4", "Infeasible", 3000)],
)
def test_a_pod_level_resize_holds_the_larger_size(desired, reason, held):
    tree = pod_tree(resources={"requests": {"cpu": desired}})
    tree["status"] = {
        "resources": {"requests": {"cpu": "3"}},
        "allocatedResources": {"cpu": "2"},
        "conditions": [{"type": "PodResizePending", "reason": reason}],
    }
    assert PodInfo.of(msgspec.convert(tree, Pod)).requests == {"cpu": held}


def test_a_shrinking_sidecar_holds_its_size_before_other_containers_have_a_status():
    tree = pod_tree(initContainers=[container("1", "Always")])
    applied = {"name": "c1", "resources": {"requests": {"cpu": "3"}}}
    tree["status"]["initContainerStatuses"] = [applied]
    assert PodInfo.of(msgspec.convert(tree, Pod)).requests == {"cpu": 3000}
