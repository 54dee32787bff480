"""VolumeSnapshots of local PVs.

A VolumeSnapshot is bound to a VolumeSnapshotContent, whose data is in a PV that no PVC can bind.
The node agent fills that PV as it fills a clone. Its annotation names the VolumeSnapshots that are
ready, so the binder restores them without knowing the CRDs.

A snapshot-controller may run too, for CSI drivers. It then also handles our objects, so the
content's name and the status written here are the ones that it would write.

Source: kubernetes-csi/external-snapshotter, pkg/common-controller and pkg/sidecar-controller.
"""
