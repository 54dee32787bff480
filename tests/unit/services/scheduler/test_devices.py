"""The DynamicResources plugin: claim readiness, device locality and assumed allocations."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.services.scheduler.core.devices.inventory import Devices
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.dynamic_resources import DynamicResources
from tests.support.builders import node

NAMED = {"name": "gpu", "resourceClaimName": "c"}
MADE = {"name": "gpu", "resourceClaimTemplateName": "one-gpu"}
GOING = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
GIVEN: dict[str, Any] = {"allocation": {"devices": {"results": [{"device": "gpu-0"}]}}}


def pod(*entries: dict[str, str], **told: str | None) -> PodInfo:
    statuses = [{"name": name, "resourceClaimName": claim} for name, claim in told.items()]
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "web"},
        "spec": {"resourceClaims": entries},
        "status": {"resourceClaimStatuses": statuses},
    }
    return PodInfo.of(msgspec.convert(tree, Pod))


def claim(of: str = "gpu", status: dict[str, Any] | None = None, **meta: Any) -> ResourceClaim:
    request = {"name": "one", "exactly": {"deviceClassName": of, "count": 1}}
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


def known(*claims: ResourceClaim) -> Devices:
    devices = Devices()
    devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}}, DeviceClass))
    for each in claims:
        devices.set_claim(each)
    return devices


def at(name: str) -> NodeInfo:
    found = NodeInfo(name)
    found.set_node(node(name, labels={"rack": name}))
    return found


def decide(found: PodInfo, devices: Devices, place: str = "a") -> str:
    """Return why the pod is rejected on a node; empty if the node is feasible."""
    plugin = DynamicResources(devices)
    why = plugin.prefilter(found) or plugin.filter(found, at(place))
    return ", ".join(why.reasons) if why is not None else ""


@pytest.mark.parametrize(
    ("found", "claims", "expected"),
    [
        (pod(), (), ""),
        (pod(MADE, gpu=None), (), ""),
        (pod(NAMED), (claim(status=GIVEN),), ""),
        (pod(MADE), (), 'pod "ns/web": ResourceClaim not created yet'),
        (pod(NAMED), (), 'could not find ResourceClaim "ns/c"'),
        (pod(NAMED), (claim(status=GIVEN, **GOING),), 'resourceclaim "c" is being deleted'),
        (
            pod(MADE, gpu="c"),
            (claim(status=GIVEN),),
            "ResourceClaim ns/c was not created for Pod ns/web (Pod is not owner)",
        ),
        (pod(NAMED), (claim("tpu"),), "request one: device class tpu does not exist"),
        (pod(NAMED), (claim("tpu", status=GIVEN),), ""),
        (pod(NAMED), (claim(),), "cannot allocate all claims"),
    ],
)
def test_a_pod_waits_until_its_claims_can_be_allocated(
    found: PodInfo, claims: tuple[ResourceClaim, ...], expected: str
) -> None:
    assert decide(found, known(*claims)) == expected


def test_a_pod_goes_where_its_devices_are() -> None:
    here = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}
    status = {"allocation": GIVEN["allocation"] | {"nodeSelector": {"nodeSelectorTerms": [here]}}}
    devices = known(claim(status=status))
    assert decide(pod(NAMED), devices, "a") == ""
    assert decide(pod(NAMED), devices, "b") == "resourceclaim not available on the node"
    stuck = devices.blocking_claim(pod(NAMED).pod, [at("b")])
    assert stuck is not None
    assert stuck.metadata.name == "c"

    user = {"resource": "pods", "name": "other", "uid": "other"}
    devices.set_claim(claim(status=status | {"reservedFor": [user]}))
    assert devices.blocking_claim(pod(NAMED).pod, [at("b")]) is None


def test_a_promised_device_is_free_again_only_if_it_was_not_written() -> None:
    mine, other = pod(NAMED), claim(name="other", uid="other")
    devices = known(claim(), other)
    devices.set_slice(gpu_on("a"))
    assert decide(mine, devices, "b") == "cannot allocate all claims"
    for _ in range(2):
        devices.assume(mine, at("a"))
        assert decide(mine, devices) == "resource claim ns/c is in the process of being allocated"
        rival = pod({"name": "gpu", "resourceClaimName": "other"})
        assert decide(rival, devices) == "cannot allocate all claims"
        promised = devices.assumed_allocation("c")
        assert promised is not None
        assert devices.forget("web")
        assert decide(rival, devices) == ""
    devices.assume(mine, at("a"))
    devices.set_claim(claim(status={"allocation": msgspec.to_builtins(promised)}))
    assert not devices.forget("web")
    assert decide(rival, devices) == "cannot allocate all claims"
    devices.set_claim(claim())
    assert decide(rival, devices) == ""


def test_a_node_with_the_first_alternative_is_better() -> None:
    large = {"cel": {"expression": "device.attributes['gpu.example.com'].?size.orValue(0) > 1"}}
    wanted = {"deviceClassName": "gpu", "count": 1}
    choice = [{"name": "large", "selectors": [large], **wanted}, {"name": "any", **wanted}]
    asked = msgspec.to_builtins(claim())
    asked["spec"]["devices"]["requests"] = [{"name": "one", "firstAvailable": choice}]
    best = msgspec.to_builtins(gpu_on("b"))
    best["spec"]["devices"][0]["attributes"] = {"size": {"int": 2}}
    devices = known(msgspec.convert(asked, ResourceClaim))
    devices.set_slice(gpu_on("a"))
    devices.set_slice(msgspec.convert(best, ResourceSlice))
    plugin, mine = DynamicResources(devices), pod(NAMED)
    assert plugin.prefilter(mine) is None
    nodes = [node for node in map(at, "abc") if plugin.filter(mine, node) is None]
    scores = {node.name: plugin.score(mine, node) for node in nodes}
    assert plugin.normalise(scores) == {"a": 87, "b": 100}
