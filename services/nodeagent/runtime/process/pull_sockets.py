"""Chooses the network from which a node with its own network connects to a registry.

The node's network reaches the cluster's addresses and the node's localhost. Any other registry is
reached from the host's network, which has the host's VPNs and IPv6, and needs no running proxy.

Differs: if nothing listens at a port of the node's localhost, the host's localhost stands in.
"""

import errno
import socket
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from ..localhost import FAMILIES
from .node_network import NodeNetwork

if TYPE_CHECKING:
    from aiohttp import AddrInfoType

LISTENER_CHECK_TIMEOUT_S: Final = 0.1
"""The kernel refuses a connection to localhost at once. Only a full backlog makes it wait."""
NO_LISTENER_ERRNOS: Final = frozenset(
    {errno.ECONNREFUSED, errno.EADDRNOTAVAIL, errno.ENETUNREACH, errno.EAFNOSUPPORT}
)
"""A refusal, and the errors of a machine without IPv6."""


def create_socket(node: NodeNetwork, target: "AddrInfoType") -> socket.socket:
    """Return a socket for connecting to a result of `getaddrinfo`. Raises OSError.

    aiohttp cannot await this, so it blocks for as long as entering the node's network takes.
    """
    family, kind, protocol, _, (host, port, *_) = target
    if node.is_in_cluster(host) or (ip_address(host).is_loopback and _has_listener(node, port)):
        return node.socket(family)
    return socket.socket(family, kind, protocol)


def _has_listener(node: NodeNetwork, port: int) -> bool:
    """Return whether a port of the node's localhost is open. Raises OSError.

    Both families count, or the host's ::1 could answer before the node's 127.0.0.1 is tried.
    """
    for host, family in FAMILIES.items():
        try:
            with node.socket(family) as sock:
                sock.settimeout(LISTENER_CHECK_TIMEOUT_S)
                sock.connect((host, port))
        except TimeoutError:
            return True
        except OSError as error:
            if error.errno not in NO_LISTENER_ERRNOS:
                raise
        else:
            return True
    return False
