"""The command `pybernetes down`."""

import argparse
import shutil

from pybernetes.cluster import (
    directory_lock,
    leftover_files,
    run_dir,
    subordinate_data,
)
from pybernetes.cluster.moves import DisplacedError
from pybernetes.cluster.spec import ClusterError, load
from pybernetes.linux.removal import ForeignMountError
from pybernetes.operations import activity
from pybernetes.operations.machines import local
from pybernetes.operations.stop.down import may_have_cluster, stop, stop_without_spec
from pybernetes.operations.stop.purge import is_deleted, purge
from pybernetes.operations.systemd import service as systemd
from pybernetes.services.nodeagent.host import private_dirs

from .arguments import Commands, data_dir, existing_cluster, running_clusters_hint, sudo_hint


def add_command(commands: Commands) -> None:
    help = "Stop a cluster and its pods, as for a reboot. Its data is kept."
    add = commands.add_for_cluster("down", _down, help).add_argument
    add("--purge", action="store_true", help="kill the pods and delete the data directory")


def _down(arguments: argparse.Namespace) -> int:
    directory = data_dir(arguments)
    if may_have_cluster(directory):
        with directory_lock.held(directory):
            if is_deleted(directory):
                _down_without_spec(arguments)
            else:
                _down_with_spec(arguments)
    else:
        _down_in_docker_without_files(arguments)
    if arguments.purge:
        private_dirs.prune()  # unregisters the directory, also if something else has deleted it
    return 0


def _down_without_spec(arguments: argparse.Namespace) -> None:
    """Stop and purge what is left of a cluster whose cluster.json is gone, if anything is."""
    directory = data_dir(arguments)
    was_running = stop_without_spec(directory)
    if arguments.purge:
        systemd.remove(directory)
    has_leftover_files = leftover_files.are_ours(directory)
    if has_leftover_files and arguments.purge:
        purge(directory)
        print("The cluster is down.")
    elif leftover_files.is_purged(directory):
        print(f"The cluster is down. {directory} is partly deleted; --purge deletes the rest.")
    elif has_leftover_files:
        print(f"The cluster is down. Its cluster.json is missing from {directory}.")
    elif was_running:
        print(f"The cluster is down. Its cluster.json in {directory} was deleted or moved.")
        if arguments.purge and leftover_files.entries(directory):
            raise ClusterError(f"{directory} was not deleted, because it may have files of yours")
    else:
        load(directory)  # refuses a directory with other content
        _down_in_docker_without_files(arguments)


def _down_in_docker_without_files(arguments: argparse.Namespace) -> None:
    """Stop the container of `up --in-docker` that is named after the directory, if there is one."""
    from pybernetes.operations.in_docker import container

    directory = data_dir(arguments)
    orphan = container.of(directory)
    if not shutil.which("docker") or orphan.inspect() is None:
        hint = sudo_hint(arguments) + running_clusters_hint(arguments, ["down"])
        print(f"There is no cluster in {directory}; nothing to stop.{hint}")
        return
    orphan.stop()
    # The volume is not provably abandoned, since a moved directory keeps using it.
    print(
        f"The cluster is down. Its files in {directory} were deleted or moved, so its data stays."
        f" To delete that, run `docker rm {orphan.name} && docker volume rm {orphan.name}`."
    )


def _down_with_spec(arguments: argparse.Namespace) -> None:
    directory = data_dir(arguments)
    try:
        spec = existing_cluster(arguments)
    except DisplacedError as error:  # the data directory has been moved or copied
        if not (arguments.purge and error.is_duplicate):
            raise
        # Stop nothing: the processes and containers that a copy lists belong to the original.
        purge(directory)
        print("The duplicate is deleted.")
        return
    was_running = run_dir.supervisor_pid(spec.run) is not None
    stop(spec, remove_pods=arguments.purge)
    if arguments.purge:
        if spec.machine and not (spec.data_dir / local.REMOVED).exists():
            print(f"If other machines remain, run `pybernetes remove {spec.machine}` on one.")
        activity.doing("deleting the data directory")
        # This explains it if the deletion fails.
        lost_access = subordinate_data.restriction(spec)
        try:
            purge(spec.data_dir)
        except OSError as error:
            if lost_access is None or isinstance(error, ForeignMountError):
                raise
            raise ClusterError(f"cannot delete {error.filename}: {lost_access}") from error
        print("The cluster is down.")
    else:
        hint = "" if was_running else running_clusters_hint(arguments, ["down"])
        print(f"The cluster is down. Data directory: {spec.data_dir}{hint}")
