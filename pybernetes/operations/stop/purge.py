"""Deletes the data directory of a stopped cluster, or what is left of one."""

import errno
from pathlib import Path

from pybernetes.cluster import data_dirs, directory_lock, leftover_files, remains
from pybernetes.cluster.spec import CLUSTERS, ClusterError, load
from pybernetes.linux.presence import exists, is_dir
from pybernetes.linux.removal import require_no_mounts

from ..systemd import service as systemd
from . import image_pins
from .down import may_have_cluster, stop, stop_without_spec


def purge(directory: Path, *, keeps_directory: bool = False) -> None:
    """Delete a data directory. Raises OSError.

    Its subdirectory CLUSTERS stays, because it holds the data directories of other, named clusters.
    If something is mounted in the rest, nothing is deleted.
    """
    from pybernetes.engine.host import container_files
    from pybernetes.services.nodeagent.host import private_dirs

    entries = leftover_files.entries(directory)
    require_no_mounts(*entries)
    systemd.remove(directory)
    marker = directory / leftover_files.PURGED
    _mark_as_purged(marker)
    image_pins.unpin(directory)
    # cluster.json last, so that a purge can also be repeated if a full disk has refused the marker
    entries.sort(key=lambda entry: entry.name == "cluster.json")
    for entry in entries:
        if entry != marker:
            container_files.remove(entry)
    marker.unlink(missing_ok=True)
    private_dirs.prune()  # unregisters the directories that no longer hold data
    if keeps_directory:
        return
    if is_dir(directory / CLUSTERS):  # empty if a named cluster was deleted with `rm`
        _remove_if_unused(directory / CLUSTERS)
    _remove_if_unused(directory)
    if directory.parent.name == CLUSTERS:  # a named cluster, perhaps the last one
        _remove_if_unused(directory.parent)
        _remove_if_unused(directory.parent.parent)


def stop_and_purge(directory: Path) -> None:
    """Kill a cluster, and delete its data directory. Raises ClusterError, OSError."""
    with directory_lock.held(directory):
        has_spec = exists(directory / "cluster.json") and not is_deleted(directory)
        if has_spec and (spec := load(directory)):
            stop(spec, remove_pods=True)
        else:
            stop_without_spec(directory)
        purge(directory)


def clear_deleted_cluster(directory: Path) -> None:
    """Make room for a new cluster where an earlier one was deleted, but not completely.

    Files that may be the user's are left for `load` to refuse. Raises OSError, and ClusterError if
    the earlier cluster could still be repaired, or has only been moved.
    """
    if not (is_deleted(directory) and may_have_cluster(directory)):
        return
    with directory_lock.held(directory):
        if not is_deleted(directory):  # another command has been quicker
            return
        if leftover_files.have_irreplaceable_data(directory):
            if not leftover_files.are_ours(directory):
                return
            raise ClusterError(
                f"{directory / 'cluster.json'} is missing. Put it back, or delete the rest of the"
                " cluster with `pybernetes down --purge`"
            )
        if new_place := remains.moved_to(directory):
            raise ClusterError(
                f"the cluster that was started in {directory} has been moved to {new_place}, and"
                " is still running. Move it back, or kill it with `pybernetes down`"
            )
        if stop_without_spec(directory):
            print(f"Stopped an earlier cluster, whose files in {directory} were deleted.")
        if leftover_files.are_ours(directory):
            purge(directory, keeps_directory=True)


def is_deleted(directory: Path) -> bool:
    """Return whether a directory has no cluster, or only the part that a purge has left.

    That part must not be used: it may be of a duplicate, whose records name the original's pods.
    """
    return leftover_files.is_purged(directory) or not data_dirs.has_cluster(directory)


def _mark_as_purged(marker: Path) -> None:
    """Tell the next command to finish the purge, should this one be killed."""
    try:
        marker.touch()
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # a purge must free a full disk
            raise


def _remove_if_unused(directory: Path) -> None:
    """Remove an empty directory, unless the user has made it a symlink or a mount point."""
    if directory.is_symlink() or any(directory.iterdir()):
        return
    try:
        directory.rmdir()
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
