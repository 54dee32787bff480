"""Checks that the store keeps its quorum while this machine's member restarts."""

import asyncio
from collections.abc import Mapping
from typing import Final

from pybernetes.machinery.errors import ApiError
from pybernetes.rpc.machines import v1_pb2 as pb

from ..spec import ClusterError, ClusterSpec
from . import client as calls
from . import local

TIMEOUT_S: Final = 5.0
MEMBERS_MIN: Final = 3
"""With fewer, every restart pauses the API."""


def would_lose_quorum(own: str, is_healthy: Mapping[str, bool]) -> bool:
    """Say whether the member `own` is needed for a quorum that the others could have kept."""
    quorum = len(is_healthy) // 2 + 1
    is_needed = is_healthy.get(own, False) and sum(is_healthy.values()) <= quorum
    return len(is_healthy) >= MEMBERS_MIN and is_needed


def require_spare_member(spec: ClusterSpec) -> None:
    """Raise ClusterError if the API would stop with this machine's store member."""
    file, own = local.servers_file(spec), local.own_server(spec)
    servers = file.read_text().split() if file.exists() else []
    if len(servers) < MEMBERS_MIN:
        return
    is_healthy = asyncio.run(_observe(spec, servers))
    if would_lose_quorum(own, is_healthy):
        down = sorted(each.rpartition(":")[0] for each in servers if not is_healthy[each])
        raise ClusterError(
            f"restarting this machine would lose the store's quorum: {len(down)} of"
            f" {len(servers)} control-plane machines did not respond ({', '.join(down)})."
            " Nothing was restarted. Wait until `pybernetes up` has finished there, or replace"
            " what has failed. `pybernetes up --force` restarts anyway, and the API pauses"
        )


async def _observe(spec: ClusterSpec, servers: list[str]) -> dict[str, bool]:
    async with asyncio.TaskGroup() as tasks:
        probes = {each: tasks.create_task(_is_healthy(spec, each)) for each in servers}
    return {server: probe.result() for server, probe in probes.items()}


async def _is_healthy(spec: ClusterSpec, server: str) -> bool:
    """List makes a linearizable read on the machine's own member, so that has caught up."""
    request = pb.ListMachinesRequest(secret=local.secret(spec))
    try:
        async with asyncio.timeout(TIMEOUT_S), calls.connect(server, spec.pki / calls.CA) as client:
            await client.call(client.stub.List, request, 0)
    except (ApiError, TimeoutError):
        return False
    return True
