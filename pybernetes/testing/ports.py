"""Allocates ports and networks to a test without colliding with concurrent tests."""

import socket
from contextlib import suppress

from pybernetes.cluster import ports
from pybernetes.linux.sockets import reserve_port

NETWORKS = range(12, 76)
"""The second octets of the /16 networks in 10/8 that tests use. Clusters use 96 and above."""
NETWORK_PORTS = 9_100
"""The base of the ports that serve as locks: holding port 9112 reserves 10.12.0.0/16.

Clusters use higher ports.
"""

_untried = iter(NETWORKS)
"""The networks that this process has not tried yet.

None is tried twice: a reservation holds only in one network namespace, and the process may have
moved to another.
"""


def free_network() -> str:
    """Reserve a /16 for the lifetime of this process; return its prefix, such as `10.12`."""
    for number in _untried:
        with suppress(OSError):
            reserve_port(NETWORK_PORTS + number).detach()  # stays open until the process exits
            return f"10.{number}"
    raise OSError("tests use all networks that there are for them")


def free_port() -> int:
    """Reserve a free port on this machine for the lifetime of this process."""
    holder = socket.socket()
    # Servers also set SO_REUSEADDR, so they can bind while this socket is not listening.
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    with ports.reserved_port() as port:
        holder.bind(("", port))
    holder.detach()  # the socket stays open until the process exits
    return port
