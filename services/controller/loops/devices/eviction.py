"""The device taint eviction controller."""

from collections.abc import Iterable, Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceTaint, ResourceClaim, ResourceSlice
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.rules.device_taints import DeviceId

from ...config import Config
from ...core.devices import eviction
from ...core.devices.eviction import consumers_of, devices_of, no_execute_taints
from ..parts import ControllerContext, Loop, Together


def device_taint_evictions(context: ControllerContext, config: Config) -> Loop:
    """Evict pods whose ResourceClaims do not, or no longer, tolerate their devices' taints."""
    pods = context.caches.pods
    clock = context.clock
    claims = context.caches.of(ResourceClaim)
    slices = context.caches.of(ResourceSlice)
    claims.add_index("consumer", lambda claim: (each.uid for each in claim.status.reserved_for))
    claims.add_index("device", lambda claim: map("/".join, devices_of(claim)))
    slices.add_index("pool", lambda resource_slice: (_pool(resource_slice),))
    slices.add_index(
        "tainted device", lambda resource_slice: map("/".join, no_execute_taints(resource_slice))
    )
    pending_evictions: set[str] = set()
    rules = None
    if not config.release.disables("DRADeviceTaintRules"):
        from .taint_rules import TaintRules

        rules = TaintRules(context, lambda key: controller.queue.add(key))

    def taints_of(device: DeviceId) -> tuple[DeviceTaint, ...]:
        return (*_taints_of(slices, device), *(rules.taints_of(device) if rules else ()))

    async def observe(key: Key) -> eviction.Observed | None:
        pod = pods.get(*key)
        if pod is None:
            return None
        uid = pod.metadata.uid
        now = clock.now()
        used = tuple(claims.by_index("consumer", uid))
        taints = {device: taints_of(device) for claim in used for device in devices_of(claim)}
        observed = eviction.Observed(pod, used, taints, uid in pending_evictions, now)
        pending_evictions.discard(uid)
        if (end := eviction.deadline(observed)) is not None and end > now:
            pending_evictions.add(uid)
        return observed

    controller = context.controller(
        "device-taint-eviction",
        observe=observe,
        reconcile=eviction.reconcile,
        keys=lambda: {
            key
            for claim in claims.list()
            if any(map(taints_of, devices_of(claim)))
            for key in consumers_of(claim)
        },
        needs=(pods, claims, slices, *((rules.rules,) if rules else ())),
    )

    def slice_changed(old: ResourceSlice | None, new: ResourceSlice | None) -> None:
        for key in _users_of(claims, _affected(slices, old, new)):
            controller.queue.add(key)

    def claim_changed(old: ResourceClaim | None, new: ResourceClaim | None) -> None:
        if any(map(taints_of, {*devices_of(old), *devices_of(new)})):
            for key in {*consumers_of(old), *consumers_of(new)}:
                controller.queue.add(key)

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if old is not None and new is None:
            pending_evictions.discard(old.metadata.uid)
        if new is None or (old is not None and old.spec.node_name == new.spec.node_name):
            return
        if claims.by_index("consumer", new.metadata.uid):
            controller.queue.add(key_of(new))

    slices.add_handler(slice_changed)
    claims.add_handler(claim_changed)
    pods.add_handler(pod_changed)
    return Together(controller, rules.controller) if rules else controller


def _taints_of(slices: Informer[ResourceSlice], device: DeviceId) -> tuple[DeviceTaint, ...]:
    """Return a device's NoExecute taints in the newest generation of its pool."""
    for resource_slice in slices.by_index("tainted device", "/".join(device)):
        others = slices.by_index("pool", _pool(resource_slice))
        if resource_slice.spec.pool.generation == max(each.spec.pool.generation for each in others):
            return no_execute_taints(resource_slice)[device]
    return ()


def _affected(
    slices: Informer[ResourceSlice], old: ResourceSlice | None, new: ResourceSlice | None
) -> Iterable[DeviceId]:
    """Return a change's tainted devices; a new pool generation also affects the other slices."""
    affected = {**no_execute_taints(old), **no_execute_taints(new)}
    if old is None or new is None or old.spec.pool != new.spec.pool:
        for resource_slice in filter(None, (old, new)):
            for other in slices.by_index("pool", _pool(resource_slice)):
                affected |= no_execute_taints(other)
    return affected


def _users_of(claims: Informer[ResourceClaim], devices: Iterable[DeviceId]) -> Iterator[Key]:
    """Yield the pods that use any of the devices."""
    for device in devices:
        for claim in claims.by_index("device", "/".join(device)):
            yield from consumers_of(claim)


def _pool(resource_slice: ResourceSlice) -> str:
    return f"{resource_slice.spec.driver}/{resource_slice.spec.pool.name}"
