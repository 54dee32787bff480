"""The underlay network between a cluster's machines, as seen from one machine."""

from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from .netlink import Netlink

ETHERNET_MTU_BYTES: Final = 1500
VXLAN_OVERHEAD_BYTES: Final = 50
"""The outer IPv4, UDP and VXLAN headers, and the inner Ethernet header."""


class Underlay(NamedTuple):
    """The link that has a machine's address."""

    network: IPv4Network
    """The addresses that are reached without a router."""
    mtu_bytes: int


def underlay_of(links: Netlink, address: IPv4Address) -> Underlay:
    """Return the network and MTU of the interface that has `address`. This call blocks.

    An address on `lo`, or on no interface, gets a /32 network, which means no neighbors.
    """
    loopback = links.index("lo")
    for index, interface in links.all_addresses():
        if interface.ip == address and index != loopback:
            return Underlay(interface.network, links.mtu_bytes(index))
    return Underlay(IPv4Network(address), ETHERNET_MTU_BYTES)
