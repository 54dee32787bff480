"""The DRA allocator: selectors, constraints, counters, capacity and extended resources."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.machinery.releases import DEFAULT, NEWEST, Release
from pybernetes.services.scheduler.core.devices import allocate
from pybernetes.services.scheduler.core.devices.inventory import Devices
from pybernetes.services.scheduler.core.framework import NodeInfo, PluginError, PodInfo
from pybernetes.services.scheduler.core.plugins.dynamic_resources import DynamicResources
from pybernetes.services.scheduler.core.plugins.node_resources import NodeResourcesFit
from tests.support import builders
from tests.support.builders import node

Tree = dict[str, Any]

TAINT = {"key": "broken", "effect": "NoSchedule"}
SETUP = {"opaque": {"driver": "d", "parameters": {"mode": "fast"}}}


def device(
    name: str, *, memory: str = "", taints: tuple[Tree, ...] = (), **attributes: Any
) -> Tree:
    kinds = {str: "string", int: "int", bool: "bool"}
    attribute_values = {key: {kinds[type(value)]: value} for key, value in attributes.items()}
    capacity = {"memory": {"value": memory}} if memory else {}
    return {"name": name, "attributes": attribute_values, "capacity": capacity, "taints": taints}


def pool(*devices: Tree | str, name: str = "p", **spec: Any) -> Tree:
    """A ResourceSlice; by default the only one of its pool, and available on all nodes."""
    about = {"name": name, "generation": spec.pop("generation", 1)}
    about["resourceSliceCount"] = spec.pop("slices", 1)
    placement = {} if spec.keys() & {"nodeName", "nodeSelector", "perDeviceNodeSelection"} else None
    device_trees = [device(each) if isinstance(each, str) else each for each in devices]
    meta = {"name": spec.pop("called", name)}
    spec = {"allNodes": True} | spec if placement is None else spec
    return {
        "metadata": meta,
        "spec": {"driver": "d", "pool": about, "devices": device_trees, **spec},
    }


def request(name: str = "r", cel: str = "", **more: Any) -> Tree:
    selectors = [{"cel": {"expression": cel}}] if cel else []
    one = {"deviceClassName": "any", "allocationMode": "ExactCount", "selectors": selectors}
    if "allocationMode" not in more:
        more.setdefault("count", 1)
    return {"name": name, "exactly": one | more}


def first_available(*requested: Tree) -> Tree:
    alternatives = [{"name": each["name"], **each["exactly"]} for each in requested]
    return {"name": "r", "firstAvailable": alternatives}


def claim(*requests: Tree, name: str = "c", **spec: Any) -> Tree:
    meta = {"name": name, "namespace": "default", "uid": name}
    return {"metadata": meta, "spec": {"devices": {"requests": requests, **spec}}}


def inventory(*trees: Tree, release: Release = DEFAULT) -> Devices:
    """An inventory with these ResourceSlices and ResourceClaims, and two DeviceClasses."""
    devices = Devices(release)
    small = {"selectors": [{"cel": {"expression": "device.attributes['d'].size == 1"}}]}
    for name, spec in (("any", {"config": [SETUP]}), ("small", small)):
        meta = {"name": name}
        devices.set_class(msgspec.convert({"metadata": meta, "spec": spec}, DeviceClass))
    for tree in trees:
        if "driver" in tree["spec"]:
            devices.set_slice(msgspec.convert(tree, ResourceSlice))
        else:
            devices.set_claim(msgspec.convert(tree, ResourceClaim))
    return devices


def consumer(*claims: str, name: str = "web") -> PodInfo:
    entries = [{"name": each, "resourceClaimName": each} for each in claims]
    return PodInfo.of(builders.pod(name, uid=name, resourceClaims=entries))


def node_info(name: str = "n") -> NodeInfo:
    info = NodeInfo(name)
    info.set_node(node(name, labels={"rack": name}))
    return info


def allocation(devices: Devices, *claims: str, node_name: str = "n") -> str:
    """Return a pod's allocation on a node as `request=device` pairs, or the failure reason."""
    needs = devices.needs(consumer(*claims))
    try:
        result = needs if isinstance(needs, str) else devices.find(needs, node_info(node_name))
    except PluginError as error:
        return str(error).replace('running "DynamicResources" filter plugin', "error")
    if isinstance(result, str):
        return result
    return " ".join(
        f"{each.request.name}={each.candidate.id[2]}" for all_ in result for each in all_
    )


