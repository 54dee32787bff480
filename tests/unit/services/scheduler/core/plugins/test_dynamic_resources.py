"""The DynamicResources plugin: claim readiness, device locality and assumed allocations."""

from random import Random
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.services.scheduler.core.autoscaling.simulation import Simulation
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.columns.decide import Columns
from pybernetes.services.scheduler.core.devices.inventory import Devices
from pybernetes.services.scheduler.core.framework import NodeInfo, PluginError, PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.dynamic_resources import DynamicResources
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.schedule import schedule
from pybernetes.services.scheduler.core.settings.arguments import (
    NodeResourcesBalancedAllocationArgs,
    NodeResourcesFitArgs,
    ResourceWeight,
    ScoringStrategy,
)
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from tests.support import builders
from tests.support.builders import node

GPU = "deviceclass.resource.kubernetes.io/gpu"
NAMED = {"name": "gpu", "resourceClaimName": "c"}
FROM_TEMPLATE = {"name": "gpu", "resourceClaimTemplateName": "one-gpu"}
TERMINATING = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
ALLOCATED: dict[str, Any] = {"allocation": {"devices": {"results": [{"device": "gpu-0"}]}}}


def pod(*entries: dict[str, str], **claim_names: str | None) -> PodInfo:
    statuses = [{"name": name, "resourceClaimName": claim} for name, claim in claim_names.items()]
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "web"},
        "spec": {"resourceClaims": entries},
        "status": {"resourceClaimStatuses": statuses},
    }
    return PodInfo.of(msgspec.convert(tree, Pod))


def claim(
    device_class: str = "gpu", status: dict[str, Any] | None = None, **meta: Any
) -> ResourceClaim:
    request = {"name": "one", "exactly": {"deviceClassName": device_class, "count": 1}}
    tree = {
        "metadata": {"name": "c", "namespace": "ns", "uid": "c", **meta},
        "spec": {"devices": {"requests": [request]}},
        "status": status or {},
    }
    return msgspec.convert(tree, ResourceClaim)


def gpu_on(name: str) -> ResourceSlice:
    spec = {
        "driver": "gpu.example.com",
        "pool": {"name": name, "generation": 1, "resourceSliceCount": 1},
        "nodeName": name,
        "devices": [{"name": "gpu-0"}],
    }
    return msgspec.convert({"metadata": {"name": name}, "spec": spec}, ResourceSlice)


def inventory(*claims: ResourceClaim) -> Devices:
    devices = Devices()
    devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}}, DeviceClass))
    for each in claims:
        devices.set_claim(each)
    return devices


def node_info(name: str) -> NodeInfo:
    info = NodeInfo(name)
    info.set_node(node(name, labels={"rack": name}))
    return info


def decide(found: PodInfo, devices: Devices, node_name: str = "a") -> str:
    """Return why the pod is rejected on a node; empty if the node is feasible."""
    plugin = DynamicResources(devices)
    rejection = plugin.prefilter(found) or plugin.filter(found, node_info(node_name))
    return ", ".join(rejection.reasons) if rejection is not None else ""


@pytest.mark.parametrize(
    ("found", "claims", "expected"),
    [
        (pod(), (), ""),
        (pod(FROM_TEMPLATE, gpu=None), (), ""),
        (pod(NAMED), (claim(status=ALLOCATED),), ""),
        (pod(FROM_TEMPLATE), (), 'pod "ns/web": ResourceClaim not created yet'),
        (pod(NAMED), (), 'could not find ResourceClaim "ns/c"'),
        (
            pod(NAMED),
            (claim(status=ALLOCATED, **TERMINATING),),
            'resourceclaim "c" is being deleted',
        ),
        (
            pod(FROM_TEMPLATE, gpu="c"),
            (claim(status=ALLOCATED),),
            "ResourceClaim ns/c was not created for Pod ns/web (Pod is not owner)",
        ),
        (pod(NAMED), (claim("tpu"),), "request one: device class tpu does not exist"),
        (pod(NAMED), (claim("tpu", status=ALLOCATED),), ""),
        (pod(NAMED), (claim(),), "cannot allocate all claims"),
    ],
)
def test_a_pod_waits_until_its_claims_can_be_allocated(
    found: PodInfo, claims: tuple[ResourceClaim, ...], expected: str
) -> None:
    assert decide(found, inventory(*claims)) == expected


def test_allocated_claim_restricts_the_pod_to_its_nodes() -> None:
    rack_term = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}
    status = {
        "allocation": ALLOCATED["allocation"] | {"nodeSelector": {"nodeSelectorTerms": [rack_term]}}
    }
    devices = inventory(claim(status=status))
    assert decide(pod(NAMED), devices, "a") == ""
    assert decide(pod(NAMED), devices, "b") == "resourceclaim not available on the node"
    blocking = devices.blocking_claim(pod(NAMED).pod, [node_info("b")])
    assert blocking is not None
    assert blocking.metadata.name == "c"

    user = {"resource": "pods", "name": "other", "uid": "other"}
    devices.set_claim(claim(status=status | {"reservedFor": [user]}))
    assert devices.blocking_claim(pod(NAMED).pod, [node_info("b")]) is None


