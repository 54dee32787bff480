"""The DRA allocator: selectors, constraints, counters, capacity and extended resources."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.services.scheduler.core.devices.inventory import Devices
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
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
    told = {key: {kinds[type(value)]: value} for key, value in attributes.items()}
    capacity = {"memory": {"value": memory}} if memory else {}
    return {"name": name, "attributes": told, "capacity": capacity, "taints": taints}


def pool(*devices: Tree | str, name: str = "p", **spec: Any) -> Tree:
    """A ResourceSlice; by default the only one of its pool, and available on all nodes."""
    about = {"name": name, "generation": spec.pop("generation", 1)}
    about["resourceSliceCount"] = spec.pop("slices", 1)
    place = {} if spec.keys() & {"nodeName", "nodeSelector", "perDeviceNodeSelection"} else None
    made = [device(each) if isinstance(each, str) else each for each in devices]
    meta = {"name": spec.pop("called", name)}
    spec = {"allNodes": True} | spec if place is None else spec
    return {"metadata": meta, "spec": {"driver": "d", "pool": about, "devices": made, **spec}}


def want(name: str = "r", cel: str = "", **more: Any) -> Tree:
    selectors = [{"cel": {"expression": cel}}] if cel else []
    one = {"deviceClassName": "any", "allocationMode": "ExactCount", "selectors": selectors}
    if "allocationMode" not in more:
        more.setdefault("count", 1)
    return {"name": name, "exactly": one | more}


def either(*wanted: Tree) -> Tree:
    alternatives = [{"name": each["name"], **each["exactly"]} for each in wanted]
    return {"name": "r", "firstAvailable": alternatives}


def claim(*requests: Tree, name: str = "c", **spec: Any) -> Tree:
    meta = {"name": name, "namespace": "default", "uid": name}
    return {"metadata": meta, "spec": {"devices": {"requests": requests, **spec}}}


def known(*trees: Tree) -> Devices:
    """An inventory with these ResourceSlices and ResourceClaims, and two DeviceClasses."""
    devices = Devices()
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


def user(*claims: str, name: str = "web") -> PodInfo:
    entries = [{"name": each, "resourceClaimName": each} for each in claims]
    return PodInfo.of(builders.pod(name, uid=name, resourceClaims=entries))


def at(name: str = "n") -> NodeInfo:
    found = NodeInfo(name)
    found.set_node(node(name, labels={"rack": name}))
    return found


def given(devices: Devices, *claims: str, place: str = "n") -> str:
    """Return a pod's allocation on a node as `request=device` pairs, or the failure reason."""
    needs = devices.needs(user(*claims))
    found = needs if isinstance(needs, str) else devices.find(needs, at(place))
    if isinstance(found, str):
        return found
    return " ".join(
        f"{each.request.name}={each.candidate.id[2]}" for all_ in found for each in all_
    )


NONE = "cannot allocate all claims"
SIZES = pool(
    device("a", size=1, rack="x"), device("b", size=2, rack="y"), device("c", size=2, rack="x")
)


