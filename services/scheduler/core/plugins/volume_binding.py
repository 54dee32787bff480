"""VolumeBinding: selects nodes where a pod's PVCs are bound, or can be bound or provisioned.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Mapping

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..settings.arguments import Point, VolumeBindingArgs
from ..volumes import NO_VOLUME, NODE_CONFLICT, Volumes
from .node_resources import interpolate

NAME = "VolumeBinding"
MOST_FREE = (Point(0, 10), Point(100, 0))
"""The default scoring shape: 10 for unused storage, falling to 0 at 100 % utilization."""


class VolumeBinding:
    """Rejects pods with unusable PVCs, and nodes on which a PVC cannot be bound or provisioned."""

    name = NAME
    wakes_on = frozenset(
        {
            Change.CLAIM,
            Change.VOLUME,
            Change.STORAGE_CLASS,
            Change.STORAGE_CAPACITY,
            Change.NODE_ADDED,
            Change.NODE_LABELS,
        }
    )

    def __init__(self, volumes: Volumes, args: VolumeBindingArgs | None = None) -> None:
        self.volumes = volumes
        self._shape = args.shape if args is not None and args.shape else MOST_FREE

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Reject a pod whose PVCs are unusable on every node.

        Kubernetes: `VolumeBinding.PreFilter`.
        """
        if not pod.claims:
            return None
        error = self.volumes.claims_error(pod.pod)
        return Rejection(self.name, (error,)) if error else None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Reject a node on which the pod's PVCs cannot be bound or provisioned.

        Kubernetes: `VolumeBinding.Filter`.
        """
        if not pod.claims:
            return None
        plan = self.volumes.plan(pod.pod, node)
        if not isinstance(plan, str):
            return None
        reasons = [plan]
        if plan in (NODE_CONFLICT, NO_VOLUME):
            # A bound PVC has failed; report the unbound ones' reason too.
            unbound = self.volumes.plan_unbound(pod.pod, node)
            if isinstance(unbound, str):
                reasons.append(unbound)
        return Rejection(self.name, tuple(reasons), is_final=True)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the average over StorageClasses of the score for the share that the pod uses.

        Kubernetes: `VolumeBinding.Score`.
        """
        plan = self.volumes.plan_unbound(pod.pod, node) if pod.claims else ""
        if isinstance(plan, str):
            return 0
        # For each StorageClass, the shape maps the utilization in percent to a score.
        scores = [
            interpolate(self._shape, min(100, int(100 * used // size)) if size else 100)
            for used, size in self.volumes.usage(plan, node)
        ]
        if not scores:
            return 0
        # The mean, rounded to the nearest integer: floor(sum / count + 1 / 2).
        return (2 * sum(scores) + len(scores)) // (2 * len(scores))

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scores
