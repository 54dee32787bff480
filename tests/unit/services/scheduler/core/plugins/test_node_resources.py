"""NodeResourcesFit, NodeResourcesBalancedAllocation, and a pod's effective requests."""

from pybernetes.rules.pod_resources import requested
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.balanced_allocation import BalancedAllocation
from pybernetes.services.scheduler.core.plugins.node_resources import NodeResourcesFit
from tests.support.builders import node, pod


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
    empty, used = node_with(), node_with(pod_requesting("other"))
    assert plugin.score(pod_requesting(), empty) > plugin.score(pod_requesting(), used)
    assert plugin.score(pod_requesting(cpu="2", memory="4Gi"), empty) == 50


def test_a_balanced_node_scores_higher() -> None:
    plugin = BalancedAllocation()
    assert plugin.score(pod_requesting(cpu="2", memory="4Gi"), node_with()) == 100
    assert plugin.score(pod_requesting(cpu="4", memory="1Ki"), node_with()) == 50
