"""Stops a test's cluster of separate processes, and removes what pytest cannot."""

import os
from contextlib import suppress
from pathlib import Path
from tempfile import gettempdir

from pybernetes.cluster import launch, run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux import mounting
from pybernetes.linux.removal import require_no_mounts
from pybernetes.operations.faults import service_faults

STOP_TIMEOUT_S = 60


def stop_processes(spec: ClusterSpec) -> None:
    """Stop a cluster of separate processes, and check that no mount is left in its directory.

    The supervisor normally cleans up when it is stopped. Only if it does not is `pybernetes down`
    run, which is slow to start.
    """
    run_dir.discard_pods(spec.run)  # asks for pods to be killed and removed, which is quicker
    supervisor_pid = run_dir.supervisor_pid(spec.run)
    if not run_dir.end_supervisor(spec.run, supervisor_pid, STOP_TIMEOUT_S):
        service_faults.run("down", f"--data-dir={spec.data_dir}")
    launch.forget(spec)  # deletes the record that the cluster is up
    _protect_mounts(spec.data_dir)


def remove_files_of_pods(spec: ClusterSpec) -> None:
    """Remove the images and volumes that pytest could not, because subordinate IDs own them."""
    if spec.is_rootless_full:
        from pybernetes.engine.host.container_files import remove

        volumes = spec.data_dir.glob("nodes/*/local-volumes")
        node_roots = spec.data_dir.glob("nodes/*/host-paths")
        for path in (spec.image_store, *volumes, *node_roots):
            remove(path)


def _protect_mounts(data_dir: Path) -> None:
    """Raise ForeignMountError if a test has left a mount in a stopped cluster's directory.

    The directory is first moved out of pytest's temporary directory. Otherwise pytest's cleanup
    would delete the files inside the mount.
    """
    if mounting.below(data_dir):
        require_no_mounts(_move_from_pytest(data_dir))


def _move_from_pytest(data_dir: Path) -> Path:
    """Rename a directory to a place that pytest does not clean; return where it is then.

    A rename cannot leave a file system, so with --basetemp on another one, the place is the
    outermost parent that allows it, which for root may be `/`. If --basetemp is itself a mount
    point, the directory cannot leave it, and the user must unmount before pytest runs again.
    """
    for parent in (Path(gettempdir()), *reversed(data_dir.parents)):
        with suppress(OSError):  # it is on another file system, or not writable
            return data_dir.rename(parent / f"pybernetes-mounted-{os.urandom(4).hex()}")
    return data_dir
