"""Permanent entries of a link's neighbor table or forwarding database (FDB), and proxy ARP's delay.

An entry pairs an IP address with a MAC address. The `family` of a function is AF_INET for the
neighbor table, and AF_BRIDGE for the FDB. All functions block briefly, and raise OSError.

Source: linux/neighbour.h.
"""

import socket
import struct
from typing import Final, NamedTuple

from .netlink import Netlink
from .netlink_messages import (
    NLM_F_CREATE,
    NLM_F_REPLACE,
    attribute,
    attributes_in,
    number_attribute,
)

# Message types
RTM_NEWNEIGH = 28
RTM_DELNEIGH = 29
RTM_GETNEIGH = 30
RTM_SETNEIGHTBL = 67

# Attributes
NDA_DST = 1
NDA_LLADDR = 2
NDTA_NAME = 1
NDTA_PARMS = 6
NDTPA_IFINDEX = 1
NDTPA_PROXY_DELAY = 13

NUD_PERMANENT = 0x80
NTF_SELF = 2
NDMSG: Final = struct.Struct("=BxxxiHBB")
"""The header of an entry: family, index, state, flags, type."""
NDTMSG: Final = struct.Struct("=Bxxx")
"""The header of a table: its family."""


class Entry(NamedTuple):
    """The packed addresses of one neighbor."""

    ip: bytes
    mac: bytes


def entries(links: Netlink, family: int, index: int) -> set[Entry]:
    """Return the permanent entries of a link."""
    found = set()
    for message in links.dump(RTM_GETNEIGH, family):
        _, link_index, state, _, _ = NDMSG.unpack_from(message)
        if link_index == index and state & NUD_PERMANENT:
            attributes = attributes_in(message[NDMSG.size :])
            found.add(Entry(attributes[NDA_DST], attributes[NDA_LLADDR]))
    return found


def add(links: Netlink, family: int, index: int, entry: Entry) -> None:
    """Add or replace a permanent entry of a link."""
    flags = NLM_F_CREATE | NLM_F_REPLACE
    links.change(RTM_NEWNEIGH, flags, _encode(family, index, entry))


def remove(links: Netlink, family: int, index: int, entry: Entry) -> None:
    """Undo `add`."""
    links.change(RTM_DELNEIGH, 0, _encode(family, index, entry))


def remove_proxy_delay(links: Netlink, index: int) -> None:
    """Make a link send its proxy ARP replies at once. By default, they take up to 0.8 s."""
    delay_ms = struct.pack("=Q", 0)
    parameters = number_attribute(NDTPA_IFINDEX, index) + attribute(NDTPA_PROXY_DELAY, delay_ms)
    table = NDTMSG.pack(socket.AF_INET) + attribute(NDTA_NAME, b"arp_cache\0")
    links.change(RTM_SETNEIGHTBL, 0, table + attribute(NDTA_PARMS, parameters))


def _encode(family: int, index: int, entry: Entry) -> bytes:
    flags = NTF_SELF if family == socket.AF_BRIDGE else 0
    header = NDMSG.pack(family, index, NUD_PERMANENT, flags, 0)
    return header + attribute(NDA_DST, entry.ip) + attribute(NDA_LLADDR, entry.mac)