NONE = "cannot allocate all claims"
SIZES = pool(
    device("a", size=1, rack="x"), device("b", size=2, rack="y"), device("c", size=2, rack="x")
)


@pytest.mark.parametrize(
    ("slices", "requests", "expected"),
    [
        ([pool("a", "b", "c")], [request(count=2), request("s")], "r=a r=b s=c"),
        ([pool("a", "b")], [request(count=2), request("s")], NONE),
        ([pool("a", name="q"), pool("b")], [request(count=2)], "r=b r=a"),
        ([SIZES], [request(), request("s", deviceClassName="small")], "r=b s=a"),
        ([SIZES], [request(cel="device.attributes['d'].size == 2", count=2)], "r=b r=c"),
        ([SIZES], [request(cel="device.attributes['other'].?size.orValue(0) == 0")], "r=a"),
        (
            [SIZES],
            [request(cel="device.attributes['d'].weight == 2")],
            "error: claim default/c: selector #0: CEL runtime error: no such key: weight",
        ),
        ([SIZES], [request(allocationMode="All")], "r=a r=b r=c"),
        ([SIZES], [request(), request("s", allocationMode="All")], NONE),
        ([pool()], [request(allocationMode="All")], NONE),
        ([SIZES], [first_available(request("x", count=4), request("y", count=2))], "r/y=a r/y=b"),
        (
            [pool("a", slices=2)],
            [request(allocationMode="All")],
            "error: claim default/c, request r: asks for all devices, but resource pool d/p is "
            "currently being updated",
        ),
        ([pool("a", slices=2)], [request()], NONE),
        ([pool("a", slices=2, called="x"), pool("b", slices=2, called="y")], [request()], "r=a"),
        ([pool("a", called="x"), pool("b", generation=2, called="y")], [request()], "r=b"),
        ([pool("a", "a")], [request()], "invalid resource pools were encountered"),
        ([pool(device("a", taints=(TAINT,)), "b")], [request()], "r=b"),
        ([pool(device("a", taints=(TAINT,)), "b")], [request(allocationMode="All")], NONE),
        (
            [pool(device("a", taints=(TAINT,)), "b")],
            [request(tolerations=[{"key": "broken", "operator": "Exists"}])],
            "r=a",
        ),
        (
            [pool(device("a", memory="8Gi"), device("b", memory="16Gi"))],
            [request(cel="device.capacity['d'].memory.isGreaterThan(quantity('10Gi'))")],
            "r=b",
        ),
        (
            [pool(device("a", memory="8Gi"), device("b", memory="16Gi"))],
            [request(capacity={"requests": {"memory": "10Gi"}})],
            "r=b",
        ),
        (
            [pool(*(f"{number}" for number in range(40)))],
            [request(count=33)],
            "error: claim default/c: number of requested devices 33 exceeds the claim limit of 32",
        ),
    ],
)
def test_claim_gets_the_first_matching_devices(
    slices: list[Tree], requests: list[Tree], expected: str
) -> None:
    assert allocation(inventory(*slices, claim(*requests)), "c") == expected


def test_devices_are_available_only_on_the_nodes_that_they_select() -> None:
    local = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["n"]}]}
    rack = {"nodeSelectorTerms": [local]}
    each = [device("own") | {"nodeName": "n"}, device("rack") | {"nodeSelector": rack}]
    slices = (
        pool("1", name="a", nodeName="n"),
        pool("2", name="b", nodeSelector=rack),
        pool(*each, device("all") | {"allNodes": True}, name="c", perDeviceNodeSelection=True),
    )
    devices = inventory(*slices, claim(request(allocationMode="All")))
    assert allocation(devices, "c") == "r=1 r=2 r=own r=rack r=all"
    assert allocation(devices, "c", node_name="elsewhere") == "r=all"

    def node_selector_terms(*requests: Tree) -> Any:
        device_inventory = inventory(*slices, claim(*requests))
        device_inventory.assume(consumer("c"), node_info())
        return msgspec.to_builtins(device_inventory.assumed_allocation("c"))["nodeSelector"][
            "nodeSelectorTerms"
        ]

    only = {"key": "metadata.name", "operator": "In", "values": ("n",)}
    assert node_selector_terms(request(count=2)) == ({"matchFields": (only,)},)
    [term] = node_selector_terms(
        request(cel="device.driver == 'd' && !has(device.attributes['d'].x)", count=1)
    )
    assert term == {"matchFields": (only,)}


