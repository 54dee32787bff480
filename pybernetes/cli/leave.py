"""The command `pybernetes leave`."""

import argparse

from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterError
from pybernetes.contracts import local_volumes
from pybernetes.operations.machines import local
from pybernetes.operations.stop.down import stop

from .arguments import Commands, existing_cluster, run_async


def add_command(commands: Commands) -> None:
    help = "Remove this machine from its cluster, and stop it. Its volumes are kept."
    commands.add_for_cluster("leave", _leave, help)


def _leave(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import leave

    spec = existing_cluster(arguments)
    if not spec.machine:
        raise ClusterError("this machine has not joined a cluster; `pybernetes down` stops it")
    is_member = local.servers_file(spec).exists() and not (spec.data_dir / local.REMOVED).exists()

    def announce(*, has_stopped: bool) -> None:
        """Tell the control plane that this machine leaves, if it is still in the cluster."""
        if is_member:
            run_async(leave.announce(spec, has_stopped=has_stopped))

    # The first announcement removes this machine's store member, while that member can still vote.
    # The second deletes the machine's Nodes, once their pods are gone.
    announce(has_stopped=False)
    stop(spec, remove_pods=True)
    announce(has_stopped=True)
    leave.delete_credentials(spec)
    print(f"{spec.machine} has left the cluster. Its images and volumes are in {spec.data_dir};")
    print(hints.for_cluster("`pybernetes down --purge` deletes them.", spec.data_dir))
    if volumes := sorted(spec.data_dir.glob(f"nodes/*/{local_volumes.DIRECTORY}/[!.]*")):
        print("Pods that use these PVs stay Pending until this machine joins again:")
        print("\n".join(f"  {volume.name}" for volume in volumes))
    for replaced in sorted(spec.data_dir.glob("replaced.*")):
        print(f"{replaced} still has keys or store data from before a restore.")
    return 0
