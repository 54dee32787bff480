"""Local PersistentVolumes (PVs), which are node directories; shared by binder and agents.

The binder provisions a PV under the root path in the node's annotation. The node agent creates and
removes the directory.
"""

from typing import Final

PROVISIONER: Final = "pybernetes.io/local-path"
"""The `provisioner` name in StorageClasses."""
ROOT: Final = "pybernetes.io/local-volumes"
"""Node annotation: the root directory of the node's local PVs."""
NODE: Final = "pybernetes.io/node"
"""PV label: the node that holds the directory."""
FINALIZER: Final = "external-provisioner.volume.kubernetes.io/finalizer"
"""Finalizer on PVs whose directory may exist."""
PROTECTION: Final = "kubernetes.io/pv-protection"
"""Finalizer on PVs that a PVC may still use."""
