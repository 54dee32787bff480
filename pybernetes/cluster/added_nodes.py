"""The autoscaler's provider of real nodes: marker files say which node agents should run.

A real node, unlike a simulated one, has a node agent on this machine. The first `minimum` nodes
always run, and have no markers. For any other, a file `node-N` asks for an agent. Renaming the file
to `node-N.removed` stops the agent. The renamed file stays until nothing of the node is left, so
that a removal can resume after a crash.
"""

import asyncio
import os
import signal
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Network
from typing import Final, Protocol

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import config as configuration
from pybernetes.component.clock import cluster_clock
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.engine.host import container_files
from pybernetes.linux.rootless_network import RootlessNetwork, relocate_subnet
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.node.runtimes import cleanup
from pybernetes.services.nodeagent.node.template import template
from pybernetes.uninterrupted import in_thread

from . import control, fault_requests, run_dir
from .plan import NETWORK, node_process
from .spec import ClusterError, ClusterSpec, marked_nodes

REMOVED_SUFFIX: Final = ".removed"
RETRY_S: Final = 1.0
STOP_TIMEOUT_S: Final = 30.0

log = get_logger("nodes")


class Agents(Protocol):
    """The runner of the node agents: a supervisor, or an in-process cluster."""

    @property
    def environ(self) -> Mapping[str, str]:
        """The environment from which the agents take settings."""

    def reload(self) -> None:
        """Begin to start and stop agents to match the markers. Raises OSError."""

    async def wait_stopped(self, names: Collection[str]) -> None:
        """Wait until these agents have stopped. Raises ClusterError."""


class Supervised:
    """The `Agents` of a cluster whose processes are started by a supervisor process."""

    environ = os.environ

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec

    def reload(self) -> None:
        """Signal the supervisor, if one runs, to reread the markers.

        A new one reads them anyway.
        """
        if supervisor_pid := run_dir.supervisor_pid(self._spec.run):
            os.kill(supervisor_pid, signal.SIGUSR1)

    async def wait_stopped(self, names: Collection[str]) -> None:
        await asyncio.to_thread(self._block_until_stopped, names)

    def _block_until_stopped(self, names: Collection[str]) -> None:
        for status in control.statuses(self._spec, STOP_TIMEOUT_S):
            if status["stopping"]:
                break
            if not any(process["name"] in names for process in status["processes"]):
                return
        raise ClusterError("the supervisor is stopping")


