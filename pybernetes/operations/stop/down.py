"""`pybernetes down`: stops a cluster, and keeps its data.

A cluster is normally stopped through its files, in order and gracefully. What those do not lead to,
because some or all of them are gone, is found on the host by `remains`.
"""

from pathlib import Path

from pybernetes.cluster import cleanup, directory_lock, launch, remains, run_dir, variables
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.pids import is_killed, wait_gone
from pybernetes.linux.presence import exists

from ..systemd import service as systemd
from . import image_pins

STOP_TIMEOUT_S = 60


def stop(spec: ClusterSpec, *, remove_pods: bool = False) -> None:
    """Stop a cluster's processes, and undo their changes to the host. Raises ClusterError.

    The pods' logs and emptyDirs are kept, unless `remove_pods` is set.
    """
    with directory_lock.held(spec.data_dir):
        try:
            _stop_in_order(spec, remove_pods=remove_pods)
        finally:
            remains.remove(spec.data_dir, keeps_containers=not remove_pods)
        if not remove_pods:
            image_pins.pin(spec.data_dir)
        variables.save_recorded(spec)
        launch.forget(spec)


def _stop_in_order(spec: ClusterSpec, *, remove_pods: bool) -> None:
    """Have the supervisor stop the cluster, or do that in its place."""
    supervisor = run_dir.supervisor_pid(spec.run)
    if remove_pods:
        run_dir.discard_pods(spec.run)
    elif supervisor and not launch.is_current(spec):
        # The cluster may run an older release, whose supervisor would remove the pods on SIGTERM.
        # So kill it at once.
        run_dir.end([supervisor], grace_s=0)
        supervisor = None
    if systemd.stop(spec.data_dir):
        # The cluster was a systemd service. See whether a supervisor still holds its lock.
        supervisor = run_dir.supervisor_pid(spec.run)
    is_clean = run_dir.end_supervisor(spec.run, supervisor, STOP_TIMEOUT_S)
    if not is_clean or (remove_pods and cleanup.has_pods(spec)):
        cleanup.clean_unsupervised(spec, STOP_TIMEOUT_S, remove_pods=remove_pods)


def may_have_cluster(directory: Path) -> bool:
    """Return whether a directory exists, or the host has anything of a cluster that was there."""
    return exists(directory) or remains.exist(directory) or systemd.find(directory) is not None


def stop_without_spec(directory: Path) -> bool:
    """Kill a cluster that has lost its cluster.json; return whether anything of it was left.

    The caller holds the `directory_lock`. Raises ClusterError.
    """
    systemd.stop(directory)
    has_remains = remains.exist(directory)
    if has_remains:
        remains.remove(directory)
    return has_remains


def wait_until_stopped(directory: Path) -> None:
    """Wait for the exit of a supervisor that is stopping or dying. Raises ClusterError.

    A supervisor is stopping after an interrupted `down`, or when its owner has exited. A killed
    supervisor keeps its lock until the kernel has freed its memory.
    """
    run = directory / "run"
    supervisor = run_dir.supervisor_pid(run)
    if not supervisor:
        return
    if not (run_dir.is_stopping(run) or is_killed(supervisor)):
        return
    if not wait_gone(supervisor, STOP_TIMEOUT_S):
        raise ClusterError(
            f"{directory}: this cluster is still stopping; `pybernetes down` forces it to"
        )
