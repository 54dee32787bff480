"""Sets up the VXLAN device that carries pod traffic to the cluster's other machines, its peers.

A machine's MAC address follows from its IP address. So the forwarding and neighbor entries are
static, and nothing is learned, flooded or stored.

Source: linux/if_link.h.
"""

import socket
import struct
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Final

from pybernetes.linux import neighbors
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.underlay import VXLAN_OVERHEAD_BYTES, underlay_of

from ..core import firewall
from ..core.machines import TunnelEnd

IFLA_VXLAN_ID = 1
IFLA_VXLAN_LOCAL = 4
IFLA_VXLAN_LEARNING = 7
IFLA_VXLAN_PORT = 15
FAMILIES: Final = (socket.AF_BRIDGE, socket.AF_INET)
"""The address families of the forwarding database (FDB) and the neighbor table."""
MAC_PREFIX: Final = b"\x0a\x59"
"""A locally administered MAC address prefix."""


def ensure_device(
    links: Netlink, cluster_cidr: IPv4Network, port: int, local_end: TunnelEnd
) -> int:
    """Create or correct the device, and return its index. Blocks. Raises OSError.

    `local_end.outer` is this machine's own IP, and `local_end.inner` its IP inside the tunnel.

    The encapsulated packets lack the "don't fragment" bit. So a router with a smaller MTU fragments
    them, and the tunnel works even where ICMP is blocked.
    """
    name = firewall.tunnel_device(cluster_cidr)
    address = IPv4Interface(local_end.inner)
    settings = {
        IFLA_VXLAN_ID: struct.pack("=I", firewall.tunnel_id(cluster_cidr)),
        IFLA_VXLAN_LOCAL: local_end.outer.packed,
        IFLA_VXLAN_LEARNING: b"\0",
        IFLA_VXLAN_PORT: port.to_bytes(2),
    }
    index = links.index(name)
    # Recreate an existing device if any of these settings differs.
    if index is not None and not settings.items() <= links.link_settings(index).items():
        links.remove_link(index)
        index = None
    if index is None:
        links.add_link(name, _mac(local_end.outer), "vxlan", settings)
        index = socket.if_nametoindex(name)
        links.omit_ipv6_address(index)
    links.set_mtu(index, underlay_of(links, local_end.outer).mtu_bytes - VXLAN_OVERHEAD_BYTES)
    for stale_address in set(links.addresses(index)) - {address}:
        links.remove_address(index, stale_address)
    with suppress(FileExistsError):
        links.add_address(index, address)
    links.set_up(index)
    return index


def set_peers(links: Netlink, index: int, peers: Collection[IPv4Address]) -> None:
    """Sync the device's forwarding and neighbor entries with `peers`. Blocks. Raises OSError."""
    desired = {neighbors.Entry(peer.packed, _mac(peer)) for peer in peers}
    for family in FAMILIES:
        current = neighbors.entries(links, family, index)
        for entry in current - desired:
            neighbors.remove(links, family, index, entry)
        for entry in desired - current:
            neighbors.add(links, family, index, entry)


def _mac(machine_ip: IPv4Address) -> bytes:
    return MAC_PREFIX + machine_ip.packed
