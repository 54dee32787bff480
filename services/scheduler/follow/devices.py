"""Watches ResourceSlices, DeviceTaintRules, DeviceClasses and ResourceClaims (DRA)."""

from collections.abc import Callable

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice
from pybernetes.client.informer import Informers
from pybernetes.rules import device_claims

from ..core.devices.inventory import Devices
from ..core.devices.slices import with_rule_taints
from ..core.framework import Change, Wake

DEVICES = (ResourceClaim, DeviceClass, ResourceSlice, DeviceTaintRule)

_EVERY_POOL = ""
"""The index key of the DeviceTaintRules that name no pool."""


def follow_devices(
    informers: Informers, devices: Devices, on_claim_changed: Callable[[Pod], None], wake: Wake
) -> None:
    """Keep `devices`, the scheduler's inventory, in sync with the informers.

    `on_claim_changed` is called for each pod of a claim whose status has changed.
    """
    pods = informers.of(Pod)
    pods.add_index("resource claim", device_claims.claim_keys)

    def on_claim(old: ResourceClaim | None, new: ResourceClaim | None) -> None:
        was_allocated = old is not None and old.status.allocation is not None
        is_allocated = new is not None and new.status.allocation is not None
        if new is not None:
            devices.set_claim(new)
        elif old is not None:
            devices.remove_claim(old)
        is_extended_deleted = (
            new is None
            and old is not None
            and device_claims.EXTENDED_CLAIM in old.metadata.annotations
        )
        if is_extended_deleted or (was_allocated and not is_allocated):
            wake(frozenset({Change.DEVICES}))  # its devices are free for waiting pods
        if new is None or (old is not None and old.status == new.status):
            return
        key = f"{new.metadata.namespace}/{new.metadata.name}"
        for pod in pods.by_index("resource claim", key):
            on_claim_changed(pod)
        wake(frozenset({Change.DEVICES}), claim=key)

    def on_class(old: DeviceClass | None, new: DeviceClass | None) -> None:
        if new is not None:
            devices.set_class(new)
            if old is None or old.spec != new.spec:
                wake(frozenset({Change.DEVICE_CLASS}))
        elif old is not None:
            devices.remove_class(old)

    informers.of(ResourceClaim).add_handler(on_claim)
    informers.of(DeviceClass).add_handler(on_class)
    _follow_slices(informers, devices, wake)


def _follow_slices(informers: Informers, devices: Devices, wake: Wake) -> None:
    """Give `devices` each ResourceSlice, with the taints of the DeviceTaintRules."""
    slices = informers.of(ResourceSlice)
    rules = informers.of(DeviceTaintRule)
    slices.add_index("pool name", lambda resource_slice: (resource_slice.spec.pool.name,))
    rules.add_index("pool name", _pools_of)

    def update(resource_slice: ResourceSlice) -> None:
        pools = (_EVERY_POOL, resource_slice.spec.pool.name)
        pool_rules = [rule for pool in pools for rule in rules.by_index("pool name", pool)]
        devices.set_slice(with_rule_taints(resource_slice, pool_rules))

    def on_slice(old: ResourceSlice | None, new: ResourceSlice | None) -> None:
        if new is not None:
            update(new)
            wake(frozenset({Change.DEVICES}))
        elif old is not None:
            devices.remove_slice(old)

    def on_rule(old: DeviceTaintRule | None, new: DeviceTaintRule | None) -> None:
        if old is not None and new is not None and old.spec == new.spec:
            return
        for pool in {pool for rule in (old, new) if rule for pool in _pools_of(rule)}:
            affected = slices.list() if pool == _EVERY_POOL else slices.by_index("pool name", pool)
            for resource_slice in affected:
                update(resource_slice)
        if old is not None:  # a new rule only adds taints, which helps no waiting pod
            wake(frozenset({Change.DEVICES}))

    slices.add_handler(on_slice)
    rules.add_handler(on_rule)


def _pools_of(rule: DeviceTaintRule) -> tuple[str, ...]:
    """Return a rule's index keys: the pool that it selects, or none if it has no selector."""
    selector = rule.spec.device_selector
    return () if selector is None else (selector.pool or _EVERY_POOL,)
