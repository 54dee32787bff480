"""Lists the links of a network namespace, and changes their settings. Source: linux/if_link.h."""

import os
import socket
from collections.abc import Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from . import netlink
from .netlink import IFINFOMSG, Netlink
from .netlink_messages import attribute, attributes_in, number_attribute, number_in

IFLA_IFALIAS: Final = 20
IFLA_INET_CONF: Final = 1


class Ipv4Setting(IntEnum):
    """A sysctl in net.ipv4.conf.LINK. Source: linux/ip.h."""

    FORWARDING = 1
    ACCEPT_REDIRECTS = 4


class Link(NamedTuple):
    """A network interface."""

    name: str
    kind: str
    """Such as "bridge" or "veth"; empty for a network card."""
    bridge_index: int
    """The bridge of which it is a port; 0 if there is none."""
    alias: str
    """A text that the kernel keeps with the link, and that `ip link` shows."""


def all_links(kernel: Netlink) -> list[Link]:
    """Return every link. Raises OSError."""
    messages = kernel.dump(netlink.RTM_GETLINK, socket.AF_UNSPEC)
    return [_to_link(attributes_in(message[IFINFOMSG.size :])) for message in messages]


def link_of(kernel: Netlink, index: int) -> Link:
    """Return one link. Raises OSError, with ENODEV if it does not exist."""
    return _to_link(kernel.link_attributes(index))


def set_alias(name: str, alias: str) -> None:
    """Give a link an alias of at most 255 bytes. Raises OSError."""
    with Netlink() as kernel:
        _change(kernel, socket.if_nametoindex(name), attribute(IFLA_IFALIAS, os.fsencode(alias)))


def set_ipv4_setting(kernel: Netlink, index: int, setting: Ipv4Setting, *, is_on: bool) -> None:
    """Change a link's sysctl. Unlike /proc/sys, this works from another namespace.

    Raises OSError.
    """
    settings = attribute(IFLA_INET_CONF, number_attribute(setting, int(is_on)))
    _change(kernel, index, attribute(netlink.IFLA_AF_SPEC, attribute(socket.AF_INET, settings)))


def _change(kernel: Netlink, index: int, attributes: bytes) -> None:
    header = IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 0, 0)
    kernel.change(netlink.RTM_NEWLINK, 0, header + attributes)


def _to_link(attributes: Mapping[int, bytes]) -> Link:
    info = attributes_in(attributes.get(netlink.IFLA_LINKINFO, b""))
    return Link(
        name=_decode(attributes[netlink.IFLA_IFNAME]),
        kind=_decode(info.get(netlink.IFLA_INFO_KIND, b"")),
        bridge_index=number_in(attributes, netlink.IFLA_MASTER),
        alias=_decode(attributes.get(IFLA_IFALIAS, b"")),
    )


def _decode(value: bytes) -> str:
    return os.fsdecode(value.rstrip(b"\0"))
