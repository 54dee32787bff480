"""Waits until a cluster has no pending work."""

from contextlib import AsyncExitStack

from pybernetes.client.settle import Components, NotSettledError, components
from pybernetes.cluster.plan import processes
from pybernetes.cluster.spec import LOOPBACK, ClusterSpec
from pybernetes.component.tls import TlsFiles

SILENT = ("store-", "apiserver")
"""Their work is done with each answer."""


async def components_of(spec: ClusterSpec, held: AsyncExitStack) -> Components:
    """Return what works in a cluster of this machine, connected for as long as `held`."""
    administrator = TlsFiles(*(spec.pki / name for name in ("ca.crt", "admin.crt", "admin.key")))
    addresses = {
        process.name: process.health
        for process in processes(spec)
        if not process.name.startswith(SILENT)
    }
    apiserver = f"{LOOPBACK}:{spec.ports['apiserver-grpc']}"
    return await held.enter_async_context(components(apiserver, addresses, administrator))


async def settle(found: Components, timeout_s: float) -> None:
    """Wait. Raises AssertionError with what is left to do."""
    try:
        await found.settle(timeout_s)
    except NotSettledError as error:
        raise AssertionError(str(error)) from None
