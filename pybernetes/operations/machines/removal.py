"""Removes a machine from the cluster, for `pybernetes leave` and `pybernetes remove`.

`begin` takes the machine out of service while it may still run. `complete` deletes what is left
once its pods have stopped. Both steps can be repeated, and raise ApiError.

`store` is None if the cluster uses an external etcd.
"""

from collections.abc import Sequence
from contextlib import suppress

from pybernetes.api.core_v1 import Node
from pybernetes.api.rbac_v1 import ClusterRoleBinding
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import Conflict, NotFound

from ..nodes.joining import PROXY_LABEL
from ..nodes.resizing import delete_nodes
from . import core, peers, roster
from .store_members import StoreMembers


async def begin(client: ObjectsClient, store: StoreMembers | None, id: str) -> core.Machine:
    """Remove a machine's store member and cordon its Nodes. Return the machine's record.

    Do not stop the member first: in a store of two members, the removal needs the votes of both. If
    the store refuses, the machine stays in service.
    """
    machines = await roster.change(client, lambda current: core.begin_leaving(current, id))
    machine = machines[id]
    if machine.state != core.REMOVED:  # otherwise its name may be another machine's by now
        if store is not None and machine.peer:
            try:
                await store.remove(machine.peer)
            except Conflict:
                await roster.change(client, lambda current: core.cancel_leaving(current, id))
                raise await _quorum_error(machines) from None
        for name in machine.node_names:
            with suppress(NotFound):
                await client.patch(Node, name, {"spec": {"unschedulable": True}})
    return machine


async def _quorum_error(machines: core.Machines) -> Conflict:
    """Return the error for a refused removal, naming the machines whose members are unreachable."""
    silent = await peers.silent({server.peer: server.name for server in core.servers(machines)})
    names = peers.describe(silent) or "another control-plane machine"
    return Conflict(
        f"the store would lose its quorum, because it cannot reach its member on {names}; start or"
        " reconnect that machine, or remove the dead machine first with `pybernetes remove NAME`"
    )


async def complete(client: ObjectsClient, store: StoreMembers | None, id: str) -> None:
    """Do what `begin` does, then delete the machine's Nodes and pods, and revoke its access.

    Its pods must have stopped.
    """
    machine = await begin(client, store, id)
    if machine.state != core.REMOVED:
        await revoke(client, id, machine.node_names)
        now = timestamps.format(SystemClock().now())
        await roster.change(client, lambda current: core.forget(current, id, now))


async def revoke(client: ObjectsClient, id: str, nodes: Sequence[str]) -> None:
    """Delete the given Nodes with their pods, and the RBAC binding of the machine's service
    proxy.
    """
    await delete_nodes(client, nodes)
    await client.delete_collection(ClusterRoleBinding, label_selector=f"{PROXY_LABEL}={id}")
