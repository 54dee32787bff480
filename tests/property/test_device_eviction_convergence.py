"""Despite faults, exactly the pods that do not tolerate a device taint are evicted."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceSlice
from pybernetes.machinery import timestamps
from pybernetes.rules import device_claims
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.devices import eviction
from tests.support.controller_world import Faults, Loop, View, World

FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 2), max_size=20),
    st.lists(st.integers(0, 4), max_size=20),
)
TOLERATION_SECONDS = st.lists(st.sampled_from([0, 1000, None]), max_size=4)
"""The tolerationSeconds of each pod's ResourceClaim."""


def evict(view: View, pod: Pod) -> Iterator[Action]:
    used = [each for each in view.all(ResourceClaim) if device_claims.is_reserved(each, pod)]
    taints = eviction.no_execute_taints(view.get(ResourceSlice, "gpus"))
    observed = eviction.Observed(pod, tuple(used), taints, is_eviction_pending=False, now=view.now)
    return eviction.reconcile(observed)


def world_of(toleration_seconds: list[int | None]) -> World:
    world = World((Loop(Pod, evict),))
    devices = [{"name": f"{number}"} for number in range(len(toleration_seconds))]
    spec = {"driver": "gpus", "pool": {"name": "n"}, "devices": devices}
    world.create(ResourceSlice, {"metadata": {"name": "gpus"}, "spec": spec})
    for number, limit in enumerate(toleration_seconds):
        name = f"{number}"
        spec = {"nodeName": "n", "containers": [{"name": "c"}]}
        world.create(Pod, {"metadata": {"name": name}, "spec": spec})
        toleration: dict[str, Any] = {"operator": "Exists", "effect": "NoExecute"}
        if limit is not None:
            toleration["tolerationSeconds"] = limit
        result = {"driver": "gpus", "pool": "n", "device": name, "tolerations": [toleration]}
        uid = world.one(Pod, name).metadata.uid
        status = {
            "allocation": {"devices": {"results": [result]}},
            "reservedFor": [{"resource": "pods", "name": name, "uid": uid}],
        }
        world.create(ResourceClaim, {"metadata": {"name": name}, "status": status})
    return world


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(TOLERATION_SECONDS, st.booleans(), FAULTS)
def test_pods_are_evicted_when_their_toleration_expires(
    toleration_seconds: list[int | None], is_repaired: bool, faults: Faults
) -> None:
    world = world_of(toleration_seconds)
    world.settle()
    taint = {"key": "broken", "effect": "NoExecute", "timeAdded": timestamps.format(world.now)}
    devices = world.objects["resourceslices", "gpus"]["spec"]["devices"]
    tainted = [{**device, "taints": [taint]} for device in devices]
    world.edit(ResourceSlice, "gpus", {"spec": {"devices": tainted}})
    world.settle(faults)
    if is_repaired:
        world.edit(ResourceSlice, "gpus", {"spec": {"devices": devices}})
        world.settle(faults)
    world.now += timedelta(seconds=2000)
    world.settle(faults)
    world.settle()
    survivors = [
        f"{n}"
        for n, limit in enumerate(toleration_seconds)
        if limit is None or (limit and is_repaired)
    ]
    assert [pod.metadata.name for pod in world.all(Pod)] == survivors