@pytest.mark.parametrize(
    ("slices", "requests", "expected"),
    [
        ([pool("a", "b", "c")], [want(count=2), want("s")], "r=a r=b s=c"),
        ([pool("a", "b")], [want(count=2), want("s")], NONE),
        ([pool("a", name="q"), pool("b")], [want(count=2)], "r=b r=a"),
        ([SIZES], [want(), want("s", deviceClassName="small")], "r=b s=a"),
        ([SIZES], [want(cel="device.attributes['d'].size == 2", count=2)], "r=b r=c"),
        ([SIZES], [want(cel="device.attributes['other'].?size.orValue(0) == 0")], "r=a"),
        (
            [SIZES],
            [want(cel="device.attributes['d'].weight == 2")],
            "claim default/c: selector #0: CEL runtime error: no such key: weight",
        ),
        ([SIZES], [want(allocationMode="All")], "r=a r=b r=c"),
        ([SIZES], [want(), want("s", allocationMode="All")], NONE),
        ([pool()], [want(allocationMode="All")], NONE),
        ([SIZES], [either(want("x", count=4), want("y", count=2))], "r/y=a r/y=b"),
        (
            [pool("a", slices=2)],
            [want(allocationMode="All")],
            "claim default/c, request r: asks for all devices, but resource pool d/p is currently "
            "being updated",
        ),
        ([pool("a", slices=2)], [want()], NONE),
        ([pool("a", slices=2, called="x"), pool("b", slices=2, called="y")], [want()], "r=a"),
        ([pool("a", called="x"), pool("b", generation=2, called="y")], [want()], "r=b"),
        ([pool("a", "a")], [want()], "invalid resource pools were encountered"),
        ([pool(device("a", taints=(TAINT,)), "b")], [want()], "r=b"),
        ([pool(device("a", taints=(TAINT,)), "b")], [want(allocationMode="All")], NONE),
        (
            [pool(device("a", taints=(TAINT,)), "b")],
            [want(tolerations=[{"key": "broken", "operator": "Exists"}])],
            "r=a",
        ),
        (
            [pool(device("a", memory="8Gi"), device("b", memory="16Gi"))],
            [want(cel="device.capacity['d'].memory.isGreaterThan(quantity('10Gi'))")],
            "r=b",
        ),
        (
            [pool(device("a", memory="8Gi"), device("b", memory="16Gi"))],
            [want(capacity={"requests": {"memory": "10Gi"}})],
            "r=b",
        ),
        (
            [pool(*(f"{number}" for number in range(40)))],
            [want(count=33)],
            "claim default/c: number of requested devices 33 exceeds the claim limit of 32",
        ),
    ],
)
def test_a_claim_gets_the_first_devices_that_suit(
    slices: list[Tree], requests: list[Tree], expected: str
) -> None:
    assert given(known(*slices, claim(*requests)), "c") == expected


def test_devices_are_to_be_had_where_they_say() -> None:
    here = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["n"]}]}
    rack = {"nodeSelectorTerms": [here]}
    each = [device("own") | {"nodeName": "n"}, device("rack") | {"nodeSelector": rack}]
    slices = (
        pool("1", name="a", nodeName="n"),
        pool("2", name="b", nodeSelector=rack),
        pool(*each, device("all") | {"allNodes": True}, name="c", perDeviceNodeSelection=True),
    )
    devices = known(*slices, claim(want(allocationMode="All")))
    assert given(devices, "c") == "r=1 r=2 r=own r=rack r=all"
    assert given(devices, "c", place="elsewhere") == "r=all"

    def place(*requests: Tree) -> Any:
        found = known(*slices, claim(*requests))
        found.assume(user("c"), at())
        return msgspec.to_builtins(found.assumed_allocation("c"))["nodeSelector"][
            "nodeSelectorTerms"
        ]

    only = {"key": "metadata.name", "operator": "In", "values": ("n",)}
    assert place(want(count=2)) == ({"matchFields": (only,)},)
    [term] = place(want(cel="device.driver == 'd' && !has(device.attributes['d'].x)", count=1))
    assert term == {"matchFields": (only,)}


def test_devices_agree_on_an_attribute_or_differ_in_it() -> None:
    two = want(count=2)
    same = [{"matchAttribute": "d/rack"}]
    other = [{"distinctAttribute": "d/rack"}]
    assert given(known(SIZES, claim(two, constraints=same)), "c") == "r=a r=c"
    assert given(known(SIZES, claim(two, constraints=other)), "c") == "r=a r=b"
    assert given(known(SIZES, claim(want(count=3), constraints=other)), "c") == NONE
    only = [{"matchAttribute": "d/rack", "requests": ["r"]}]
    assert given(known(SIZES, claim(two, want("s"), constraints=only)), "c") == "r=a r=c s=b"


def test_an_overseer_gets_devices_that_others_have() -> None:
    devices = known(pool("a"), claim(want()), claim(want(adminAccess=True), name="watch"))
    devices.assume(user("c"), at())
    assert given(devices, "watch") == "r=a"
    devices.assume(user("watch", name="overseer"), at())
    assert devices.forget("web")
    assert given(devices, "c") == "r=a"


