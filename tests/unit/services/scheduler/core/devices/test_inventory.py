"""The scheduler's view of devices follows their slices, claims and classes."""

import msgspec
import pytest

from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim
from pybernetes.services.scheduler.core.devices.inventory import CONSUMERS_MAX

from .test_allocate import NONE, allocation, claim, device, inventory, pool, request


def holder(version="2", consumers=0, **meta):
    results = [{"request": "r", "driver": "d", "pool": "p", "device": "a"}]
    reserved = [{"resource": "pods", "uid": f"{number}"} for number in range(consumers)]
    tree = claim(request(), name="held")
    tree["metadata"] |= {"resourceVersion": version, **meta}
    return tree | {
        "status": {"allocation": {"devices": {"results": results}}, "reservedFor": reserved}
    }


def unallocated(**more):
    return msgspec.convert(holder(**more) | {"status": {}}, ResourceClaim)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda x: x.set_claim(unallocated(version="1")), NONE),
        (lambda x: x.apply_write(unallocated(version="3", uid="earlier")), NONE),
        (lambda x: x.set_claim(unallocated(version="3", uid="later")), "r=a"),
        (lambda x: [x.remove_claim(unallocated()) for _ in range(2)], "r=a"),
    ],
)
def test_a_device_is_free_once_its_claim_is_deleted_or_replaced(change, expected):
    devices = inventory(pool("a"), holder(), claim(request()))
    change(devices)
    assert allocation(devices, "c") == expected


def test_a_claim_has_a_limited_number_of_consumers():
    devices = inventory(pool("a"), holder(consumers=CONSUMERS_MAX))
    assert allocation(devices, "held") == "resourceclaim in use"


def test_devices_move_with_their_slices():
    def on(node):
        return [pool(x, called=x, slices=2, nodeName=node) for x in "ab"]

    devices = inventory(*on("n"), pool(name="q", nodeName="n"), *on("m"), claim(request(count=2)))
    assert [allocation(devices, "c", node_name=each) for each in "nm"] == [NONE, "r=a r=b"]
    moved = inventory(pool("a", nodeName="n"), pool("a", nodeName="m"), claim(request()))
    assert allocation(moved, "c") == NONE


@pytest.mark.parametrize(
    ("policy", "amount", "expected"),
    [
        ({"validValues": ["1", "4"]}, "2", NONE),
        ({"validValues": ["1", "3"]}, "2", "r=a r=a"),
        ({"validRange": {"min": "1"}}, "3", "r=a r=a"),
        ({"validRange": {"min": "1", "max": "2"}}, "3", NONE),
    ],
)
def test_two_shares_of_a_device_are_rounded_and_limited_by_its_policy(policy, amount, expected):
    shared = device("a", memory="6") | {"allowMultipleAllocations": True}
    shared["capacity"]["memory"]["requestPolicy"] = policy
    claims = [claim(request(capacity={"requests": {"memory": amount}}), name=x) for x in "xy"]
    assert allocation(inventory(pool(shared), *claims), "x", "y") == expected


@pytest.mark.parametrize(("other", "expected"), [({"numa": 1}, "r=a r=b"), ({}, NONE)])
def test_a_device_without_an_attribute_matches_no_other(other, expected):
    wanted = claim(request(count=2), constraints=[{"matchAttribute": "d/numa"}])
    devices = inventory(pool(device("a", **{"d/numa": 1}), device("b", **other)), wanted)
    assert allocation(devices, "c") == expected


def test_an_extended_resource_falls_back_to_another_class_when_its_own_is_deleted():
    devices = inventory()
    spec = {"extendedResourceName": "example.com/gpu"}
    classes = [msgspec.convert({"metadata": {"name": x}, "spec": spec}, DeviceClass) for x in "ab"]
    for each in classes:
        devices.extended.set(None, each)
    for each, left in zip(classes, (classes[1:], []), strict=True):
        devices.extended.set(each, None)
        assert [*devices.extended.classes_for({"example.com/gpu": 1}).values()] == left


def test_a_device_that_lacks_a_requested_capacity_is_not_allocated():
    wanted = claim(request(capacity={"requests": {"memory": "1"}}))
    shared = device("a") | {"allowMultipleAllocations": True}
    assert allocation(inventory(pool(shared, device("b", memory="1")), wanted), "c") == "r=b"
