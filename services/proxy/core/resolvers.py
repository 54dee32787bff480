"""Chooses the DNS servers for an external name."""

from collections.abc import Collection, Iterable, Mapping

from . import wire

Server = tuple[str, int]
Forwarding = Mapping[bytes, tuple[Server, ...]]
"""DNS servers, as (address, port), by the domain that they answer for.

Names are in DNS wire format, in which each label follows its length. The entry for ROOT, the domain
that contains every name, holds the default upstream servers.
"""

ROOT = b"\0"
DNS_PORT = 53

RESOLVERS_MAX = 3
"""The same limit as the C library. Source: resolv.conf(5), MAXNS."""


def usable(servers: Iterable[str], own_addresses: Collection[str]) -> tuple[str, ...]:
    """Return the servers of a resolv.conf to forward to, excluding this proxy's own addresses."""
    others = (server for server in servers if server not in own_addresses)
    return tuple(dict.fromkeys(others))[:RESOLVERS_MAX]


def servers_for(forwarding: Forwarding, name: bytes) -> tuple[Server, ...]:
    """Return the servers of the longest domain that contains a name; empty if none does."""
    while name and name not in forwarding:
        name = wire.parent_of(name)
    return forwarding.get(name, ())
