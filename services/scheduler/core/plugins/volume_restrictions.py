"""VolumeRestrictions: only one pod at a time may use a ReadWriteOncePod PVC.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable, Iterator, Sequence

from ..cluster import Cluster
from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess

NAME = "VolumeRestrictions"
_REASON = (
    "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
)
IN_USE = Rejection(NAME, (_REASON,))


class VolumeRestrictions:
    """Rejects a pod while another pod uses one of its ReadWriteOncePod PVCs."""

    name = NAME
    wakes_on = frozenset({Change.POD_REMOVED, Change.CLAIM})

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if self.pod_key(pod) is None:
            return None
        return IN_USE

    def excesses(self, pod: PodInfo, node: NodeInfo, lower: Sequence[PodInfo]) -> Iterator[Excess]:
        """Yield the number of other users of the pod's ReadWriteOncePod PVCs."""
        exclusive = self._exclusive_claims(pod)
        if users := sum(map(self._cluster.users, exclusive)):
            yield Excess(IN_USE, users, lambda other: len(exclusive.intersection(other.claims)))

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return True if one of the pod's ReadWriteOncePod PVCs is in use, else None."""
        return any(map(self._cluster.users, self._exclusive_claims(pod))) or None

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return None: the result is the same for all nodes."""
        return None

    def _exclusive_claims(self, pod: PodInfo) -> set[str]:
        return {*self._cluster.volumes.exclusive_claims(pod.pod)} if pod.claims else set()
