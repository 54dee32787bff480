"""VolumeSnapshots of local PVs.

A VolumeSnapshot is bound to a VolumeSnapshotContent, its *content*. The snapshot's data is kept in
a PV of its own, which no PVC can bind, and into which the node agent copies the source as it does
for a clone. An annotation on that PV *lists* the VolumeSnapshots that are ready, so the PV binder
can restore from them without reading the snapshot CRDs.

A snapshot-controller may run too, for CSI drivers. It then also handles our objects, so the
content's name and the status written here are the ones that it would write.

Source: kubernetes-csi/external-snapshotter, pkg/common-controller and pkg/sidecar-controller.
"""
