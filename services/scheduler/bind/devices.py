"""Writes a pod's ResourceClaims for Dynamic Resource Allocation (DRA), at three points.

PreBind (`bind`) writes the allocations that the scheduler has chosen, and reserves the claims for
the pod. Unreserve (`unreserve`) takes the reservations back if the binding fails. PostFilter
(`post_filter`) frees a claim whose allocation keeps its own pod unschedulable.

An extended claim (see `core/devices/inventory.py`) from an earlier, failed attempt is a *leftover*.

Each write is applied to the cache at once, without waiting for the watch event.
"""

import asyncio

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, timestamps, well_known
from pybernetes.machinery.resource import Json
from pybernetes.rules import device_claims

from ..core.cluster import Cluster
from ..core.devices.extended import extended_claim_name
from ..core.devices.inventory import NOT_AVAILABLE, is_available_on
from ..core.devices.results import readiness
from ..core.framework import PodInfo
from ..core.preemption import PREEMPTED
from ..core.schedule import Unschedulable

_DEALLOCATED: Json = dict.fromkeys(("allocation", "reservedFor", "devices"))
"""The merge patch that clears a claim's status."""
log = get_logger("scheduler")


class DeviceBinder:
    """Writes ResourceClaim allocations. Retries are safe: every write has preconditions."""

    def __init__(self, client: ObjectsClient, cluster: Cluster, clock: Clock) -> None:
        self._client = client
        self._cluster = cluster
        self._clock = clock
        self._wakeups: dict[str, asyncio.Event] = {}  # by pod uid

    async def bind(self, pod: Pod, node: str) -> None:
        """Write the allocations of a pod's ResourceClaims, and reserve them for the pod.

        Kubernetes: `DynamicResources.PreBind`.
        """
        devices = self._cluster.devices
        for entry in pod.spec.resource_claims:
            if name := device_claims.claim_name(pod, entry):
                key = f"{pod.metadata.namespace}/{name}"
                await self._bind_claim(name, devices.claims.get(key), pod, node)
        if (extended := devices.claim_to_create(pod.metadata.uid)) is not None:
            claim = await self._create_claim(extended.claim)
            # Move the assumed allocation to the real claim, whose uid was unknown until now.
            devices.claim_created(pod.metadata.uid, claim)
            await self._bind_claim(claim.metadata.name, claim, pod, node)
            meta = pod.metadata
            mappings = msgspec.to_builtins(extended.mappings)
            claim_status = {"resourceClaimName": claim.metadata.name, "requestMappings": mappings}
            change: Json = {"metadata": {"uid": meta.uid}}
            change["status"] = {"extendedResourceClaimStatus": claim_status}
            await self._client.patch(Pod, meta.name, change, meta.namespace, subresource="status")
            devices.claim_recorded(meta.uid)  # from here on, `claim_to_create` returns None

    async def bind_and_wait(self, pod: Pod, node: str, timeout_s: float) -> str:
        """Bind a pod's devices, and wait for their binding conditions.

        Return "" on success. On failure, release the devices and return the reason.
        """
        uid = pod.metadata.uid
        wakeup = self._wakeups[uid] = asyncio.Event()
        try:
            async with asyncio.timeout(timeout_s) as timeout:
                await self.bind(pod, node)
                while (failure := self._outcome(pod)) is None:
                    self._shorten_timeout(pod, timeout, timeout_s)
                    await wakeup.wait()
                    wakeup.clear()
        except TimeoutError:
            failure = "device binding timeout"
            if unready := self._unready_claims(pod):
                failure += f": claim={unready[0].metadata.name}"
        except errors.ApiError as error:
            failure = error.message
        finally:
            del self._wakeups[uid]
        if failure:
            await self.unreserve(pod, deallocates=True)
        return failure

    def _unready_claims(self, pod: Pod) -> list[ResourceClaim]:
        """Return the pod's claims that still wait for their binding conditions."""
        return [claim for claim in self._cluster.devices.claims_of(pod) if readiness(claim) is None]

    def _shorten_timeout(self, pod: Pod, timeout: asyncio.Timeout, timeout_s: float) -> None:
        """Bring a timeout forward to `timeout_s` after the oldest allocation that is not ready."""
        for claim in self._unready_claims(pod):
            allocation = claim.status.allocation
            if allocation is not None and allocation.allocation_timestamp is not None:
                age_s = (self._clock.now() - allocation.allocation_timestamp).total_seconds()
                due_s = asyncio.get_running_loop().time() + timeout_s - age_s
                timeout.reschedule(min(due_s, timeout.when() or due_s))

    def _outcome(self, pod: Pod) -> str | None:
        """Return "" if a pod's devices are ready, the reason for a failure, or None if pending."""
        if not self._cluster.is_assumed(pod.metadata.uid):  # it has lost its place on the node
            return PREEMPTED
        results = [readiness(claim) for claim in self._cluster.devices.claims_of(pod)]
        for failure in results:
            if failure:
                return failure
        return None if None in results else ""

    async def unreserve(self, pod: Pod, *, deallocates: bool = False) -> None:
        """Remove a pod whose binding failed from the `reservedFor` of its ResourceClaims.

        With `deallocates`, a ResourceClaim that has no other consumer loses its allocation too.

        Kubernetes: `DynamicResources.Unreserve`.
        """
        meta = pod.metadata
        claims = self._cluster.devices.claims_of(pod)
        if not claims:
            return
        try:
            live_pod = await self._client.get(Pod, meta.name, meta.namespace)
            if live_pod.spec.node_name:
                return  # a Binding may take effect although its request failed
            for claim in claims:
                await self._unreserve_claim(claim, pod, deallocates=deallocates)
        except errors.NotFound:
            log.debug("pod or claim deleted before its reservation", pod=meta.name)
        except errors.ApiError as error:  # the removal is retried if a later binding fails too
            log.warning("reservation not removed", pod=meta.name, message=error.message)

    async def _unreserve_claim(self, claim: ResourceClaim, pod: Pod, *, deallocates: bool) -> None:
        while device_claims.is_reserved(claim, pod):
            others = [ref for ref in claim.status.reserved_for if ref.uid != pod.metadata.uid]
            status: Json = {"reservedFor": msgspec.to_builtins(others) or None}
            if deallocates and not others:
                status = _DEALLOCATED
            try:
                claim = await self._patch(claim, {"status": status}, subresource="status")
            except errors.Conflict:
                meta = claim.metadata
                claim = await self._client.get(ResourceClaim, meta.name, meta.namespace)
            self._cluster.devices.apply_write(claim)

    def is_waiting(self, uid: str) -> bool:
        """Whether a pod is waiting for device binding conditions."""
        return uid in self._wakeups and not self._wakeups[uid].is_set()

    def wake_pod(self, uid: str) -> None:
        """Wake a waiting pod, because one of its ResourceClaims changed or the pod was deleted."""
        if (wakeup := self._wakeups.get(uid)) is not None:
            wakeup.set()

    def claim_to_free(self, pod: PodInfo, unschedulable: Unschedulable) -> ResourceClaim | None:
        """Return the claim that PostFilter should free for a pod, if there is one.

        That is the pod's leftover claim. Otherwise it is a claim that no other pod has reserved,
        and whose allocated devices made a node reject the pod.
        """
        rejections = unschedulable.rejections.items() if pod.device_claims else ()
        if (leftover := self._cluster.devices.extended_claim(pod.pod)) is not None:
            return leftover
        names = [name for name, rejection in rejections if NOT_AVAILABLE in rejection.reasons]
        nodes = [node for name in names if (node := self._cluster.node(name)) is not None]
        return self._cluster.devices.blocking_claim(pod.pod, nodes)

    def post_filter_text(
        self, pod: PodInfo, unschedulable: Unschedulable, claim_to_free: ResourceClaim | None
    ) -> str:
        """Return what PostFilter adds to an unschedulable pod's message."""
        if claim_to_free is not None:
            is_leftover = claim_to_free.metadata.name == extended_claim_name(pod.pod)
            return f"{'deletion' if is_leftover else 'deallocation'} of ResourceClaim completed"
        were_claims_tried = (
            self._cluster.devices.are_needed_by(pod) and not unschedulable.is_from_prefilter
        )
        return "still not schedulable" if were_claims_tried else "no new claims to deallocate"

    async def post_filter(self, pod: PodInfo, claim_to_free: ResourceClaim) -> frozenset[str]:
        """Delete or deallocate a pod's `claim_to_free`, unless it has changed since it was read.

        Return the uids to requeue: the pod's if the write failed, and otherwise none, because the
        claim's watch event then requeues the pod.

        Kubernetes: `DynamicResources.PostFilter`.
        """
        if claim_to_free.metadata.name == extended_claim_name(pod.pod):
            return await self._delete_leftover(claim_to_free, pod.uid)
        return frozenset() if await self._deallocate(claim_to_free) else frozenset({pod.uid})

    async def _deallocate(self, claim: ResourceClaim) -> bool:
        """Clear a ResourceClaim's allocation; return whether the write succeeded."""
        try:
            await self._patch(claim, {"status": _DEALLOCATED}, subresource="status")
        except errors.ApiError:
            return False
        return True

    async def _delete_leftover(self, claim: ResourceClaim, pod_uid: str) -> frozenset[str]:
        """Delete a leftover ResourceClaim. Return the pod's uid, for a requeue, if that fails.

        Kubernetes: `deleteClaim`.
        """
        finalizers = [
            name for name in claim.metadata.finalizers if name != well_known.DRA_FINALIZER
        ]
        meta = claim.metadata
        try:
            await self._patch(claim, {"metadata": {"finalizers": finalizers or None}})
            await self._client.delete(ResourceClaim, meta.name, meta.namespace, uid=meta.uid)
        except errors.NotFound:
            return frozenset()
        except errors.ApiError:
            return frozenset({pod_uid})
        return frozenset()

    async def _create_claim(self, claim: ResourceClaim) -> ResourceClaim:
        """Create the ResourceClaim for a pod's extended resources; idempotent.

        Kubernetes: `createExtendedResourceClaimInAPI`.
        """
        meta = msgspec.to_builtins(claim.metadata)
        tree = {"metadata": {**meta, "uid": None}, "spec": msgspec.to_builtins(claim.spec)}
        try:
            return await self._client.create(ResourceClaim, tree, claim.metadata.namespace)
        except errors.AlreadyExists:
            return await self._client.get(
                ResourceClaim, claim.metadata.name, claim.metadata.namespace
            )

    async def _bind_claim(
        self, name: str, claim: ResourceClaim | None, pod: Pod, node: str
    ) -> None:
        """Allocate and reserve one claim, retrying conflicts; without `claim`, read it first.

        Kubernetes: `bindClaim`.
        """
        while True:
            claim = claim or await self._client.get(ResourceClaim, name, pod.metadata.namespace)
            try:
                return await self._allocate_and_reserve(claim, pod, node)
            except errors.Conflict:  # a concurrent write: read the ResourceClaim again
                claim = None

    async def _allocate_and_reserve(self, claim: ResourceClaim, pod: Pod, node: str) -> None:
        """Write a claim's allocation and the pod's reservation, unless it has them already."""
        change: Json = {}
        if claim.status.allocation is None:
            allocation = self._cluster.devices.assumed_allocation(claim.metadata.uid)
            if allocation is None:
                raise errors.Invalid(f"claim {_key(claim)} got deallocated in the meantime")
            now = timestamps.format(self._clock.now())
            change["allocation"] = {**msgspec.to_builtins(allocation), "allocationTimestamp": now}
            if well_known.DRA_FINALIZER not in claim.metadata.finalizers:
                finalizers = [*claim.metadata.finalizers, well_known.DRA_FINALIZER]
                claim = await self._patch(claim, {"metadata": {"finalizers": finalizers}})
        else:
            node_info = self._cluster.node(node)
            if node_info is None or not is_available_on(claim, node_info):
                raise errors.Invalid(f"claim {_key(claim)} got allocated elsewhere in the meantime")
        if change or not device_claims.is_reserved(claim, pod):
            change |= device_claims.reservation(claim, pod)["status"]
            written = await self._patch(claim, {"status": change}, subresource="status")
            self._cluster.devices.apply_write(written)

    async def _patch(
        self, claim: ResourceClaim, change: Json, *, subresource: str = ""
    ) -> ResourceClaim:
        meta = claim.metadata
        preconditions = {"uid": meta.uid, "resourceVersion": meta.resource_version}
        change = {**change, "metadata": {**change.get("metadata", {}), **preconditions}}
        return await self._client.patch(
            ResourceClaim, meta.name, change, meta.namespace, subresource=subresource
        )


def _key(claim: ResourceClaim) -> str:
    return f"{claim.metadata.namespace}/{claim.metadata.name}"
