"""VolumeZone: a PV with a zone label can be used only in that zone.

Source: kube-scheduler plugin of the same name. Differs: it also checks ephemeral volumes.
"""

from collections.abc import Hashable

from pybernetes.machinery import well_known

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..volumes import Volumes

LABELS = {
    well_known.BETA_ZONE: well_known.ZONE,
    well_known.BETA_REGION: well_known.REGION,
    well_known.ZONE: well_known.ZONE,
    well_known.REGION: well_known.REGION,
}
"""The topology labels of PVs and nodes, each mapped to its current name."""

SEPARATOR = "__"
"""Separates the zones of a multi-zone PV."""


class VolumeZone:
    """Rejects nodes outside the zones and regions of the pod's volumes."""

    name = "VolumeZone"
    wakes_on = frozenset({Change.CLAIM, Change.VOLUME, Change.NODE_ADDED, Change.NODE_LABELS})

    def __init__(self, volumes: Volumes) -> None:
        self._volumes = volumes

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Reject a pod with a PVC whose PV does not exist. Kubernetes: `VolumeZone.PreFilter`."""
        for key in pod.claims:
            pvc = self._volumes.claims.get(key)
            if pvc and (name := pvc.spec.volume_name) and name not in self._volumes.volumes:
                return Rejection(self.name, (f'persistentvolume "{name}" not found',))
        return None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Compare the PVs' topology labels with the node's, if it has any.

        Kubernetes: `VolumeZone.Filter`.
        """
        if not pod.claims or LABELS.keys().isdisjoint(node.labels):
            return None
        for volume in self._volumes.volumes_of(pod.pod):
            for key, value in volume.metadata.labels.items():
                if key not in LABELS:
                    continue
                allowed = value.split(SEPARATOR)
                if "" in allowed:
                    continue  # a malformed label is ignored
                # If the node lacks a beta label, its label with the current name counts instead.
                location = node.labels.get(key, node.labels.get(LABELS[key]))
                if location not in allowed:
                    reason = "node(s) had no available volume zone"
                    return Rejection(self.name, (reason,), is_final=True)
        return None

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the topology labels of the pod's PVs; None if they have none."""
        volumes = self._volumes.volumes_of(pod.pod) if pod.claims else ()
        topology = frozenset(
            (key, value)
            for volume in volumes
            for key, value in volume.metadata.labels.items()
            if key in LABELS
        )
        return topology or None

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return the node's topology labels."""
        return tuple(node.labels.get(key) for key in LABELS)