def test_parts_of_a_device_are_not_given_away_with_the_whole() -> None:
    def part(name: str, memory: str) -> Tree:
        used = {"counterSet": "gpu", "counters": {"memory": {"value": memory}}}
        return device(name) | {"consumesCounters": [used]}

    counters = {"sharedCounters": [{"name": "gpu", "counters": {"memory": {"value": "8Gi"}}}]}
    slices = (
        pool(slices=2, called="x", **counters),
        pool(part("whole", "8Gi"), part("half-0", "4Gi"), part("half-1", "4Gi"), slices=2),
    )
    devices = known(*slices, claim(want(count=2)), claim(want(), name="more"))
    assert given(devices, "c") == "r=half-0 r=half-1"
    assert given(devices, "more") == "r=whole"
    devices.assume(user("c"), at())
    assert given(devices, "more") == NONE


def test_a_device_is_shared_until_its_capacity_is_used_up() -> None:
    policy = {"default": "1Gi", "validRange": {"min": "1Gi", "step": "1Gi"}}
    nic = device("nic", memory="4Gi") | {"allowMultipleAllocations": True}
    nic["capacity"]["memory"]["requestPolicy"] = policy
    asks = {"a": "1500Mi", "b": "2Gi", "c": "1Ki"}
    claims = [
        claim(want(capacity={"requests": {"memory": amount}}), name=name)
        for name, amount in asks.items()
    ]
    devices = known(pool(nic), *claims)
    devices.assume(user("a", name="one"), at())
    promised = devices.assumed_allocation("a")
    assert promised is not None
    [result] = promised.devices.results
    assert result.consumed_capacity == {"memory": "2Gi"}
    assert result.share_id
    assert given(devices, "b", "c") == NONE
    assert given(devices, "b") == "r=nic"


def test_configuration_comes_from_the_class_and_from_the_claim() -> None:
    config = [SETUP, {"requests": ["r/y"], **SETUP}, {"requests": ["r/x"], **SETUP}]
    devices = known(pool("a"), claim(either(want("x", count=2), want("y")), config=config))
    devices.assume(user("c"), at())
    promised = devices.assumed_allocation("c")
    assert promised is not None
    told = [(each.source, each.requests) for each in promised.devices.config]
    assert told == [("FromClass", ("r/y",)), ("FromClaim", ()), ("FromClaim", ("r/y",))]


def test_thousands_of_devices_that_are_alike_are_tried_once() -> None:
    alike = [
        pool(*(device(f"{n}-{i}", rack="x") for i in range(128)), name=f"{n}") for n in range(20)
    ]
    one = pool(device("z", rack="y"), name="z")
    together = [{"matchAttribute": "d/rack"}]
    asks = claim(
        want(count=8), want("s", cel="device.attributes['d'].rack == 'y'"), constraints=together
    )
    assert given(known(*alike, one, asks), "c") == NONE


def test_devices_stand_for_resources_that_a_node_does_not_have() -> None:
    def container(name: str, count: int, **more: Any) -> Tree:
        wanted = {"example.com/gpu": str(count), "cpu": "1"}
        return {"name": name, "resources": {"requests": wanted}, **more}

    devices = known(pool("a", "b", "c", "d"))
    spec = {"extendedResourceName": "example.com/gpu"}
    devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}, "spec": spec}, DeviceClass))
    init = [container("early", 3), container("proxy", 1, restartPolicy="Always")]
    web = PodInfo.of(
        builders.pod("web", uid="u", initContainers=init, containers=[container("main", 1)])
    )
    fit, plugin, here = NodeResourcesFit(devices=devices.extended), DynamicResources(devices), at()
    assert fit.filter(web, here) is None
    assert plugin.prefilter(web) is None
    assert plugin.filter(web, here) is None

    devices.assume(web, here)
    asked = devices.claim_to_create("u")
    assert asked is not None
    requests = asked.claim.spec.devices.requests
    assert {each.name: each.exactly.count for each in requests if each.exactly} == {
        "container-0-request-1": 1,
        "container-1-request-1": 1,
        "container-2-request-1": 1,
    }
    told = {(each.container_name, each.request_name[:11]) for each in asked.mappings}
    borrowed = {("early", f"container-{number}") for number in range(3)}
    assert told == borrowed | {("proxy", "container-1"), ("main", "container-2")}
    has_some = at("other")
    has_some.allocatable["example.com/gpu"] = 1
    why = fit.filter(web, has_some)
    assert why is not None
    assert why.reasons == ("Insufficient example.com/gpu",)
    assert not isinstance(needs := devices.needs(web), str)
    assert needs.at(has_some) == ()
