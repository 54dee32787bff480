"""Waits until a local cluster has settled: none of its components has pending work."""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

from pybernetes.client.settle import TIMEOUT_S, Components, components
from pybernetes.cluster import fault_record
from pybernetes.cluster.plan import processes
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.tls import TlsFiles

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
    connected.absent = partial(fault_record.cut_off_agents, spec)
    return connected


async def settle(spec: ClusterSpec, timeout_s: float = TIMEOUT_S) -> None:
    """Connect, wait until the cluster has settled, and disconnect. Raises NotSettledError.

    A caller that waits repeatedly uses `components_of`, to stay connected.
    """
    async with AsyncExitStack() as stack:
        connected = await components_of(spec, stack)
        await connected.settle(timeout_s)
