"""The names by which the PV binder and the node agents manage local PersistentVolumes (PVs).

A local PV is a directory on a node. The binder, a controller, provisions it under the root path in
the node's annotation. The node agent creates and removes the directory. A clone, a snapshot and a
restored snapshot are each a PV whose directory the agent copies from another PV of its node.
"""

from typing import Final

PROVISIONER: Final = "pybernetes.io/local-path"
"""The `provisioner` name in StorageClasses."""
ROOT: Final = "pybernetes.io/local-volumes"
"""Node annotation: the root directory of the node's local PVs."""
DIRECTORY: Final = "local-volumes"
"""The last part of that root's path."""
SIMULATED_ROOT: Final = f"/simulated/{DIRECTORY}"
"""The root of a simulated node, whose volumes have no files."""
NODE: Final = "pybernetes.io/node"
"""PV label: the node that holds the directory."""
FINALIZER: Final = "external-provisioner.volume.kubernetes.io/finalizer"
"""Finalizer on PVs whose directory may exist."""
COPY_FROM: Final = "pybernetes.io/copy-from"
"""PV annotation: the name of the PV to copy. The node agent removes it when it has done so."""
COPY_ERROR: Final = "pybernetes.io/copy-error"
"""PV annotation: why the node agent's last attempt to copy failed."""
SNAPSHOTS: Final = "pybernetes.io/volume-snapshots"
"""Annotation of every PV that stores a snapshot: namespace/name of the VolumeSnapshots that PVCs
can restore from it, separated by commas.
"""
SNAPSHOT_GROUP: Final = "snapshot.storage.k8s.io"
CLAIM_SOURCE: Final = ("", "PersistentVolumeClaim")
SNAPSHOT_SOURCE: Final = (SNAPSHOT_GROUP, "VolumeSnapshot")
"""API group and kind of the two data sources that the provisioner can copy."""
