"""The command `pybernetes down`."""

import argparse

from pybernetes.cluster import run_dir, subordinate_data
from pybernetes.cluster.moves import DisplacedError
from pybernetes.cluster.spec import ClusterError, load
from pybernetes.linux.removal import ForeignMountError
from pybernetes.operations import activity
from pybernetes.operations.down import stop
from pybernetes.operations.machines import local
from pybernetes.operations.purge import purge

from .arguments import Commands, data_dir, existing_cluster, running_clusters_hint, sudo_hint


def add_command(commands: Commands) -> None:
    help = "Stop a cluster and its pods, as for a reboot. Its data is kept."
    add = commands.add_for_cluster("down", _down, help).add_argument
    add("--purge", action="store_true", help="kill the pods and delete the data directory")


def _down(arguments: argparse.Namespace) -> int:
    directory = data_dir(arguments)
    try:
        saved = load(directory)
    except DisplacedError as error:  # the data directory has been moved or copied
        if not (arguments.purge and error.is_duplicate):
            raise
        # Stop nothing: the processes and containers that a copy lists belong to the original.
        purge(directory)
        print("The duplicate is deleted.")
        return 0
    if saved is None:
        hint = sudo_hint(arguments) + running_clusters_hint(arguments, ["down"])
        print(f"There is no cluster in {directory}; nothing to stop.{hint}")
        return 0
    spec = existing_cluster(arguments)
    supervisor_pid = run_dir.locked_by(spec.run)  # None if the cluster is not running
    stop(spec, supervisor_pid, remove_pods=arguments.purge)
    if arguments.purge:
        # `spec.machine` is set only in a multi-machine cluster. The file REMOVED shows that this
        # machine has already left it.
        if spec.machine and not (spec.data_dir / local.REMOVED).exists():
            print(f"If other machines remain, run `pybernetes remove {spec.machine}` on one.")
        activity.doing("deleting the data directory")
        # A rootless cluster's files may belong to subordinate user IDs that the user can no longer
        # use. If so, `lost_access` describes that, and is shown if the deletion fails.
        lost_access = subordinate_data.restriction(spec)
        try:
            purge(spec.data_dir)
        except OSError as error:
            if lost_access is None or isinstance(error, ForeignMountError):
                raise
            raise ClusterError(f"cannot delete {error.filename}: {lost_access}") from error
        print("The cluster is down.")
    else:
        hint = "" if supervisor_pid else running_clusters_hint(arguments, ["down"])
        print(f"The cluster is down. Data directory: {spec.data_dir}{hint}")
    return 0
