"""The scheduler's view of DRA devices and ResourceClaims.

For each pod, the DynamicResources plugin calls `needs` once, `find` for each node, and `assume`
for the chosen one. An assumed allocation is not written to the API yet, but counts immediately, so
the next pod does not see its devices as free. It ends when the allocated ResourceClaim arrives in
`set_claim`, or with `forget` if the binding fails.

A pod can also ask for devices as an extended resource, without a ResourceClaim. The scheduler then
creates its "extended claim" during binding: `claim_to_create`, `claim_created`, `claim_recorded`.

Source: kube-scheduler plugins/dynamicresources.
"""

from collections.abc import Collection, Iterable, Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import (
    AllocationResult,
    DeviceClass,
    ResourceClaim,
    ResourceSlice,
)
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.rules import device_claims

from ..framework import NodeInfo, PodInfo
from ..selectors import matches
from .allocate import allocate
from .chosen import AllocatedDevice
from .extended import ExtendedResources, extended_claim_name
from .needs import Needs
from .pools import Pools
from .requests import PendingClaim, expressions, resolve_claim
from .results import build_allocation, readiness
from .slices import Candidate
from .usage import Usage

CONSUMERS_MAX = 256
"""Maximum number of pods that can reserve one ResourceClaim."""
NOT_AVAILABLE = "resourceclaim not available on the node"