def test_match_and_distinct_attribute_constraints_are_enforced() -> None:
    two = request(count=2)
    same = [{"matchAttribute": "d/rack"}]
    other = [{"distinctAttribute": "d/rack"}]
    assert allocation(inventory(SIZES, claim(two, constraints=same)), "c") == "r=a r=c"
    assert allocation(inventory(SIZES, claim(two, constraints=other)), "c") == "r=a r=b"
    assert allocation(inventory(SIZES, claim(request(count=3), constraints=other)), "c") == NONE
    only = [{"matchAttribute": "d/rack", "requests": ["r"]}]
    assert (
        allocation(inventory(SIZES, claim(two, request("s"), constraints=only)), "c")
        == "r=a r=c s=b"
    )


def test_admin_access_allocates_devices_that_are_in_use() -> None:
    devices = inventory(pool("a"), claim(request()), claim(request(adminAccess=True), name="watch"))
    devices.assume(consumer("c"), node_info())
    assert allocation(devices, "watch") == "r=a"
    devices.assume(consumer("watch", name="overseer"), node_info())
    assert devices.forget("web")
    assert allocation(devices, "c") == "r=a"


def test_shared_counters_prevent_allocating_overlapping_partitions() -> None:
    def part(name: str, memory: str) -> Tree:
        used = {"counterSet": "gpu", "counters": {"memory": {"value": memory}}}
        return device(name) | {"consumesCounters": [used]}

    counters = {"sharedCounters": [{"name": "gpu", "counters": {"memory": {"value": "8Gi"}}}]}
    slices = (
        pool(slices=2, called="x", **counters),
        pool(part("whole", "8Gi"), part("half-0", "4Gi"), part("half-1", "4Gi"), slices=2),
    )
    devices = inventory(*slices, claim(request(count=2)), claim(request(), name="more"))
    assert allocation(devices, "c") == "r=half-0 r=half-1"
    assert allocation(devices, "more") == "r=whole"
    devices.assume(consumer("c"), node_info())
    assert allocation(devices, "more") == NONE


def test_a_device_is_shared_until_its_capacity_is_used_up() -> None:
    policy = {"default": "1Gi", "validRange": {"min": "1Gi", "step": "1Gi"}}
    nic = device("nic", memory="4Gi") | {"allowMultipleAllocations": True}
    nic["capacity"]["memory"]["requestPolicy"] = policy
    amounts = {"a": "1500Mi", "b": "2Gi", "c": "1Ki"}
    claims = [
        claim(request(capacity={"requests": {"memory": amount}}), name=name)
        for name, amount in amounts.items()
    ]
    devices = inventory(pool(nic), *claims)
    devices.assume(consumer("a", name="one"), node_info())
    assumed = devices.assumed_allocation("a")
    assert assumed is not None
    [result] = assumed.devices.results
    assert result.consumed_capacity == {"memory": "2Gi"}
    assert result.share_id
    assert allocation(devices, "b", "c") == NONE
    assert allocation(devices, "b") == "r=nic"


def test_configuration_comes_from_the_class_and_from_the_claim() -> None:
    config = [SETUP, {"requests": ["r/y"], **SETUP}, {"requests": ["r/x"], **SETUP}]
    devices = inventory(
        pool("a"), claim(first_available(request("x", count=2), request("y")), config=config)
    )
    devices.assume(consumer("c"), node_info())
    assumed = devices.assumed_allocation("c")
    assert assumed is not None
    sources = [(each.source, each.requests) for each in assumed.devices.config]
    assert sources == [("FromClass", ("r/y",)), ("FromClaim", ()), ("FromClaim", ("r/y",))]


def test_backtracking_tries_equivalent_devices_only_once() -> None:
    equivalent = [
        pool(*(device(f"{n}-{i}", rack="x") for i in range(128)), name=f"{n}") for n in range(20)
    ]
    one = pool(device("z", rack="y"), name="z")
    together = [{"matchAttribute": "d/rack"}]
    amounts = claim(
        request(count=8),
        request("s", cel="device.attributes['d'].rack == 'y'"),
        constraints=together,
    )
    assert allocation(inventory(*equivalent, one, amounts), "c") == NONE


def test_a_search_that_backtracks_too_often_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    different = pool(*(device(f"{number}", rack=f"{number}") for number in range(4)))
    pair = claim(request(count=2), constraints=[{"matchAttribute": "d/rack"}])
    devices = inventory(different, pair)
    needs = devices.needs(consumer("c"))
    assert not isinstance(needs, str)
    assert devices.find(needs, node_info()) == NONE
    monkeypatch.setattr(allocate, "BACKTRACKS_PER_NODE", 1)
    needs.budget.backtracks_left = 0
    assert devices.find(needs, node_info()) == "timed out trying to allocate devices"


