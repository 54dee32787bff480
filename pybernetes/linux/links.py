"""Lists the links of a network namespace, and sets their aliases. Source: linux/if_link.h."""

import os
import socket
from typing import Final, NamedTuple

from . import netlink
from .netlink import IFINFOMSG, Netlink

IFLA_IFALIAS: Final = 20


class Link(NamedTuple):
    """A network interface."""

    name: str
    bridge_index: int
    """The bridge of which it is a port; 0 if there is none."""
    alias: str
    """A text that the kernel keeps with the link, and that `ip link` shows."""


def all_links(kernel: Netlink) -> list[Link]:
    """Return every link. Raises OSError."""
    links = []
    for message in kernel.dump(netlink.RTM_GETLINK, socket.AF_UNSPEC):
        attributes = netlink.attributes_in(message[IFINFOMSG.size :])
        link = Link(
            name=_decode(attributes[netlink.IFLA_IFNAME]),
            bridge_index=netlink.number_in(attributes, netlink.IFLA_MASTER),
            alias=_decode(attributes.get(IFLA_IFALIAS, b"")),
        )
        links.append(link)
    return links


def set_alias(name: str, alias: str) -> None:
    """Give a link an alias of at most 255 bytes. Raises OSError."""
    header = IFINFOMSG.pack(socket.AF_UNSPEC, 0, socket.if_nametoindex(name), 0, 0)
    with Netlink() as kernel:
        body = header + netlink.attribute(IFLA_IFALIAS, os.fsencode(alias))
        kernel.change(netlink.RTM_NEWLINK, 0, body)


def _decode(value: bytes) -> str:
    return os.fsdecode(value.rstrip(b"\0"))
