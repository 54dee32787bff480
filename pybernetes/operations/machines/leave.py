"""Takes a machine out of a multi-machine cluster.

`pybernetes leave` runs on the machine itself, and uses `announce` and `delete_credentials`.
`pybernetes remove` runs on a control-plane machine, for a machine that is dead.
"""

import asyncio
import socket
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import Node, PersistentVolume
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterError, ClusterSpec, save
from pybernetes.linux.removal import remove_tree
from pybernetes.machinery.errors import NotFound, Unauthorized
from pybernetes.rpc.machines import v1_pb2 as pb

from ..nodes import stranded_volumes
from . import client as calls
from . import core, local, removal, roster, store_members
from .control_plane_files import COPIES

RETRY_S: Final = 20.0
PROBE_TIMEOUT_S: Final = 1.0


async def announce(spec: ClusterSpec, *, has_stopped: bool) -> None:
    """Notify the cluster that this machine is leaving. Raises ApiError, OSError.

    The cluster cordons the machine's Nodes and removes its store member. With `has_stopped`, it
    also deletes those Nodes and their pods, and revokes the machine's secret.
    """
    # If this machine is fenced, only the server that has taken over counts.
    servers = [spec.fenced_by] if spec.fenced_by else local.read_servers(local.servers_file(spec))
    # A control-plane machine cannot remove itself, so it skips its own server. A worker has none.
    other_servers = [
        server for server in servers if spec.worker or server != local.own_server(spec)
    ]
    request = pb.LeaveRequest(secret=local.secret(spec), has_stopped=has_stopped)
    # If no other server is known, the target is the file that lists the servers, so that a retry
    # can reach a machine that is added meanwhile.
    target = ",".join(other_servers) or calls.all_servers(spec)
    async with calls.connect(target, spec.pki / calls.CA) as client:
        try:
            await client.call(client.stub.Leave, request, RETRY_S)
        except Unauthorized:
            return  # the cluster has no record of this machine, so there is nothing to remove


def delete_credentials(spec: ClusterSpec) -> None:
    """Delete a stopped machine's keys and cluster data, and mark the machine as removed.

    Images, volumes and logs stay, as does the data that a restore has set aside in `replaced.*`.
    """
    (spec.data_dir / local.REMOVED).touch()
    # These directories hold the keys, the store's data, and copies of configuration files.
    for name in (spec.pki.name, "store-1", COPIES):
        remove_tree(spec.data_dir / name)
    for file in (
        spec.kubeconfig,
        spec.api_servers_file,
        local.servers_file(spec),
        spec.data_dir / local.ROSTER,
        spec.backup_credentials_file,
    ):
        file.unlink(missing_ok=True)
    save(replace(spec, environment={}))  # drops the services' saved environment variables
    (spec.data_dir / local.JOINING).unlink(missing_ok=True)


async def remove(spec: ClusterSpec, name: str, *, force: bool) -> list[PersistentVolume]:
    """Remove another machine, from a control-plane machine; return the PVs that this strands.

    Raises ApiError, ClusterError.
    """
    if name == spec.machine:
        raise ClusterError(f"{name} is this machine; run `pybernetes leave`")
    async with connect(spec.kubeconfig) as client, store_members.connect(spec) as store:
        machines = core.present(await roster.read(client))
        id_by_name = {machine.name: id for id, machine in machines.items()}
        if name not in id_by_name:
            raise ClusterError(
                f"there is no machine {name!r}; the cluster has {', '.join(id_by_name)}"
            )
        # Derive the address of the other machine's first node from that machine's subnet.
        node_ip = replace(spec, first_subnet=machines[id_by_name[name]].subnet).node_ip(1)
        if not force and await _is_running(client, name, node_ip):
            raise ClusterError(
                f"{name} is still running; run `pybernetes leave` there. With --force, its pods"
                " may be started elsewhere before they have stopped"
            )
        stranded = await stranded_volumes.read(client, machines[id_by_name[name]].node_names)
        await removal.complete(client, store, id_by_name[name])
    return stranded


async def _is_running(client: ObjectsClient, name: str, node_ip: str) -> bool:
    """Probe the node agent's port: a Node stays Ready long after its machine has died."""
    try:
        node = await client.get(Node, name)
        address = (node_ip, node.status.daemon_endpoints.kubelet_endpoint.port)
        connection = await asyncio.to_thread(socket.create_connection, address, PROBE_TIMEOUT_S)
        connection.close()
    except NotFound, OSError:
        return False
    return True