class RealNodes:
    """The provider of the node group that consists of node-1, node-2 and so on."""

    def __init__(
        self,
        spec: ClusterSpec,
        minimum: int,
        agents: Agents,
        client: ObjectsClient,
        nodes: Informer[Node],
        wake: Callable[[], None],
    ) -> None:
        """`minimum` nodes always run. `wake` makes the autoscaler look at the group again."""
        self._spec = replace(spec, nodes=minimum)
        self._agents = agents
        self._client = client
        self._node_informer = nodes
        self._wake_autoscaler = wake
        self._markers_dir = spec.added_nodes_dir
        self._markers_dir.mkdir(exist_ok=True)
        self._first_node_config = self._agent_config(1)
        self._removal_requested = asyncio.Event()

    def groups(self) -> Sequence[NodeGroup]:
        """Return the only group, or no group until node-1 has registered.

        New nodes have the size of node-1, so the group's template is made from that Node.
        """
        spec = self._spec
        first_node = self._node_informer.get("", self._spec.node_name(1))
        if first_node is None or not first_node.status.allocatable:
            return ()
        members = {*range(1, spec.nodes + 1), *marked_nodes(self._markers_dir)}
        return [
            NodeGroup(
                name="node",
                minimum=spec.nodes,
                maximum=spec.max_nodes,
                members=members,
                template=lambda number: template(
                    self._first_node_config, first_node, spec.node_name(number)
                ),
                leaving=set(self._pending_removals()),
            )
        ]

    async def add(self, group: str, number: int) -> None:
        """Have a node's agent started. Raises OSError."""
        (self._markers_dir / f"node-{number}").touch()
        self._agents.reload()

    async def remove(self, group: str, number: int) -> None:
        """Have a node's agent stopped, and the node cleaned up. Raises OSError."""
        marker = self._markers_dir / f"node-{number}"
        marker.rename(marker.with_suffix(REMOVED_SUFFIX))
        # This wakes `run`, which does the work.
        self._removal_requested.set()

    async def run(self) -> None:
        """Finish removals until cancelled."""
        self._sync_markers()
        while True:
            self._removal_requested.clear()
            try:
                self._agents.reload()
                if numbers := self._pending_removals():
                    await self._agents.wait_stopped([f"node-{number}" for number in numbers])
                for number in numbers:
                    await self._clean(number)
            except (ApiError, ClusterError, OSError) as error:
                log.warning("cannot remove a node, will retry", why=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                await self._removal_requested.wait()

    def _pending_removals(self) -> list[int]:
        """Return the numbers of the nodes whose removal has begun and is not finished."""
        return [
            number
            for number in marked_nodes(self._markers_dir, REMOVED_SUFFIX)
            if number > self._spec.nodes
        ]

    def _sync_markers(self) -> None:
        """Match the markers to the Nodes, after a restore or a change of --nodes."""
        spec = self._spec
        being_removed = self._pending_removals()
        for number in range(1, spec.max_nodes + 1):
            marker = self._markers_dir / f"node-{number}"
            node = self._node_informer.get("", marker.name)
            if number <= spec.nodes:
                marker.unlink(missing_ok=True)
                marker.with_suffix(REMOVED_SUFFIX).unlink(missing_ok=True)
            elif node and _has_subnet(spec, node, number) and number not in being_removed:
                marker.touch()

    async def _clean(self, number: int) -> None:
        """Remove a stopped node from the host and the API. Raises ApiError, OSError."""
        spec = self._spec
        config = self._agent_config(number)
        client = self._client
        name = config.node_name
        if config.data_dir.exists():
            await cleanup(config, cluster_clock())
            await in_thread(container_files.remove, config.data_dir)
        await in_thread(fault_requests.forget_nodes, spec, [name])
        run_dir.forget(spec.run, name)  # a killed supervisor leaves the pid file
        if run_dir.pid_of(spec.run, NETWORK):
            _, _, prefix_length = spec.pod_cidr.partition("/")
            address = f"{config.node_ip}/{prefix_length}"
            if holder := RootlessNetwork.find(spec.run, spec.pod_cidr, spec.service_cidr):
                await in_thread(partial(holder.call, "remove_node", address=address))
        with suppress(NotFound):
            await client.delete(Node, name)
        with suppress(NotFound):
            await client.delete(Lease, name, "kube-node-lease")
        for pod in (await client.list(Pod, field_selector=f"spec.nodeName={name}")).items:
            with suppress(NotFound):
                meta = pod.metadata
                await client.delete(Pod, meta.name, meta.namespace, uid=meta.uid, grace_period_s=0)
        (self._markers_dir / f"{name}{REMOVED_SUFFIX}").unlink()
        self._wake_autoscaler()  # the group may have been full

    def _agent_config(self, number: int) -> Config:
        """Return the settings of a node's agent, parsed from the flags that it is started with."""
        plan = node_process(self._spec, number)
        return configuration.parse(Config, plan.program, plan.flags, self._agents.environ)


def _has_subnet(spec: ClusterSpec, node: Node, number: int) -> bool:
    """Return whether a Node has the pod CIDR of the node with this number.

    A rootless cluster's pods may be in another range than the spec's, so there only the position
    within the range counts.
    """
    cidr = node.spec.pod_cidr
    is_ipv4 = "." in cidr
    if is_ipv4 and not spec.privileged:
        cidr = relocate_subnet(cidr, IPv4Network(spec.pod_cidr))
    return cidr == spec.node_cidr(number)
