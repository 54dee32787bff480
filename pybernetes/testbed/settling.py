"""Waits until a local cluster has no pending work."""

from contextlib import AsyncExitStack
from dataclasses import replace

from pybernetes.client.settle import TIMEOUT_S, Components, components
from pybernetes.cluster.plan import processes
from pybernetes.cluster.spec import LOOPBACK, ClusterSpec
from pybernetes.component.tls import TlsFiles

SYNCHRONOUS_COMPONENTS = ("store-", "apiserver")
"""Components that have no pending work once they have responded to a request."""


async def components_of(spec: ClusterSpec, held: AsyncExitStack) -> Components:
    """Return the components of a local cluster, connected until `held` closes."""
    administrator = TlsFiles.of_admin(spec.pki)
    addresses = {
        process.name: process.health
        for process in processes(replace(spec, added_nodes=()))  # those may be gone by now
        if not process.name.startswith(SYNCHRONOUS_COMPONENTS)
    }
    apiserver = f"{LOOPBACK}:{spec.ports['apiserver-grpc']}"
    return await held.enter_async_context(components(apiserver, addresses, administrator))


async def settle(spec: ClusterSpec, timeout_s: float = TIMEOUT_S) -> None:
    """Settle a cluster once; `components_of` saves reconnecting. Raises NotSettledError."""
    async with AsyncExitStack() as held:
        await (await components_of(spec, held)).settle(timeout_s)