def test_extended_resources_are_backed_by_a_device_class() -> None:
    def container(name: str, count: int, **more: Any) -> Tree:
        requested = {"example.com/gpu": str(count), "cpu": "1"}
        return {"name": name, "resources": {"requests": requested}, **more}

    devices = inventory(pool("a", "b", "c", "d"))
    spec = {"extendedResourceName": "example.com/gpu"}
    devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}, "spec": spec}, DeviceClass))
    init = [container("early", 3), container("proxy", 1, restartPolicy="Always")]
    web = PodInfo.of(
        builders.pod("web", uid="u", initContainers=init, containers=[container("main", 1)])
    )
    fit = NodeResourcesFit(devices=devices.extended)
    plugin = DynamicResources(devices)
    local = node_info()
    assert fit.filter(web, local) is None
    assert plugin.prefilter(web) is None
    assert plugin.filter(web, local) is None

    devices.assume(web, local)
    pending = devices.claim_to_create("u")
    assert pending is not None
    requests = pending.claim.spec.devices.requests
    assert {each.name: each.exactly.count for each in requests if each.exactly} == {
        "container-0-request-1": 1,
        "container-1-request-1": 1,
        "container-2-request-1": 1,
    }
    mappings = {(each.container_name, each.request_name[:11]) for each in pending.mappings}
    borrowed = {("early", f"container-{number}") for number in range(3)}
    assert mappings == borrowed | {("proxy", "container-1"), ("main", "container-2")}
    has_some = node_info("other")
    has_some.allocatable["example.com/gpu"] = 1
    rejection = fit.filter(web, has_some)
    assert rejection is not None
    assert rejection.reasons == ("Insufficient example.com/gpu",)
    assert not isinstance(needs := devices.needs(web), str)
    assert needs.claims_to_allocate_on(has_some) == ()


def test_a_selector_is_not_evaluated_for_devices_that_cannot_be_used():
    elsewhere = device("far") | {"nodeName": "m"}
    here = [each | {"nodeName": "n"} for each in (device("taken"), device("free", size=1))]
    slices = pool(elsewhere, *here, perDeviceNodeSelection=True)
    devices = inventory(slices, claim(request(), name="x"), claim(request(deviceClassName="small")))
    assert allocation(devices, "c").startswith("error: class small: selector #0")
    devices.assume(consumer("x", name="first"), node_info())
    assert allocation(devices, "c") == "r=free"


def shared(name, **policy):
    tree = device(name, memory="4") | {"allowMultipleAllocations": True}
    tree["capacity"]["memory"]["requestPolicy"] = policy or None
    return tree


def memory(amount, **more):
    return request(capacity={"requests": {"memory": amount}}, **more)


def test_negative_capacity_is_not_allocated():
    assert allocation(inventory(pool(shared("a")), claim(memory("-1"))), "c") == NONE


def test_step_of_zero_is_ignored():
    nic = shared("a", default="1", validRange={"min": "1", "step": "0"})
    assert allocation(inventory(pool(nic), claim(memory("2"))), "c") == "r=a"


def test_request_for_all_devices_waits_while_one_is_full():
    claims = claim(memory("4"), name="x"), claim(memory("1", allocationMode="All"))
    devices = inventory(pool(shared("a"), shared("b")), *claims)
    assert allocation(devices, "c") == "r=a r=b"
    devices.assume(consumer("x", name="first"), node_info())
    assert allocation(devices, "c") == NONE


def test_selector_error_names_the_device_from_1_37_on():
    devices = inventory(pool("a"), claim(request(deviceClassName="small")), release=NEWEST)
    assert allocation(devices, "c").startswith(
        "error: class small: selector #0 on device d/p/a: CEL runtime error: no such key: size."
        " consider using CEL optional chaining"
    )


def test_configuration_for_all_requests_names_none_from_1_37_on():
    both = claim(request(), request("s"), config=[{"requests": ["s"], **SETUP}])
    devices = inventory(pool("a", "b"), both, release=NEWEST)
    devices.assume(consumer("c"), node_info())
    configs = devices.assumed_allocation("c").devices.config
    assert [(x.source, x.requests) for x in configs] == [("FromClass", ()), ("FromClaim", ("s",))]
