"""VolumeRestrictions: a ReadWriteOncePod PVC has one pod; an inline disk has one writer per node.

An inline disk is an iSCSI, RBD, GCE or EBS volume that a pod's spec names directly, without a PVC.
ReadWriteOncePod PVCs are called "exclusive" here.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable, Iterator, Sequence
from functools import partial

from ..cluster import Cluster
from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess

NAME = "VolumeRestrictions"
_REASON = (
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode"
    " already in-use by another pod"
)
IN_USE = Rejection(NAME, (_REASON,))
DISK_CONFLICT = Rejection(NAME, ("node(s) had no available disk",))

_Disk = tuple[tuple[str, ...], bool]
"""An inline disk's identity, and whether the use is read-only and so can be shared."""


class VolumeRestrictions:
    """Rejects a pod while another pod uses one of its ReadWriteOncePod PVCs, or its disk."""

    name = NAME
    wakes_on = frozenset({Change.POD_REMOVED, Change.CLAIM, Change.NODE_ADDED})

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Check the inline disks, then the ReadWriteOncePod PVCs.

        Kubernetes: `VolumeRestrictions.Filter`, `satisfyVolumeConflicts`,
        `satisfyReadWriteOncePod`.
        """
        if (disks := disks_of(pod)) and any(
            _conflicts(disks, other) for other in node.pods.values()
        ):
            return DISK_CONFLICT
        return IN_USE if pod.claims and self._count_exclusive_users(pod) else None

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterator[Excess]:
        """Yield, for preemption, how many users of the pod's disks and PVCs would have to leave."""
        if disks := disks_of(pod):
            conflicts = partial(_conflicts, disks)
            if count := sum(map(conflicts, node.pods.values())):
                yield Excess(DISK_CONFLICT, count, conflicts)
        if pod.claims and (users := self._count_exclusive_users(pod)):
            exclusive = self._exclusive_claims(pod)
            yield Excess(IN_USE, users, lambda other: len(exclusive.intersection(other.claims)))

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the pod's disks, and whether one of its ReadWriteOncePod PVCs is in use."""
        disks = tuple(disks_of(pod))
        is_claim_in_use = bool(pod.claims and self._count_exclusive_users(pod))
        return (disks, is_claim_in_use) if disks or is_claim_in_use else None

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return the disks in use on the node."""
        return frozenset(disk for other in node.pods.values() for disk in disks_of(other))

    def _count_exclusive_users(self, pod: PodInfo) -> int:
        """Return the total number of users of this pod's ReadWriteOncePod PVCs."""
        return sum(map(self._cluster.count_pvc_users, self._exclusive_claims(pod)))

    def _exclusive_claims(self, pod: PodInfo) -> set[str]:
        return {*self._cluster.volumes.exclusive_claims(pod.pod)}


def disks_of(pod: PodInfo) -> list[_Disk]:
    """Return a pod's inline disks; an RBD image appears once for each monitor."""
    disks: list[_Disk] = []
    for volume in pod.pod.spec.volumes:
        if (iscsi := volume.iscsi) is not None:
            disks.append((("iscsi", iscsi.iqn), iscsi.read_only))
        elif (rbd := volume.rbd) is not None:
            disks += [
                (("rbd", monitor, rbd.pool, rbd.image), rbd.read_only) for monitor in rbd.monitors
            ]
        elif (gce := volume.gce_persistent_disk) is not None:
            disks.append((("gce", gce.pd_name), gce.read_only))
        elif (ebs := volume.aws_elastic_block_store) is not None:
            disks.append((("ebs", ebs.volume_id), False))  # never shared, even if read-only
    return disks


def _conflicts(disks: Sequence[_Disk], other: PodInfo) -> int:
    """Return 1 (True) if another pod uses one of the disks, unless both only read it; else 0.

    Kubernetes: `isVolumeConflict`.
    """
    return any(
        disk == other_disk and not (is_read_only and is_other_read_only)
        for other_disk, is_other_read_only in disks_of(other)
        for disk, is_read_only in disks
    )
