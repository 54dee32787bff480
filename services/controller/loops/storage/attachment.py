"""The attach/detach controller."""

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.client.kinds import Key, key_of

from ...config import Config
from ...core import pods
from ...core.storage import attachment, consumers
from ..parts import ControllerContext, Loop


def attacher(context: ControllerContext, _: Config) -> Loop:
    """Create and delete VolumeAttachments, which the CSI drivers act on."""
    caches = context.caches
    pvcs, volumes = caches.of(PersistentVolumeClaim), caches.of(PersistentVolume)
    attachments, drivers = caches.of(VolumeAttachment), caches.of(CSIDriver)
    attachments.add_index("volume", lambda each: (each.spec.source.persistent_volume_name or "",))

    async def observe(key: Key) -> attachment.Observed | None:
        volume = volumes.get(*key)
        if volume is None or volume.spec.csi is None:
            return None
        users: dict[str, Pod] = {}
        if (ref := volume.spec.claim_ref) is not None:
            for pod in caches.pods.by_index("claim", f"{ref.namespace}/{ref.name}"):
                if pod.spec.node_name and not pods.is_terminal(pod):
                    users.setdefault(pod.spec.node_name, pod)
        return attachment.Observed(
            volume,
            tuple(sorted(users.items())),
            tuple(attachments.by_index("volume", key[1])),
            drivers.get("", volume.spec.csi.driver),
        )

    controller = context.controller(
        "persistentvolume-attach-detach",
        observe=observe,
        reconcile=attachment.reconcile,
        keys=lambda: [key_of(volume) for volume in volumes.list() if volume.spec.csi is not None],
        needs=(pvcs, volumes, attachments, drivers, caches.pods),
        component="attachdetach-controller",
    )

    def enqueue(name: str) -> None:
        volume = volumes.get("", name)
        if volume is not None and volume.spec.csi is not None:
            controller.queue.add(("", name))

    def volume_changed(old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None:
            enqueue(new.metadata.name)

    def attachment_changed(old: VolumeAttachment | None, new: VolumeAttachment | None) -> None:
        obj = new or old
        if obj is not None:
            enqueue(obj.spec.source.persistent_volume_name or "")

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        pod = new or old
        for key in () if pod is None else consumers.claim_keys(pod):
            namespace, _, name = key.partition("/")
            pvc = pvcs.get(namespace, name)
            if pvc is not None:
                enqueue(pvc.spec.volume_name)

    volumes.add_handler(volume_changed)
    attachments.add_handler(attachment_changed)
    caches.pods.add_handler(pod_changed)
    return controller
