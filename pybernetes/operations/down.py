"""`pybernetes down`: stops a cluster, and keeps its data."""

from pybernetes.cluster import (
    cleanup,
    launch,
    run_dir,
)
from pybernetes.cluster.spec import ClusterSpec

from .systemd import service as systemd

STOP_TIMEOUT_S = 60


def stop(spec: ClusterSpec, supervisor: int | None, *, remove_pods: bool = False) -> None:
    """Stop a cluster's processes, and undo their changes to the host. Raises ClusterError.

    `supervisor` is the PID of the process that runs the cluster's services, or None if none runs.
    The pods' logs and emptyDirs are kept, unless `remove_pods` is set.
    """
    if remove_pods:
        run_dir.discard_pods(spec.run)  # leaves a marker for the process that stops the pods
    elif supervisor and not launch.is_current(spec):
        # The cluster may run an older release, whose supervisor would remove the pods on SIGTERM.
        # So kill it at once.
        run_dir.end([supervisor], grace_s=0)
        supervisor = None
    if systemd.stop(spec.data_dir):
        # The cluster was a systemd service. See whether a supervisor still holds its lock.
        supervisor = run_dir.locked_by(spec.run)
    is_clean = run_dir.end_supervisor(spec.run, supervisor, STOP_TIMEOUT_S)
    if not is_clean or (remove_pods and cleanup.has_pods(spec)):
        cleanup.clean_unsupervised(spec, STOP_TIMEOUT_S, remove_pods=remove_pods)
    launch.forget(spec)  # deletes the record of how the cluster was started
