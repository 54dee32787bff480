"""Watches ResourceSlices, DeviceClasses and ResourceClaims (DRA)."""

from collections.abc import Callable

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim, ResourceSlice
from pybernetes.client.informer import Informers
from pybernetes.rules import device_claims

from ..core.devices.inventory import Devices
from ..core.framework import Change, Wake

DEVICES = (ResourceClaim, DeviceClass, ResourceSlice)


def follow_devices(
    informers: Informers, devices: Devices, on_claim_changed: Callable[[Pod], None], wake: Wake
) -> None:
    """Sync `devices` with the informers; call `on_claim_changed` for a changed claim's pods."""
    pods = informers.of(Pod)
    pods.add_index("resource claim", device_claims.claim_keys)

    def on_claim(old: ResourceClaim | None, new: ResourceClaim | None) -> None:
        was_allocated, is_allocated = (
            each is not None and each.status.allocation is not None for each in (old, new)
        )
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

    def on_slice(old: ResourceSlice | None, new: ResourceSlice | None) -> None:
        if new is not None:
            devices.set_slice(new)
            wake(frozenset({Change.DEVICES}))
        elif old is not None:
            devices.remove_slice(old)

    informers.of(ResourceClaim).add_handler(on_claim)
    informers.of(DeviceClass).add_handler(on_class)
    informers.of(ResourceSlice).add_handler(on_slice)
