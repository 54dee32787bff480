"""Connects the attach/detach controller to its informer caches.

The work queue holds the keys of CSI PersistentVolumes. A PV may be gone, if a VolumeAttachment
still names it.
"""

from pybernetes.api.core_v1 import Node, PersistentVolume
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.client.kinds import Key, key_of

from ...config import Config
from ...core.storage import attachment, consumers
from ..parts import ControllerContext, Loop, on_change


def attacher(context: ControllerContext, _: Config) -> Loop:
    """Create and delete VolumeAttachments, which the CSI drivers act on.

    Kubernetes: `NewAttachDetachController`.
    """
    caches = context.caches
    volumes = caches.of(PersistentVolume)
    volumes.add_index("csi claim", _claim_keys)
    volumes.add_index("driver", lambda pv: (pv.spec.csi.driver,) if pv.spec.csi else ())
    attachments = caches.of(VolumeAttachment)
    drivers = caches.of(CSIDriver)
    attachments.add_index(
        "volume",
        lambda attached_volume: (attached_volume.spec.source.persistent_volume_name or "",),
    )
    attachments.add_index("node", lambda attached_volume: (attached_volume.spec.node_name,))

    async def observe(key: Key) -> attachment.Observed | None:
        _, name = key
        volume = volumes.get(*key)
        csi = volume.spec.csi if volume else None
        attached = tuple(attachments.by_index("volume", name)) if name else ()
        if csi is None and not attached:
            return None
        claims = _claim_keys(volume) if volume else ()
        nodes = (caches.nodes.get("", entry.spec.node_name) for entry in attached)
        return attachment.Observed(
            volume=volume if csi else None,
            now=context.clock.now(),
            pods=tuple(pod for claim in claims for pod in caches.pods.by_index("claim", claim)),
            attachments=attached,
            driver=drivers.get("", csi.driver) if csi else None,
            nodes=tuple(node for node in nodes if node is not None),
        )

    def keys() -> list[Key]:
        csi_keys = [key_of(volume) for volume in volumes.list() if volume.spec.csi is not None]
        return [*csi_keys, *map(_volume_key, attachments.list())]

    controller = context.controller(
        "persistentvolume-attach-detach",
        observe=observe,
        reconcile=attachment.reconcile,
        keys=keys,
        needs=(volumes, attachments, drivers, caches.pods, caches.nodes),
        component="attachdetach-controller",
    )

    def enqueue(index: str, *values: str) -> None:
        """Queue the volumes that have any of these values in the named index."""
        for value in values:
            for volume in volumes.by_index(index, value):
                controller.queue.add(key_of(volume))

    def attachment_changed(attached_volume: VolumeAttachment) -> None:
        controller.queue.add(_volume_key(attached_volume))

    def node_changed(node: Node) -> None:
        for attached_volume in attachments.by_index("node", node.metadata.name):
            attachment_changed(attached_volume)

    caches.nodes.add_handler(on_change(node_changed))
    volumes.add_handler(on_change(lambda volume: controller.queue.add(key_of(volume))))
    attachments.add_handler(on_change(attachment_changed))
    drivers.add_handler(on_change(lambda driver: enqueue("driver", driver.metadata.name)))
    caches.pods.add_handler(on_change(lambda pod: enqueue("csi claim", *consumers.claim_keys(pod))))
    return controller


def _volume_key(attached_volume: VolumeAttachment) -> Key:
    return "", attached_volume.spec.source.persistent_volume_name or ""


def _claim_keys(volume: PersistentVolume) -> tuple[str, ...]:
    """Return the "namespace/name" of a CSI volume's claim; nothing for any other volume."""
    ref = volume.spec.claim_ref
    return (f"{ref.namespace}/{ref.name}",) if ref and volume.spec.csi else ()
