"""Which clusters give each node its own network namespace, and the services' flags for that. Pure.

`pybernetes.linux.node_networks` describes these networks.
"""

from .settings import LOOPBACK
from .spec import ClusterSpec


def are_possible(spec: ClusterSpec) -> bool:
    """Return whether a cluster's settings allow node networks. They also need the process runtime.

    Other machines find a node through its address on its machine, so they must not be able to join.
    """
    if spec.keeps_shared_network and not spec.strict:
        return False
    has_bridge = spec.privileged or spec.has_rootless_network
    is_alone = spec.api_address == LOOPBACK and not spec.machine
    return has_bridge and is_alone and spec.runtime in ("auto", "process")


def flags(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the flags of the node agents and the proxy."""
    if not spec.has_node_networks:
        return ()
    return f"--node-networks={spec.node_networks}", f"--gateway-ip={spec.gateway_ip}"
