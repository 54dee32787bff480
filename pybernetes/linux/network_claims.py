"""Records in the kernel which address ranges a proxy has routes and firewall rules for.

Those are named after the ranges, and so do not tell whose they are. A *claim* does. It is a route
in a table that no rule refers to, so it has no effect on packets:

    ip route add local RANGE dev lo table TABLE metric PURPOSE

TABLE derives from the path of the proxy's directory. Like the routes and rules, a claim belongs to
a network namespace, outlasts every process and file, and ends with a reboot.
"""

import hashlib
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from enum import IntEnum
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final, NamedTuple

from . import netlink
from .netlink import RTMSG, Netlink, RouteHeader
from .netlink_messages import (
    NLM_F_CREATE,
    NLM_F_REPLACE,
    attribute,
    attributes_in,
    number_attribute,
    number_in,
)

TABLE_BIT: Final = 1 << 31
"""Keeps a table's number apart from the small ones that people choose."""


class Purpose(IntEnum):
    """What a proxy does with a range."""

    PODS = 1
    SERVICES = 2
    ISOLATION = 3
    """Other machines are kept from the pods. Those rules are named after the cluster's bridge."""


class Claim(NamedTuple):
    """One range of one proxy."""

    table: int
    purpose: int
    network: IPv4Network

    def replaces(self, other: Claim) -> bool:
        """Return whether this claim's routes and rules have the names of another proxy's."""
        is_same_range = self.network.network_address == other.network.network_address
        has_same_names = is_same_range and self.purpose == other.purpose != Purpose.ISOLATION
        return has_same_names and self.table != other.table


def table_of(directory: Path) -> int:
    """Return the table with the claims of the proxy that has this directory."""
    digest = hashlib.sha256(os.fsencode(directory.absolute())).digest()
    return int.from_bytes(digest[:4]) | TABLE_BIT


def of(directory: Path) -> list[Claim]:
    """Return the claims of the proxy that has this directory. Raises OSError."""
    table = table_of(directory)
    with Netlink() as kernel:
        return [claim for claim in _all(kernel) if claim.table == table]


def add(claims: Collection[Claim]) -> None:
    """Add claims, and delete those of dead clusters for the same ranges. Raises OSError.

    The kernel must have policy routing. Otherwise, it would put the routes into the main table.
    """
    with Netlink() as kernel:
        for claim in claims:
            flags = NLM_F_CREATE | NLM_F_REPLACE
            kernel.change(netlink.RTM_NEWROUTE, flags, _encode(kernel, claim))
        replaced = [old for old in _all(kernel) if any(new.replaces(old) for new in claims)]
    for claim in replaced:
        release(claim)


def release(claim: Claim) -> None:
    """Delete a claim if it exists. Raises OSError."""
    with Netlink() as kernel, suppress(ProcessLookupError):  # ESRCH: there is no such route
        kernel.change(netlink.RTM_DELROUTE, 0, _encode(kernel, claim))


def _all(kernel: Netlink) -> Iterator[Claim]:
    for message in kernel.dump(netlink.RTM_GETROUTE):
        header = RouteHeader(*RTMSG.unpack_from(message))
        if header.protocol != netlink.RTPROT_OURS:
            continue
        attributes = attributes_in(message[RTMSG.size :])
        table = number_in(attributes, netlink.RTA_TABLE)
        if table & TABLE_BIT and netlink.RTA_DST in attributes:
            network = IPv4Network((attributes[netlink.RTA_DST], header.prefix_bits))
            yield Claim(table, number_in(attributes, netlink.RTA_PRIORITY), network)


def _encode(kernel: Netlink, claim: Claim) -> bytes:
    header = RouteHeader(
        prefix_bits=claim.network.prefixlen,
        table=0,  # our number does not fit this byte, and follows as an attribute
        protocol=netlink.RTPROT_OURS,
        scope=netlink.RT_SCOPE_HOST,
        route_type=netlink.RTN_LOCAL,
    )
    return (
        header.pack()
        + attribute(netlink.RTA_DST, claim.network.network_address.packed)
        + number_attribute(netlink.RTA_OIF, kernel.index("lo") or 0)
        + number_attribute(netlink.RTA_TABLE, claim.table)
        + number_attribute(netlink.RTA_PRIORITY, claim.purpose)
    )
