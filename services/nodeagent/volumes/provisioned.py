"""Finds the directories of dynamically provisioned local PVs.

A PV's path is immutable, but the node's data directory can be moved or copied. So the PV's
directory is always taken from the current data directory: the old place may be gone, or belong to
another cluster.

A marker file records that a PV's directory has existed, so that lost data is reported and not
silently replaced by an empty directory.
"""

import os
from pathlib import Path

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.contracts import local_volumes
from pybernetes.engine.host import recorded_volumes
from pybernetes.linux.presence import exists

from ..core.pods.environment import ConfigError

ROOT = local_volumes.DIRECTORY
USED = "used-volumes"
"""The directory of the marker files."""


def root_of(data_dir: Path) -> Path:
    """Return the parent directory of local PVs, which outlive pods and the agent."""
    return data_dir.absolute() / ROOT


def is_managed(volume: PersistentVolume) -> bool:
    """Return whether a PV's directory is one that a node agent creates and removes."""
    source = volume.spec.local
    meta = volume.metadata
    is_in_root = source is not None and source.path.endswith(f"/{ROOT}/{meta.name}")
    return is_in_root and local_volumes.NODE in meta.labels


def locate(data_dir: Path, volume: PersistentVolume) -> Path:
    """Return a managed PV's directory, which is missing only if the PV has no data yet.

    The path in the PV's spec is the "old path" if the data directory has been moved or copied.
    Raises ConfigError if the data is lost or is at the old path, and OSError.
    """
    assert volume.spec.local is not None
    path = root_of(data_dir) / volume.metadata.name
    spec_path = Path(volume.spec.local.path)
    old_path_exists = spec_path != path and os.path.exists(spec_path)
    if not exists(path):
        if old_path_exists or exists(_marker(data_dir, path.name)):
            advice = f"move or copy {spec_path} there" if old_path_exists else "restore it"
            raise ConfigError(
                f"its directory {path} is missing; {advice}, or start with an empty one:"
                f" mkdir -p -m 777 {path}"
            )
    elif old_path_exists and not path.samefile(spec_path):
        # Both directories exist. That is fine if this cluster is a copy of another, which still
        # owns the old path. Otherwise an older Pybernetes release may have created the old path
        # again after a move, and pods may have written to it.
        # Take CLUSTER from CLUSTER/nodes/NODE/local-volumes/PV; a shorter path gives nothing.
        cluster_dirs = spec_path.parents[3:4]
        belongs_to_other_cluster = any(
            exists(directory / "cluster.json") for directory in cluster_dirs
        )
        if not belongs_to_other_cluster and os.listdir(spec_path):
            raise ConfigError(
                f"it has data in both {path} and {spec_path}; put the files that you need into the"
                " first, and remove the second"
            )
    return path


def mark_used(data_dir: Path) -> None:
    """Create a marker file for each PV directory that exists. Raises OSError."""
    root = root_of(data_dir)
    names = {name for name in os.listdir(root) if name[0] != "."} if exists(root) else set()
    if names:
        (data_dir / USED).mkdir(exist_ok=True)
        for name in names.difference(os.listdir(data_dir / USED)):
            _marker(data_dir, name).touch()


def forget(data_dir: Path, name: str) -> None:
    """Remove the marker files of a deleted PV."""
    # The container engine has its own marker, for PVs with file owners in extended attributes.
    recorded_volumes.marker(root_of(data_dir) / name).unlink(missing_ok=True)
    _marker(data_dir, name).unlink(missing_ok=True)


def _marker(data_dir: Path, name: str) -> Path:
    return data_dir / USED / name
