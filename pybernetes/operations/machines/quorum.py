"""Checks that the store keeps its quorum while this machine's member restarts."""

from collections.abc import Mapping
from typing import Final

from pybernetes.cluster.spec import ClusterError, ClusterSpec

from . import local, peers

MEMBERS_MIN: Final = 3
"""The minimum number of store members that tolerates a restart; with fewer, every restart pauses
the API.
"""


def would_lose_quorum(local_server: str, is_healthy: Mapping[str, bool]) -> bool:
    """Return whether stopping the healthy member `local_server` would lose the store's quorum."""
    quorum = len(is_healthy) // 2 + 1
    is_needed = is_healthy.get(local_server, False) and sum(is_healthy.values()) <= quorum
    return len(is_healthy) >= MEMBERS_MIN and is_needed


def require_spare_member(spec: ClusterSpec) -> None:
    """Raise ClusterError if stopping this machine's store member would lose quorum."""
    servers = local.read_servers(local.servers_file(spec))
    local_server = local.own_server(spec)
    if len(servers) < MEMBERS_MIN:
        return
    # The machines' names do not matter here.
    healthy = peers.with_quorum(spec, dict.fromkeys(servers, ""))
    is_healthy = {server: server in healthy for server in servers}
    if would_lose_quorum(local_server, is_healthy):
        down = sorted(server.rpartition(":")[0] for server in servers if not is_healthy[server])
        raise ClusterError(
            f"restarting this machine would lose the store's quorum: {len(down)} of"
            f" {len(servers)} control-plane machines did not respond ({', '.join(down)})."
            " Nothing was restarted. Wait until `up` has finished there, or replace"
            " what has failed. --force restarts anyway, and the API pauses"
        )
