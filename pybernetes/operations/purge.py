"""Deletes the data directory of a stopped cluster."""

import errno
from pathlib import Path

from pybernetes.cluster.spec import CLUSTERS
from pybernetes.linux.removal import require_no_mounts

from .systemd import service as systemd


def purge(directory: Path, *, keeps_directory: bool = False) -> None:
    """Delete a data directory. Raises OSError.

    Its subdirectory CLUSTERS stays, because it holds the data directories of other, named clusters.
    If something is mounted in the rest, nothing is deleted.
    """
    from pybernetes.engine.host import container_files
    from pybernetes.services.nodeagent.host import private_dirs

    entries = [entry for entry in directory.iterdir() if entry.name != CLUSTERS]
    require_no_mounts(*entries)
    systemd.remove(directory)  # the cluster's systemd unit, if it has one
    # cluster.json last, so that a purge that has failed can be repeated
    entries.sort(key=lambda entry: entry.name == "cluster.json")
    for entry in entries:
        container_files.remove(entry)
    private_dirs.prune()  # unregisters the directories that no longer hold data
    if keeps_directory:
        return
    _remove_if_unused(directory)
    if directory.parent.name == CLUSTERS:  # a named cluster, perhaps the last one
        _remove_if_unused(directory.parent)
        _remove_if_unused(directory.parent.parent)


def _remove_if_unused(directory: Path) -> None:
    """Remove an empty directory, unless the user has made it a symlink or a mount point."""
    if directory.is_symlink() or any(directory.iterdir()):
        return
    try:
        directory.rmdir()
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
