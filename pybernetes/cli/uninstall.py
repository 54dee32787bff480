"""The command `pybernetes uninstall`."""

import argparse
import os

from pybernetes.cluster import directory_lock, hints, run_dir
from pybernetes.operations.start.up import bring_up, require_spare_member
from pybernetes.operations.systemd import service

from .arguments import Commands, data_dir, existing_cluster
from .install import add_restart_flags, require_systemd


def add_command(commands: Commands) -> None:
    help = "Remove a cluster's systemd service. A running cluster keeps running."
    add_restart_flags(commands.add_for_cluster("uninstall", _uninstall, help))


def _uninstall(arguments: argparse.Namespace) -> int:
    """Remove the service.

    A running cluster gets a new supervisor outside systemd; its pods stay.
    """
    require_systemd("uninstall")
    directory = data_dir(arguments)
    if (file := service.find(directory)) is None:
        print(f"No systemd service runs the cluster in {directory}; nothing to remove.")
        return 0
    service.require_root_only(directory)
    directory_lock.acquire(directory)  # keeps the service from starting again
    supervisor = run_dir.supervisor_pid(directory / "run")
    is_up = supervisor is not None or bool(run_dir.running_pids(directory / "run"))
    # The new supervisor inherits the service's variables, unless the user has set them too.
    os.environ.update({**service.saved_environment(directory), **os.environ})
    if is_up and not arguments.force:
        # This machine's store member will restart.
        require_spare_member(existing_cluster(arguments))
    if supervisor is not None:
        # This sends SIGKILL at once, because SIGTERM would make the supervisor stop the pods.
        run_dir.end([supervisor], grace_s=0)
    service.remove(directory)
    directory_lock.release(directory)
    print(f"Removed {file}.", flush=True)
    if is_up:
        bring_up(directory, name="", overrides={}, timeout_s=arguments.timeout, force=True)
        print(hints.for_cluster("The cluster is still up; `pybernetes down` stops it.", directory))
    return 0
