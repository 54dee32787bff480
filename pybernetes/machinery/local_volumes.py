"""Local PersistentVolumes (PVs), which are node directories; shared by binder and agents.

The binder makes a volume below the path that its node says; the node's agent makes the directory
and removes it.
"""

from typing import Final

PROVISIONER: Final = "pybernetes.io/local-path"
"""In storage classes."""
ROOT: Final = "pybernetes.io/local-volumes"
"""Annotation of a node: the directory below which its volumes are."""
NODE: Final = "pybernetes.io/node"
"""Label of a volume: whose agent has its directory."""
FINALIZER: Final = "external-provisioner.volume.kubernetes.io/finalizer"
"""On volumes whose directory may be there."""
PROTECTION: Final = "kubernetes.io/pv-protection"
"""On volumes that a claim may still use."""
