"""Allocates ports and networks to a test without colliding with concurrent tests."""

import socket
from contextlib import suppress

from pybernetes.cluster import ports

NETWORKS = range(128, 192)
"""Second bytes of addresses in 10/8."""


def free_network() -> str:
    """Return the begin of a /16, as `10.130`, that no other test gets while this process lives."""
    for number in NETWORKS:
        holder = socket.socket(socket.AF_UNIX)
        with suppress(OSError):
            holder.bind(f"\0pybernetes-test-10.{number}")
            holder.detach()  # it stays open until the process ends
            return f"10.{number}"
        holder.close()
    raise OSError("tests use all networks that there are for them")


def free_port() -> int:
    """Return a port that nobody else on this machine is told as long as this process lives."""
    port = ports.free_port()
    holder = socket.socket()
    # Servers set this, too, and may listen beside a socket that does not.
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("", port))
    holder.detach()  # it stays open until the process ends
    return port
