"""The part of the PVC protection controller that maintains the Unused condition."""

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.client.kinds import Key, key_of

from ...core.storage import consumers, unused
from ..parts import ControllerContext, Loop, on_change


def unused_claims(context: ControllerContext) -> Loop:
    """Report on each bound PVC whether a pod uses it."""
    pvcs = context.caches.of(PersistentVolumeClaim)
    pods = context.caches.pods

    async def observe(key: Key) -> unused.Observed | None:
        pvc = pvcs.get(*key)
        if pvc is None:
            return None
        # The index "claim" finds the pods that use a PVC, by the PVC's "namespace/name".
        return unused.Observed(pvc, pods.by_index("claim", "/".join(key)), context.clock.now())

    controller = context.controller(
        "persistentvolumeclaim-unused",
        observe=observe,
        reconcile=unused.reconcile,
        keys=lambda: map(key_of, pvcs.list()),
        needs=(pvcs, pods),
        size=lambda observed: len(observed.pods),
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """Enqueue the PVCs that the pod has started or stopped using."""
        for key in _used_by(old) ^ _used_by(new):
            namespace, _, name = key.partition("/")
            controller.queue.add((namespace, name))

    pvcs.add_handler(on_change(lambda pvc: controller.queue.add(key_of(pvc))))
    pods.add_handler(pod_changed)
    return controller


def _used_by(pod: Pod | None) -> set[str]:
    """Return "namespace/name" of each PVC that a pod uses. A pod that has ended uses none."""
    return set() if pod is None or unused.has_ended(pod) else set(consumers.claim_keys(pod))
