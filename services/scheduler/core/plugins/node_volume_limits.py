"""NodeVolumeLimits: enforces a node's limit of attached volumes for each CSI driver.

Source: kube-scheduler plugin of the same name. Differs: a volume of the pod that is still attached
to the node counts once, not twice.
"""

from collections import Counter

from ..attachments import Attachments
from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..volumes import Volumes


class NodeVolumeLimits:
    """Rejects nodes that could not attach all volumes of the pod."""

    name = "NodeVolumeLimits"
    wakes_on = frozenset(
        {
            Change.CLAIM,
            Change.VOLUME,
            Change.ATTACHMENTS,
            Change.NODE_ADDED,
            Change.POD_REMOVED,
        }
    )

    def __init__(self, volumes: Volumes, attachments: Attachments) -> None:
        self._volumes = volumes
        self._attachments = attachments

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Check that the node has the pod's CSI drivers, and room for its new volumes.

        Kubernetes: `CSILimits.Filter`, `checkCSIDriverOnNode`.
        """
        if not pod.claims:
            return None
        limits = self._attachments.limits_of(node.name)
        if not limits and not self._attachments.required:
            return None  # the node has no limits, and no driver must be installed on it
        # `requested`, `attached` and `additional` map each volume to its driver.
        requested = self._volumes.drivers_of(pod.pod)
        for driver in requested.values():
            if self._attachments.lacks(node.name, driver):
                return Rejection(self.name, (f"{driver} CSI driver is not installed on the node",))
        if limits.keys().isdisjoint(requested.values()):
            return None
        attached = self._volumes.drivers_by_name(self._attachments.volumes_at(node.name))
        for other in node.pods.values():
            if other.claims:
                attached |= self._volumes.drivers_of(other.pod)
        additional = {name: driver for name, driver in requested.items() if name not in attached}
        total = Counter([*attached.values(), *additional.values()])
        if any(
            driver in limits and total[driver] > limits[driver] for driver in additional.values()
        ):
            return Rejection(self.name, ("node(s) exceed max volume count",))
        return None

    def concerns(self, pod: PodInfo) -> bool:
        """Whether a pod has PVCs."""
        return bool(pod.claims)