class Devices:
    """All ResourceClaims, DeviceClasses and ResourceSlices, updated by watch events."""

    def __init__(self, release: Release = DEFAULT) -> None:
        self._release = release
        self.claims: dict[str, ResourceClaim] = {}
        """ResourceClaims by namespace/name."""
        self.classes: dict[str, DeviceClass] = {}
        self.extended = ExtendedResources()
        """Tracks which DeviceClass provides each extended resource."""
        self._pools = Pools()
        """The devices that exist: the ResourceSlices, grouped by driver and pool."""
        self._usage = Usage()
        """The devices that are allocated, exclusively or in shares."""
        self._allocations_in_usage: dict[str, AllocationResult] = {}
        """The written and assumed allocations that `_usage` includes, by ResourceClaim uid."""
        self._assumed: dict[str, tuple[str, AllocationResult]] = {}
        """The pod's uid and the assumed allocation, by ResourceClaim uid."""
        self._to_create: dict[str, PendingClaim] = {}
        """The extended claims that their pods' statuses do not name yet, by pod uid."""

    def set_claim(self, claim: ResourceClaim) -> None:
        """Add or update a ResourceClaim, unless the cached version is newer."""
        key = _key(claim)
        uid = claim.metadata.uid
        if (old := self.claims.get(key)) is not None:
            if old.metadata.uid != uid:
                self._set_usage(old.metadata.uid, None)
            elif _version(old) > _version(claim):
                return
        self.claims[key] = claim
        if claim.status.allocation is not None:
            self._assumed.pop(uid, None)
            self._set_usage(uid, claim.status.allocation)
        elif self.assumed_allocation(uid) is None:
            self._set_usage(uid, None)

    def apply_write(self, claim: ResourceClaim) -> None:
        """Update a ResourceClaim from a write response, unless it has been deleted since."""
        cached = self.claims.get(_key(claim))
        if cached is not None and cached.metadata.uid == claim.metadata.uid:
            self.set_claim(claim)

    def remove_claim(self, claim: ResourceClaim) -> None:
        if (old := self.claims.pop(_key(claim), None)) is not None:
            self._assumed.pop(old.metadata.uid, None)
            self._set_usage(old.metadata.uid, None)

    def set_class(self, device_class: DeviceClass) -> None:
        """Add or update a DeviceClass."""
        self.extended.set(self.classes.get(device_class.metadata.name), device_class)
        self.classes[device_class.metadata.name] = device_class

    def remove_class(self, device_class: DeviceClass) -> None:
        self.extended.set(self.classes.pop(device_class.metadata.name, None), None)

    def set_slice(self, resource_slice: ResourceSlice) -> None:
        """Add or update a ResourceSlice."""
        self._pools.set(resource_slice)

    def remove_slice(self, resource_slice: ResourceSlice) -> None:
        self._pools.remove(resource_slice.metadata.name)

    def claims_error(self, pod: Pod) -> str:
        """Return why a pod's ResourceClaims are not usable; empty if they are.

        Kubernetes: `foreachPodResourceClaim`.
        """
        meta = pod.metadata
        for entry in pod.spec.resource_claims:
            name = device_claims.claim_name(pod, entry)
            if name is None:
                return f'pod "{meta.namespace}/{meta.name}": ResourceClaim not created yet'
            if not name:  # the pod's status says that this entry needs no ResourceClaim
                continue
            claim = self.claims.get(f"{meta.namespace}/{name}")
            if claim is None:
                return f'could not find ResourceClaim "{meta.namespace}/{name}"'
            if claim.metadata.deletion_timestamp is not None:
                return f'resourceclaim "{name}" is being deleted'
            if not device_claims.is_usable_by(claim, pod, entry):
                text = f"ResourceClaim {meta.namespace}/{name} was not created for Pod"
                return f"{text} {meta.namespace}/{meta.name} (Pod is not owner)"
        return ""

    def are_needed_by(self, info: PodInfo) -> bool:
        """Whether a pod has ResourceClaims or DRA-backed extended resources."""
        return bool(info.device_claims or self.extended.classes_for(info.requests))

    def needs(self, info: PodInfo) -> Needs | str:
        """Return a pod's device needs, or the reason why it is unschedulable on every node.

        Kubernetes: `preFilterExtendedResources`.
        """
        pod = info.pod
        if error := self.claims_error(pod):
            return error
        if self.extended_claim(pod) is not None:
            return "cannot schedule extended resource claim"
        allocated = []
        pending = []
        for claim in self._regular_claims(pod):
            status = claim.status
            if status.allocation is not None:
                is_full = len(status.reserved_for) >= CONSUMERS_MAX
                if is_full and not device_claims.is_reserved(claim, pod):
                    return "resourceclaim in use"
                allocated.append(claim)
            elif self.assumed_allocation(claim.metadata.uid) is not None:
                return f"resource claim {_key(claim)} is in the process of being allocated"
            else:
                resolved = resolve_claim(claim, self.classes)
                if isinstance(resolved, str):
                    return resolved
                pending.append(resolved)
        extended = self.extended.classes_for(info.requests)
        return Needs(pod, tuple(allocated), tuple(pending), extended)

    @property
    def nodes(self) -> Collection[str] | None:
        """The nodes that have devices; None if each node must be checked."""
        return self._pools.nodes

    def count(self, resource: str, node: NodeInfo) -> tuple[int, int]:
        """Return how many of a node's devices back an extended resource, and how many are used.

        Kubernetes: `calculateDRAResourceTotals`.
        """
        # `classes_for` takes a pod's requests; any amount other than 0 will do.
        device_class = self.extended.classes_for({resource: 1}).get(resource)
        if device_class is None:
            return 0, 0
        selectors = (expressions(device_class.spec.selectors), ())  # there is no request here
        usage = self._usage
        ids = []
        for _, slice_groups in self._pools.reachable_from(node):
            for slice_group in slice_groups:
                selected = slice_group.selected(selectors, node)
                ids += [match.id for match in selected if isinstance(match, Candidate)]
        used = sum(
            usage.is_exclusive(device) or usage.consumed(device) is not None for device in ids
        )
        return len(ids), used

    def find(self, needs: Needs, node: NodeInfo) -> list[list[AllocatedDevice]] | str:
        """Choose a node's devices for each unallocated ResourceClaim, or return why that fails.

        This reserves nothing. The claims include an extended claim if the pod requests extended
        resources that the node does not advertise.
        """
        allocations: list[list[AllocatedDevice]] | str = []
        if pending := needs.claims_to_allocate_on(node):
            allocations = allocate(
                claims=pending,
                node=node,
                pools=self._pools,
                usage=self._usage,
                budget=needs.budget,
                release=self._release,
            )
        if isinstance(allocations, str):
            return allocations
        if not all(_is_usable_on(claim, node) for claim in needs.allocated):
            return NOT_AVAILABLE
        return allocations

    def assume(self, info: PodInfo, node: NodeInfo) -> None:
        """Assume the allocation of a pod's devices on a node.

        Kubernetes: `DynamicResources.Reserve`.
        """
        needs = self.needs(info)
        allocations = self.find(needs, node) if isinstance(needs, Needs) else needs
        if isinstance(needs, str) or isinstance(allocations, str):
            raise ValueError(f"{node.name} cannot run {info.uid}: {allocations}")
        for pending, allocated in zip(needs.claims_to_allocate_on(node), allocations, strict=True):
            claim_uid = pending.claim.metadata.uid
            result = build_allocation(pending.claim, allocated, node.name, self._release)
            self._assumed[claim_uid] = info.uid, result
            self._set_usage(claim_uid, result)
            if pending.mappings:  # only an extended claim has them
                self._to_create[info.uid] = pending

    def forget(self, pod_uid: str) -> bool:
        """Drop a pod's assumed allocations; return whether it had any."""
        self._to_create.pop(pod_uid, None)
        claim_uids = [
            claim_uid for claim_uid, (owner, _) in self._assumed.items() if owner == pod_uid
        ]
        for claim_uid in claim_uids:
            del self._assumed[claim_uid]
            self._set_usage(claim_uid, None)
        return bool(claim_uids)

    def assumed_allocation(self, claim_uid: str) -> AllocationResult | None:
        """Return a ResourceClaim's assumed allocation that is not written yet."""
        _, assumed = self._assumed.get(claim_uid, ("", None))
        return assumed

    def claim_to_create(self, pod_uid: str) -> PendingClaim | None:
        """Return the ResourceClaim to create for a pod's extended resources, if any."""
        return self._to_create.get(pod_uid)

    def claim_created(self, pod_uid: str, claim: ResourceClaim) -> None:
        """Move the assumed allocation to the newly created ResourceClaim."""
        placeholder_uid = self._to_create[pod_uid].claim.metadata.uid
        if (assumed := self._assumed.pop(placeholder_uid, None)) is not None:
            self._set_usage(placeholder_uid, None)
            self._assumed[claim.metadata.uid] = assumed
            _, result = assumed
            self._set_usage(claim.metadata.uid, result)

    def claim_recorded(self, pod_uid: str) -> None:
        """Record that the pod's status now names its extended resource claim."""
        self._to_create.pop(pod_uid, None)

    def extended_claim(self, pod: Pod) -> ResourceClaim | None:
        """Return a pod's extended claim, if it exists.

        One that exists before binding has begun is left over from a failed attempt.
        """
        return self.claims.get(f"{pod.metadata.namespace}/{extended_claim_name(pod)}")

    def has_binding_conditions(self, info: PodInfo) -> bool:
        """Whether any of a pod's devices has binding conditions."""
        assumed = (allocation for owner, allocation in self._assumed.values() if owner == info.uid)
        allocated = (claim.status.allocation for claim in self.claims_of(info.pod))
        return any(
            result.binding_conditions
            for claim_allocation in (*assumed, *allocated)
            if claim_allocation is not None
            for result in claim_allocation.devices.results
        )

    def claims_of(self, pod: Pod) -> list[ResourceClaim]:
        """Return a pod's ResourceClaims, including the one for extended resources."""
        claims = list(self._regular_claims(pod))
        if (extended := self.extended_claim(pod)) is not None:
            claims.append(extended)
        return claims

    def blocking_claim(self, pod: Pod, nodes: Iterable[NodeInfo]) -> ResourceClaim | None:
        """Return an unshared ResourceClaim whose allocation excludes one of the nodes."""
        for claim in self._regular_claims(pod):
            is_unshared = all(ref.uid == pod.metadata.uid for ref in claim.status.reserved_for)
            if is_unshared and not all(_is_usable_on(claim, node) for node in nodes):
                return claim
        return None

    def _regular_claims(self, pod: Pod) -> Iterator[ResourceClaim]:
        """Yield a pod's existing ResourceClaims, except for its extended claim."""
        for key in dict.fromkeys(device_claims.claim_keys(pod)):
            claim = self.claims.get(key)
            if claim is not None and device_claims.EXTENDED_CLAIM not in claim.metadata.annotations:
                yield claim

    def _set_usage(self, claim_uid: str, allocated: AllocationResult | None) -> None:
        """Replace a ResourceClaim's allocation in the usage counts; None only removes it."""
        old = self._allocations_in_usage.pop(claim_uid, None)
        if old is not None:
            self._usage.remove(old)
        if allocated is not None:
            self._allocations_in_usage[claim_uid] = allocated
            self._usage.add(allocated)
        results = [
            result for changed in (old, allocated) if changed for result in changed.devices.results
        ]
        for pool_id in dict.fromkeys((result.driver, result.pool) for result in results):
            if (pool := self._pools.get(pool_id)) is not None:
                pool.invalidate_usage()


def is_available_on(claim: ResourceClaim, node: NodeInfo) -> bool:
    """Whether a ResourceClaim's allocation is available on a node."""
    allocated = claim.status.allocation
    selector = allocated.node_selector if allocated is not None else None
    return selector is None or any(matches(term, node) for term in selector.node_selector_terms)


def _is_usable_on(claim: ResourceClaim, node: NodeInfo) -> bool:
    """Whether an allocation is available on a node, and none of its devices has failed to bind."""
    binding_failure = readiness(claim)
    return not binding_failure and is_available_on(claim, node)


def _key(claim: ResourceClaim) -> str:
    return f"{claim.metadata.namespace}/{claim.metadata.name}"


def _version(claim: ResourceClaim) -> int:
    return int(claim.metadata.resource_version or 0)
