"""VolumeBinding: selects nodes where a pod's PVCs are bound, or can be bound or provisioned.

Source: kube-scheduler plugin of the same name.
"""

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..volumes import NO_VOLUME, NODE_CONFLICT, Volumes

NAME = "VolumeBinding"


class VolumeBinding:
    """Rejects pods with unusable PVCs, and nodes on which a PVC cannot be bound or provisioned."""

    name = NAME
    wakes_on = frozenset(
        {
            *(Change.CLAIM, Change.VOLUME, Change.STORAGE_CLASS, Change.STORAGE_CAPACITY),
            *(Change.NODE_ADDED, Change.NODE_LABELS),
        }
    )

    def __init__(self, volumes: Volumes) -> None:
        self.volumes = volumes

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        if not pod.claims:
            return None
        error = self.volumes.claims_error(pod.pod)
        return Rejection(self.name, (error,)) if error else None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if not pod.claims:
            return None
        plan = self.volumes.plan(pod.pod, node)
        if not isinstance(plan, str):
            return None
        reasons = [plan]
        if plan in (NODE_CONFLICT, NO_VOLUME):
            unbound = self.volumes.plan_unbound(pod.pod, node)
            reasons += [unbound] if isinstance(unbound, str) else []
        return Rejection(self.name, tuple(reasons), is_final=True)
