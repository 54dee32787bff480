"""The command `pybernetes supervise`, which runs a cluster's supervisor in the foreground.

With --systemd, the command takes the cluster over from a supervisor that is already running.
"""

import argparse
import os
import sys

from pybernetes.cluster import control, directory_lock, hints, launch, programs, run_dir
from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.machines import local
from pybernetes.operations.start.preparation import prepare
from pybernetes.operations.start.supervising import supervise
from pybernetes.operations.systemd import service, unit

from .arguments import Commands, data_dir, existing_cluster


def add_command(commands: Commands) -> None:
    help = "Run an existing cluster in the foreground."
    commands.add_for_cluster("supervise", _supervise, help).add_argument(
        "--systemd", action="store_true", help="run as the service that `install` creates"
    )


def _supervise(arguments: argparse.Namespace) -> int:
    if arguments.systemd:
        try:
            service.enter(data_dir(arguments))
            local.require_member(existing_cluster(arguments))
        except ClusterError as error:
            print(hints.for_cluster(f"pybernetes: {error}", data_dir(arguments)), file=sys.stderr)
            return unit.REFUSED  # the exit code of a service that can never start
    else:
        existing_cluster(arguments)  # raises before the lock would create a directory
        directory_lock.acquire(data_dir(arguments))  # the supervisor releases it
    saved = existing_cluster(arguments)
    if (supervisor_pid := run_dir.supervisor_pid(saved.run)) is not None:
        if not arguments.systemd:
            raise ClusterError(f"{saved.data_dir}: this cluster is already running")
        launch.hand_over(saved, supervisor_pid)
        # Kill it without a grace period, because SIGTERM would make it stop the pods.
        run_dir.end([supervisor_pid], grace_s=0)
    spec, sockets = prepare(spec=saved, saved=saved, overrides={})
    sockets = [control.listen(spec), *sockets]
    os.chdir(spec.data_dir)
    if arguments.systemd:
        programs.write_to(spec.logs / "supervisor.log")
    return supervise(spec, sockets)
