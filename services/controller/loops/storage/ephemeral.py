"""The ephemeral volume controller, which creates PVCs for generic ephemeral volumes."""

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.client.kinds import Key, key_of
from pybernetes.rules import volumes

from ...config import Config
from ...core.storage import ephemeral
from ..parts import ControllerContext, Loop


def ephemeral_volumes(context: ControllerContext, _: Config) -> Loop:
    """Create a PVC for each generic ephemeral volume."""
    caches = context.caches
    pvcs = caches.of(PersistentVolumeClaim)

    async def observe(key: Key) -> ephemeral.Observed | None:
        pod = caches.pods.get(*key)
        if pod is None:
            return None
        names = [volumes.claim_name(pod, volume) for volume in pod.spec.volumes]
        pod_pvcs = (pvcs.get(pod.metadata.namespace, name) for name in names if name)
        return ephemeral.Observed(pod, {pvc.metadata.name: pvc for pvc in pod_pvcs if pvc})

    controller = context.controller(
        "ephemeral-volume",
        observe=observe,
        reconcile=ephemeral.reconcile,
        keys=lambda: [key_of(pod) for pod in caches.pods.list() if _has_ephemeral_volume(pod)],
        needs=(caches.pods, pvcs),
        component="ephemeral_volume",
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if old is None and new is not None and _has_ephemeral_volume(new):
            controller.queue.add(key_of(new))

    def claim_changed(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        """Enqueue the pods that use a deleted PVC.

        Either it was the pod's own and must be recreated, or it was an unrelated PVC that held the
        name which the pod needs.
        """
        if old is not None and new is None:
            for pod in caches.pods.by_index("claim", "/".join(key_of(old))):
                if _has_ephemeral_volume(pod):
                    controller.queue.add(key_of(pod))

    caches.pods.add_handler(pod_changed)
    pvcs.add_handler(claim_changed)
    return controller


def _has_ephemeral_volume(pod: Pod) -> bool:
    return any(volume.ephemeral is not None for volume in pod.spec.volumes)
