"""Probes a cluster's other control-plane machines.

In this module, `servers` maps the host:port of a server to the name of its machine.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable
from pybernetes.rpc.machines import v1_pb2 as pb

from . import client as calls
from . import core, local
from .core import Machines

CONNECT_TIMEOUT_S = 2.0


def servers(spec: ClusterSpec, *rosters: Machines) -> dict[str, str]:
    """Return the other control-plane machines' names, by the address of their Machines service.

    Each roster holds records of the cluster's machines. Removed machines are skipped.
    """
    return {
        f"{machine.report.address}:{machine.report.port}": machine.name
        for machines in rosters
        for machine in core.present(machines).values()
        if machine.is_control_plane and machine.report.address != spec.api_address
    }


def describe(servers: Mapping[str, str]) -> str:
    """Format a result of `servers` as text."""
    return ", ".join(f"{name} ({server.partition(':')[0]})" for server, name in servers.items())


def responding(servers: Mapping[str, str]) -> dict[str, str]:
    """Return the servers that accept a TCP connection.

    TLS is not tried: after a restore from a backup, their CA may be newer than this machine's.
    """
    return asyncio.run(_filter_servers(servers, _accepts_connection))


async def silent(servers: Mapping[str, str]) -> dict[str, str]:
    """Return the servers that accept no connection."""
    live = await _filter_servers(servers, _accepts_connection)
    return {server: name for server, name in servers.items() if server not in live}


async def _accepts_connection(server: str) -> bool:
    host, _, port = server.partition(":")
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, int(port))
    except OSError:  # also a timeout
        return False
    writer.close()
    return True


def with_quorum(spec: ClusterSpec, servers: Mapping[str, str]) -> dict[str, str]:
    """Return the servers whose store member serves a linearizable read, and so has caught up."""

    async def has_quorum(server: str) -> bool:
        request = pb.ListMachinesRequest(secret=local.secret(spec))
        async with calls.connect(server, spec.pki / calls.CA) as client:
            try:
                await client.call(client.stub.List, request, retry_s=0)
            except ApiError as error:
                # Any other error, such as that this machine was removed, proves that the server
                # could read from its store.
                return not isinstance(error, Unavailable | Timeout)
        return True

    return asyncio.run(_filter_servers(responding(servers), has_quorum))


async def _filter_servers(
    servers: Mapping[str, str], test: Callable[[str], Awaitable[bool]]
) -> dict[str, str]:
    """Test all servers concurrently, and return those that pass."""

    async def run(server: str) -> bool:
        return await test(server)

    async with asyncio.TaskGroup() as tasks:
        results = {server: tasks.create_task(run(server)) for server in servers}
    return {server: name for server, name in servers.items() if results[server].result()}
