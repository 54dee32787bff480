"""DRA allocation: a feasible allocation is always found, and no device is allocated twice."""

from collections.abc import Iterator
from itertools import combinations
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.services.scheduler.core.devices.inventory import Devices
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from tests.support import builders
from tests.support.builders import node

MEMORY = 6
"""The shared counter that all devices consume from."""

Gpu = tuple[int, int, int]
"""Size, rack and memory."""
Request = tuple[int, int]
"""Minimum size and device count."""
Claim = tuple[list[Request], bool]
"""Requests, and whether all devices must be in the same rack."""

GPUS = st.lists(st.tuples(st.integers(1, 3), st.integers(0, 1), st.integers(0, 3)), max_size=7)
CLAIMS = st.lists(
    st.tuples(
        st.lists(st.tuples(st.integers(1, 3), st.integers(1, 2)), min_size=1, max_size=3),
        st.booleans(),
    ),
    max_size=4,
)


def slices(gpus: list[Gpu]) -> Iterator[dict[str, Any]]:
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 2}
    common = {"driver": "d", "pool": pool, "allNodes": True}
    counters = {"name": "all", "counters": {"memory": {"value": str(MEMORY)}}}
    yield {"metadata": {"name": "a"}, "spec": {**common, "sharedCounters": [counters]}}
    devices = [
        {
            "name": str(number),
            "attributes": {"size": {"int": size}, "rack": {"int": rack}},
            "consumesCounters": [
                {"counterSet": "all", "counters": {"memory": {"value": str(memory)}}}
            ],
        }
        for number, (size, rack, memory) in enumerate(gpus)
    ]
    yield {"metadata": {"name": "b"}, "spec": {**common, "devices": devices}}


def claim(name: str, claim_spec: Claim) -> ResourceClaim:
    requests = [
        {
            "name": f"r{number}",
            "exactly": {
                "deviceClassName": "gpu",
                "count": count,
                "selectors": [{"cel": {"expression": f"device.attributes['d'].size >= {size}"}}],
            },
        }
        for number, (size, count) in enumerate(claim_spec[0])
    ]
    constraints = [{"matchAttribute": "d/rack"}] if claim_spec[1] else []
    spec = {"devices": {"requests": requests, "constraints": constraints}}
    meta = {"name": name, "namespace": "default", "uid": name}
    return msgspec.convert({"metadata": meta, "spec": spec}, ResourceClaim)


def allocations(free: list[Gpu], requests: list[Request]) -> Iterator[list[Gpu]]:
    """Yield every allocation that satisfies the requests, ignoring shared counters."""
    if not requests:
        yield []
        return
    (size, count), *others = requests
    fitting = [number for number, gpu in enumerate(free) if gpu[0] >= size]
    for combination in combinations(fitting, count):
        left = [gpu for number, gpu in enumerate(free) if number not in combination]
        for rest in allocations(left, others):
            yield [free[number] for number in combination] + rest


def fits(free: list[Gpu], claim_spec: Claim, memory: int) -> bool:
    requests, is_same_rack = claim_spec
    return any(
        sum(gpu[2] for gpu in allocation) <= memory
        and (not is_same_rack or len({gpu[1] for gpu in allocation}) == 1)
        for allocation in allocations(free, requests)
    )


@given(GPUS, CLAIMS)
def test_allocator_is_complete_and_never_allocates_a_device_twice(
    gpus: list[Gpu], claim_specs: list[Claim]
) -> None:
    devices = Devices()
    node_info = NodeInfo("n")
    node_info.set_node(node("n"))
    devices.set_class(msgspec.convert({"metadata": {"name": "gpu"}}, DeviceClass))
    for tree in slices(gpus):
        devices.set_slice(msgspec.convert(tree, ResourceSlice))
    allocated: list[int] = []
    for number, claim_spec in enumerate(claim_specs):
        name = f"{number}"
        devices.set_claim(claim(name, claim_spec))
        entry = {"name": "gpu", "resourceClaimName": name}
        pod = PodInfo.of(builders.pod(name, uid=name, resourceClaims=[entry]))
        needs = devices.needs(pod)
        assert not isinstance(needs, str)
        free = [gpu for index, gpu in enumerate(gpus) if index not in allocated]
        left = MEMORY - sum(gpus[index][2] for index in allocated)
        allocation = devices.find(needs, node_info)
        assert isinstance(allocation, str) != fits(free, claim_spec, left)
        if not isinstance(allocation, str):
            devices.assume(pod, node_info)
            promised = devices.assumed_allocation(name)
            assert promised is not None
            allocated += [int(each.device) for each in promised.devices.results]
    assert len(set(allocated)) == len(allocated)
    assert sum(gpus[index][2] for index in allocated) <= MEMORY
