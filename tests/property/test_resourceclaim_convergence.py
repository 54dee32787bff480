"""Despite faults, each pod gets its ResourceClaims once and devices are deallocated."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.machinery import well_known
from pybernetes.rules import device_claims
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.devices import claims, pod_claims
from pybernetes.services.controller.core.garbage import garbage
from pybernetes.services.controller.core.garbage.garbage import Owner
from tests.support.controller_world import Faults, Loop, View, World

ALLOCATION = {"devices": {"results": [{"request": "gpu", "device": "gpu-0"}]}}
ENTRIES = [
    {"name": "own", "resourceClaimTemplateName": "one-gpu"},
    {"name": "shared", "resourceClaimName": "shared"},
]
OUTCOMES = ("runs", "ends", "deleted", "deleted before it is placed")
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 3), max_size=40),
    st.lists(st.integers(0, 6), max_size=40),
)


def reconcile_pod(view: View, pod: Pod) -> Iterator[Action]:
    claims_by_name = {each.metadata.name: each for each in view.all(ResourceClaim)}
    templates = {each.metadata.name: each for each in view.all(ResourceClaimTemplate)}
    return pod_claims.reconcile(pod_claims.Observed(pod, claims_by_name, templates))


def schedule_and_run(world: World) -> int:
    """Allocate, reserve and bind, one write at a time like the scheduler; run and stop pods."""
    changed = 0
    for pod in world.all(Pod):
        if pod.metadata.deletion_timestamp is not None:
            changed += world.finish_termination(pod)
        elif not pod.spec.node_name and "unplaced" not in pod.metadata.labels:
            changed += place(world, pod)
        elif pod.spec.node_name and not pod.status.phase:
            world.set_pod_status(pod, phase="Running", ready=True)
            changed += 1
        elif pod.status.phase == "Running" and "ends" in pod.metadata.labels:
            world.set_pod_status(pod, phase="Succeeded", ready=False)
            changed += 1
    return changed


def place(world: World, pod: Pod) -> int:
    for entry in pod.spec.resource_claims:
        claim = world.get(ResourceClaim, device_claims.claim_name(pod, entry) or "")
        if claim is None or claim.metadata.deletion_timestamp is not None:
            return 0
        if device_claims.is_reserved(claim, pod):
            continue
        if well_known.DRA_FINALIZER not in claim.metadata.finalizers:
            change: dict[str, Any] = {"metadata": {"finalizers": [well_known.DRA_FINALIZER]}}
        else:
            consumer = {"resource": "pods", "name": pod.metadata.name, "uid": pod.metadata.uid}
            tree = world.objects[ResourceClaim.resource.plural, claim.metadata.name]
            reserved = tree.get("status", {}).get("reservedFor", [])
            change = {"status": {"allocation": ALLOCATION, "reservedFor": [*reserved, consumer]}}
        world.edit(ResourceClaim, claim.metadata.name, change)
        return 1
    world.edit(Pod, pod.metadata.name, {"spec": {"nodeName": "n"}})
    return 1


def world_of(*, remembers: bool) -> World:
    allocated: set[str] = set()

    def free(view: View, claim: ResourceClaim) -> Iterator[Action]:
        """Act as the controller, which looks up uncached pods on the API server."""

        def needs(uid: str) -> bool:
            pods_by_uid = {pod.metadata.uid: pod for pod in (*world.all(Pod), *view.all(Pod))}
            return uid in pods_by_uid and claims.needs_claims(pods_by_uid[uid])

        uid = claim.metadata.uid
        if claim.status.allocation is not None and remembers:
            allocated.add(uid)
        stale_uids = (each.uid for each in claim.status.reserved_for if not needs(each.uid))
        owner = device_claims.owner_uid(claim)
        ended = {pod.metadata.uid for pod in view.all(Pod) if not claims.needs_claims(pod)}
        is_freed = uid in allocated and claim.status.allocation is None
        return claims.reconcile(
            claims.Observed(claim, frozenset(stale_uids), owner in ended, was_deallocated=is_freed)
        )

    def collect(view: View, claim: ResourceClaim) -> Iterator[Action]:
        pod_uids = {pod.metadata.uid for pod in world.all(Pod)}
        owners = tuple(
            Owner.SOLID if ref.uid in pod_uids else Owner.ABSENT
            for ref in claim.metadata.owner_references
        )
        return garbage.reconcile(garbage.Observed(claim, owners, ()))

    loops = (Loop(Pod, reconcile_pod), Loop(ResourceClaim, free), Loop(ResourceClaim, collect))
    world = World(loops, schedule_and_run)
    return world


@pytest.mark.core
@settings(max_examples=150, deadline=None)
@given(st.lists(st.sampled_from(OUTCOMES), max_size=3), st.booleans(), FAULTS)
def test_claims_are_reserved_for_exactly_the_running_pods(
    outcomes: list[str], remembers: bool, faults: Faults
) -> None:
    world = world_of(remembers=remembers)
    spec = {"metadata": {}, "spec": {"devices": {}}}
    world.create(ResourceClaimTemplate, {"metadata": {"name": "one-gpu"}, "spec": spec})
    world.create(ResourceClaim, {"metadata": {"name": "shared"}, "spec": {"devices": {}}})
    for number, outcome in enumerate(outcomes):
        labels = {"ends": ""} if outcome == "ends" else {}
        labels |= {"unplaced": ""} if outcome == "deleted before it is placed" else {}
        meta = {"name": f"{number}", "labels": labels}
        world.create(Pod, {"metadata": meta, "spec": {"resourceClaims": ENTRIES}})
    world.settle(faults)
    for number, outcome in enumerate(outcomes):
        if outcome.startswith("deleted"):
            world.delete(Pod, f"{number}")
    world.settle(faults)
    world.settle()
    assert world.round() == 0

    running = [f"{number}" for number, outcome in enumerate(outcomes) if outcome == "runs"]
    shared = world.one(ResourceClaim, "shared")
    assert sorted(each.name for each in shared.status.reserved_for) == running
    assert (shared.status.allocation is not None) == bool(running)
    generated = [each for each in world.all(ResourceClaim) if each != shared]
    assert sorted(each.metadata.owner_references[0].name for each in generated) == running
    for pod in world.all(Pod):
        if pod.metadata.name in running:
            assert pod.status.phase == "Running"


@pytest.mark.core
@settings(max_examples=50, deadline=None)
@given(FAULTS)
def test_used_resource_claim_can_be_deleted(faults: Faults) -> None:
    world = world_of(remembers=True)
    world.create(ResourceClaim, {"metadata": {"name": "shared"}, "spec": {"devices": {}}})
    entries = ENTRIES[1:]
    meta = {"name": "job", "labels": {"ends": ""}}
    world.create(Pod, {"metadata": meta, "spec": {"resourceClaims": entries}})
    world.settle(faults)
    world.delete(ResourceClaim, "shared")
    world.settle(faults)
    world.settle()
    assert world.all(ResourceClaim) == []
