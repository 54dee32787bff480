"""Waits until a cluster has no pending work."""

from contextlib import AsyncExitStack
from dataclasses import replace

from pybernetes.client.settle import Components, NotSettledError, components
from pybernetes.cluster.plan import processes
from pybernetes.cluster.spec import LOOPBACK, ClusterSpec
from pybernetes.component.tls import TlsFiles

SYNCHRONOUS_COMPONENTS = ("store-", "apiserver")
"""Components that have no pending work once they have responded to a request."""


async def components_of(spec: ClusterSpec, held: AsyncExitStack) -> Components:
    """Return the components of a local cluster, connected until `held` closes."""
    administrator = TlsFiles(*(spec.pki / name for name in ("ca.crt", "admin.crt", "admin.key")))
    addresses = {
        process.name: process.health
        for process in processes(replace(spec, added_nodes=()))  # those may be gone by now
        if not process.name.startswith(SYNCHRONOUS_COMPONENTS)
    }
    apiserver = f"{LOOPBACK}:{spec.ports['apiserver-grpc']}"
    return await held.enter_async_context(components(apiserver, addresses, administrator))


async def settle(found: Components, timeout_s: float, *, ignore_blocked: bool = False) -> None:
    """Wait until no work is pending. Raises AssertionError with the pending work."""
    try:
        await found.settle(timeout_s, ignore_blocked=ignore_blocked)
    except NotSettledError as error:
        raise AssertionError(str(error)) from None
