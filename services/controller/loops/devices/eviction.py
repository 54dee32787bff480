"""Wires up the controller that evicts pods from tainted DRA devices.

Its decisions are in `core/devices/eviction.py`. A device gets taints from its ResourceSlice, and
from DeviceTaintRules if the Kubernetes release has them. Indexes name a device `driver/pool/name`.
A claim's *consumers* are the pods that it is reserved for.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceTaint, ResourceClaim, ResourceSlice
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.rules.device_taints import DeviceId

from ...config import Config
from ...core.devices import eviction
from ...core.devices.eviction import consumers_of, devices_of, no_execute_taints
from ..parts import ControllerContext, Loop, LoopGroup


def device_taint_evictions(context: ControllerContext, config: Config) -> Loop:
    """Evict pods whose ResourceClaims do not, or no longer, tolerate their devices' taints."""
    evictions = _Evictions(context, config)
    if evictions.taint_rules is None:
        return evictions.controller
    return LoopGroup(evictions.controller, evictions.taint_rules.controller)


class _Evictions:
    """The eviction controller, whose keys are pods, with its event handlers."""

    def __init__(self, context: ControllerContext, config: Config) -> None:
        self._pods = context.caches.pods
        self._clock = context.clock
        self._claims = context.caches.of(ResourceClaim)
        self._slices = context.caches.of(ResourceSlice)
        _add_indexes(self._claims, self._slices)
        self._pending_evictions: set[str] = set()
        """The uids of the pods that wait for a toleration to expire."""
        required_informers: list[Informer[Any]] = [self._pods, self._claims, self._slices]
        self.taint_rules = None
        if not config.release.disables("DRADeviceTaintRules"):
            from .taint_rules import TaintRules

            self.taint_rules = TaintRules(context, enqueue_pod=self._enqueue)
            required_informers.append(self.taint_rules.rule_cache)
        self.controller = context.controller(
            "device-taint-eviction",
            observe=self._observe,
            reconcile=eviction.reconcile,
            keys=self._pods_with_tainted_devices,
            needs=required_informers,
        )
        self._slices.add_handler(self._slice_changed)
        self._claims.add_handler(self._claim_changed)
        self._pods.add_handler(self._pod_changed)

    def _enqueue(self, pod_key: Key) -> None:
        self.controller.queue.add(pod_key)

    def _no_execute_taints_of(self, device: DeviceId) -> tuple[DeviceTaint, ...]:
        """Return the taints from slices and rules. Kubernetes: `allEvictingDeviceTaints`."""
        from_rules = self.taint_rules.taints_of(device) if self.taint_rules else ()
        return (*_published_taints(self._slices, device), *from_rules)

    def _pods_with_tainted_devices(self) -> set[Key]:
        keys: set[Key] = set()
        for claim in self._claims.list():
            if any(map(self._no_execute_taints_of, devices_of(claim))):
                keys.update(consumers_of(claim))
        return keys

    async def _observe(self, key: Key) -> eviction.Observed | None:
        """Gather the inputs of a pod's reconcile, and update `_pending_evictions`."""
        pod = self._pods.get(*key)
        if pod is None:
            return None
        uid = pod.metadata.uid
        now = self._clock.now()
        claims = tuple(self._claims.by_index("consumer", uid))
        taints = {
            device: self._no_execute_taints_of(device)
            for claim in claims
            for device in devices_of(claim)
        }
        observed = eviction.Observed(
            pod=pod,
            claims=claims,
            taints=taints,
            is_eviction_pending=uid in self._pending_evictions,
            now=now,
        )
        self._pending_evictions.discard(uid)
        evict_at = eviction.deadline(observed)
        if evict_at is not None and evict_at > now:
            self._pending_evictions.add(uid)
        return observed

    def _slice_changed(self, old: ResourceSlice | None, new: ResourceSlice | None) -> None:
        """Enqueue the users of a slice's tainted devices. Kubernetes: `handleSliceChange`."""
        for key in _consumers_of_devices(self._claims, _affected_devices(self._slices, old, new)):
            self._enqueue(key)

    def _claim_changed(self, old: ResourceClaim | None, new: ResourceClaim | None) -> None:
        """Enqueue the pods of a claim with a tainted device. Kubernetes: `handleClaimChange`."""
        if any(map(self._no_execute_taints_of, {*devices_of(old), *devices_of(new)})):
            for key in {*consumers_of(old), *consumers_of(new)}:
                self._enqueue(key)

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        """Enqueue a pod with claims when it appears or is bound. Kubernetes: `handlePodChange`."""
        if old is not None and new is None:
            self._pending_evictions.discard(old.metadata.uid)
        if new is None or (old is not None and old.spec.node_name == new.spec.node_name):
            return
        if self._claims.by_index("consumer", new.metadata.uid):
            self._enqueue(key_of(new))


def _add_indexes(claims: Informer[ResourceClaim], slices: Informer[ResourceSlice]) -> None:
    claims.add_index("consumer", lambda claim: (ref.uid for ref in claim.status.reserved_for))
    claims.add_index("device", lambda claim: map("/".join, devices_of(claim)))
    slices.add_index("pool", lambda resource_slice: (_pool_key(resource_slice),))
    slices.add_index(
        "tainted device", lambda resource_slice: map("/".join, no_execute_taints(resource_slice))
    )


def _published_taints(slices: Informer[ResourceSlice], device: DeviceId) -> tuple[DeviceTaint, ...]:
    """Return a device's NoExecute taints in the newest generation of its pool."""
    for resource_slice in slices.by_index("tainted device", "/".join(device)):
        pool_slices = slices.by_index("pool", _pool_key(resource_slice))
        newest_generation = max(other.spec.pool.generation for other in pool_slices)
        if resource_slice.spec.pool.generation == newest_generation:
            return no_execute_taints(resource_slice)[device]
    return ()


def _affected_devices(
    slices: Informer[ResourceSlice], old: ResourceSlice | None, new: ResourceSlice | None
) -> Iterable[DeviceId]:
    """Return the tainted devices that a change of a slice may affect.

    If the pool's newest generation may have changed, this includes the devices of the pool's other
    slices, because only the taints of the newest generation count.
    """
    taints_by_device = {**no_execute_taints(old), **no_execute_taints(new)}
    if old is None or new is None or old.spec.pool != new.spec.pool:
        for resource_slice in filter(None, (old, new)):
            for other in slices.by_index("pool", _pool_key(resource_slice)):
                taints_by_device |= no_execute_taints(other)
    return taints_by_device.keys()


def _consumers_of_devices(
    claims: Informer[ResourceClaim], devices: Iterable[DeviceId]
) -> Iterator[Key]:
    """Yield the pods that use any of the devices."""
    for device in devices:
        for claim in claims.by_index("device", "/".join(device)):
            yield from consumers_of(claim)


def _pool_key(resource_slice: ResourceSlice) -> str:
    return f"{resource_slice.spec.driver}/{resource_slice.spec.pool.name}"