def test_forgetting_a_pod_frees_only_unwritten_allocations() -> None:
    consumer = pod(NAMED)
    other = claim(name="other", uid="other")
    devices = inventory(claim(), other)
    devices.set_slice(gpu_on("a"))
    assert decide(consumer, devices, "b") == "cannot allocate all claims"
    for _ in range(2):
        devices.assume(consumer, node_info("a"))
        assert (
            decide(consumer, devices) == "resource claim ns/c is in the process of being allocated"
        )
        competitor = pod({"name": "gpu", "resourceClaimName": "other"})
        assert decide(competitor, devices) == "cannot allocate all claims"
        assumed = devices.assumed_allocation("c")
        assert assumed is not None
        assert devices.forget("web")
        assert decide(competitor, devices) == ""
    devices.assume(consumer, node_info("a"))
    devices.set_claim(claim(status={"allocation": msgspec.to_builtins(assumed)}))
    assert not devices.forget("web")
    assert decide(competitor, devices) == "cannot allocate all claims"
    devices.set_claim(claim())
    assert decide(competitor, devices) == ""


def test_node_that_satisfies_the_first_subrequest_scores_higher() -> None:
    large = {"cel": {"expression": "device.attributes['gpu.example.com'].?size.orValue(0) > 1"}}
    subrequest = {"deviceClassName": "gpu", "count": 1}
    choice = [{"name": "large", "selectors": [large], **subrequest}, {"name": "any", **subrequest}]
    tree = msgspec.to_builtins(claim())
    tree["spec"]["devices"]["requests"] = [{"name": "one", "firstAvailable": choice}]
    best = msgspec.to_builtins(gpu_on("b"))
    best["spec"]["devices"][0]["attributes"] = {"size": {"int": 2}}
    devices = inventory(msgspec.convert(tree, ResourceClaim))
    devices.set_slice(gpu_on("a"))
    devices.set_slice(msgspec.convert(best, ResourceSlice))
    plugin = DynamicResources(devices)
    consumer = pod(NAMED)
    assert plugin.prefilter(consumer) is None
    nodes = [node for node in map(node_info, "abc") if plugin.filter(consumer, node) is None]
    scores = {node.name: plugin.score(consumer, node) for node in nodes}
    assert plugin.normalise(scores) == {"a": 87, "b": 100}


@pytest.mark.parametrize(
    ("args", "scores"),
    [
        (
            {
                "NodeResourcesFit": NodeResourcesFitArgs(
                    scoring_strategy=ScoringStrategy(resources=(ResourceWeight(GPU),))
                )
            },
            [50, 50, 75],
        ),
        (
            {
                "NodeResourcesBalancedAllocation": NodeResourcesBalancedAllocationArgs(
                    resources=(ResourceWeight(GPU), ResourceWeight("cpu"))
                )
            },
            [62, 69, 68],
        ),
    ],
)
def test_devices_that_back_an_extended_resource_are_scored_like_allocatable_ones(args, scores):
    cluster = Cluster()
    cluster.devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}}, DeviceClass))
    for name, count in (("a", 2), ("b", 4), ("c", 4)):
        cluster.set_node(node(name))
        tree = msgspec.to_builtins(gpu_on(name))
        tree["spec"]["devices"] = [{"name": f"gpu-{number}"} for number in range(count)]
        cluster.devices.set_slice(msgspec.convert(tree, ResourceSlice))
    first, second = (PodInfo.of(builders.pod(name, requests={GPU: "1"})) for name in "xy")
    cluster.assume(first, "b")
    profile = profile_of(cluster, ProfileSettings(args=args))
    plugin = next(each for each, _ in profile.scores if each.name in args)
    assert [plugin.score(second, each) for each in cluster.snapshot()] == scores
    expected = schedule(second, cluster.snapshot(), profile, Random(1)).totals
    assert (
        dict(Columns(cluster).decide(second, profile, Nominations(cluster), Random(1)).totals)
        == expected
    )


def test_a_failing_selector_fails_the_attempt_but_not_the_autoscalers_simulation():
    cluster = Cluster()
    info = pod(NAMED)
    spec = {"selectors": [{"cel": {"expression": "device.attributes['x'].absent"}}]}
    cluster.devices.set_class(
        msgspec.convert({"metadata": {"name": "gpu"}, "spec": spec}, DeviceClass)
    )
    cluster.devices.set_claim(claim())
    cluster.devices.set_slice(gpu_on("a"))
    cluster.set_node(node("a"))
    profile = profile_of(cluster, ProfileSettings())
    with pytest.raises(PluginError, match="filter plugin: class gpu: selector #0"):
        schedule(info, cluster.snapshot(), profile, Random(1))
    simulation = Simulation(cluster, {profile.name: profile})
    assert simulation.rejection(info, cluster.node("a")).plugin == "DynamicResources"
