"""Waits until a local cluster has settled: none of its components has pending work."""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

from pybernetes.client.settle import TIMEOUT_S, Components, components
from pybernetes.cluster.plan import processes
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts.node_faults import CONTROL_PLANE

SYNCHRONOUS_COMPONENTS = ("store-", "apiserver")
"""The name prefixes of the processes that have no pending work once they have responded."""


async def components_of(spec: ClusterSpec, held: AsyncExitStack) -> Components:
    """Connect to a local cluster's components. They stay connected until the stack `held` exits."""
    administrator = TlsFiles.of_admin(spec.pki)
    # The nodes that the autoscaler has added are left out, since they may be gone by now.
    addresses = {
        process.name: process.health
        for process in processes(replace(spec, added_nodes=()))
        if not process.name.startswith(SYNCHRONOUS_COMPONENTS)
    }
    apiserver = f"{LOOPBACK}:{spec.ports['apiserver-grpc']}"
    connected = await held.enter_async_context(components(apiserver, addresses, administrator))
    connected.absent = partial(_cut_off_agents, spec)
    return connected


def _cut_off_agents(spec: ClusterSpec) -> list[str]:
    """Return the node agents that a fault keeps from reaching the API server."""
    faults = fault_directory.read(spec.faults)
    return [
        f"node-{number}"
        for number in spec.node_numbers
        if faults.is_cut(spec.node_name(number), CONTROL_PLANE)
    ]


async def settle(spec: ClusterSpec, timeout_s: float = TIMEOUT_S) -> None:
    """Connect, wait until the cluster has settled, and disconnect. Raises NotSettledError.

    A caller that waits repeatedly uses `components_of`, to stay connected.
    """
    async with AsyncExitStack() as stack:
        connected = await components_of(spec, stack)
        await connected.settle(timeout_s)
