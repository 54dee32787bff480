"""Lists the links of a network namespace, and changes their settings. Source: linux/if_link.h."""

import os
import socket
from typing import Final, NamedTuple

from . import netlink
from .netlink import IFINFOMSG, Netlink
from .netlink_messages import attribute, attributes_in, number_in

IFLA_IFALIAS: Final = 20
IFLA_INFO_SLAVE_DATA: Final = 5
IFLA_BRPORT_MODE: Final = 4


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
        attributes = attributes_in(message[IFINFOMSG.size :])
        link = Link(
            name=_decode(attributes[netlink.IFLA_IFNAME]),
            bridge_index=number_in(attributes, netlink.IFLA_MASTER),
            alias=_decode(attributes.get(IFLA_IFALIAS, b"")),
        )
        links.append(link)
    return links


def set_alias(name: str, alias: str) -> None:
    """Give a link an alias of at most 255 bytes. Raises OSError."""
    with Netlink() as kernel:
        _change(kernel, socket.if_nametoindex(name), attribute(IFLA_IFALIAS, os.fsencode(alias)))


def enable_hairpin(kernel: Netlink, index: int) -> None:
    """Let a bridge send a frame back through the port on which it arrived. Raises OSError."""
    port_settings = attribute(IFLA_INFO_SLAVE_DATA, attribute(IFLA_BRPORT_MODE, b"\1"))
    _change(kernel, index, attribute(netlink.IFLA_LINKINFO, port_settings))


def _change(kernel: Netlink, index: int, attributes: bytes) -> None:
    header = IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 0, 0)
    kernel.change(netlink.RTM_NEWLINK, 0, header + attributes)


def _decode(value: bytes) -> str:
    return os.fsdecode(value.rstrip(b"\0"))
