"""Drops packets from other machines to the pod and Service networks.

Linux accepts a packet for any of its addresses on any interface, so a LAN neighbor would only
need a route. One nftables table for each cluster prevents that; it is written through netlink, so
no program is needed. The chain runs before NAT: replies to a pod's outbound connections are still
addressed to the machine there, and pass. Like the routes, the table outlives the process.

Source: linux/netfilter/nf_tables.h, nfnetlink.h.
"""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.component.logs import get_logger
from pybernetes.component.netlink import (
    ANSWER_BYTES_MAX,
    MAKE,
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_REQUEST,
    NLMSGERR,
    NLMSGHDR,
    attribute,
)

LOCAL_INTERFACES: Final = (b"lo\0", b"docker0\0", b"pyb")
"""This machine and its containers. Without a final NUL it is a prefix: the bridges of clusters."""
CHECK_S: Final = 30.0
"""Between two checks that the table is there: reloading a firewall may delete all tables."""

NETLINK_NETFILTER, NFNL_SUBSYS_NFTABLES = 12, 10
BATCH_BEGIN, BATCH_END = 16, 17
NEW_TABLE, DELETE_TABLE, NEW_CHAIN, NEW_RULE = 0, 2, 3, 6
NLM_F_APPEND, NLA_F_NESTED = 0x800, 0x8000
HOOK_PREROUTING, PRIORITY_RAW = 0, -300
DROP, ACCEPT = 0, 1
VERDICT_REGISTER, REGISTER = 0, 1
META_IIFNAME, CMP_EQUAL = 6, 0
NETWORK_HEADER, DESTINATION_OFFSET, ADDRESS_BYTES = 1, 16, 4
CHAIN: Final = "prerouting"

Attributes = dict[int, "int | str | bytes | Attributes"]
Message = tuple[int, int, Attributes]
"""Type, flags, content."""

log = get_logger("firewall")


def install(bridge: str, networks: Sequence[IPv4Network], *, replace: bool = True) -> None:
    """Write a cluster's table atomically. Blocks. Raises OSError.

    Without `replace`, that is FileExistsError if the table is there.
    """
    table = _table(bridge)
    local = (*LOCAL_INTERFACES, bridge.encode() + b"\0")
    rules = [_from_interface(name) + verdict(ACCEPT) for name in local]
    rules += [to_network(network) + verdict(DROP) for network in networks]
    commit([*(deletion(table) if replace else ()), *creation(table, "filter", PRIORITY_RAW, rules)])


def creation(table: str, kind: str, priority: int, rules: Sequence[bytes]) -> list[Message]:
    """Return the messages that create a table with one prerouting chain."""
    hook: Attributes = {1: HOOK_PREROUTING, 2: priority}
    messages: list[Message] = [
        (NEW_TABLE, MAKE, {1: table}),
        (NEW_CHAIN, NLM_F_CREATE, {1: table, 3: CHAIN, 4: hook, 7: kind}),
    ]
    for rule in rules:
        messages.append((NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, {1: table, 2: CHAIN, 4: rule}))
    return messages


def remove(bridge: str) -> None:
    """Undo `install`; nothing to undo is fine. Blocks. Raises OSError."""
    try:
        commit(deletion(_table(bridge)))
    except OSError as error:
        if error.errno not in (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL):
            raise  # those three mean a kernel without nftables, and so without the table


async def keep(bridge: str, networks: Sequence[IPv4Network]) -> None:
    """Install the table, and again whenever it is missing, until cancelled."""
    is_installed, last_error = False, ""
    while True:
        try:
            await asyncio.to_thread(install, bridge, networks, replace=not is_installed)
            log.info("dropping packets from other machines", table=_table(bridge))
            is_installed, last_error = True, ""
        except FileExistsError:
            last_error = ""
        except OSError as error:
            if str(error) != last_error:
                log.error(
                    "other machines with a route can reach pods and Services",
                    error=str(error),
                    hint="this needs CAP_NET_ADMIN and a kernel with nf_tables",
                )
            last_error = str(error)
        await asyncio.sleep(CHECK_S)


def _table(bridge: str) -> str:
    return f"pybernetes-{bridge}"


def deletion(table: str) -> list[Message]:
    """Create the table first, so that deleting it succeeds whether or not it was there."""
    return [(NEW_TABLE, NLM_F_CREATE, {1: table}), (DELETE_TABLE, 0, {1: table})]


def _from_interface(name: bytes) -> bytes:
    return expression("meta", {1: REGISTER, 2: META_IIFNAME}) + equals(name)


def to_network(network: IPv4Network) -> bytes:
    """Match the packets to a network."""
    return to_addresses(network.network_address, network.netmask)


def to_addresses(address: IPv4Address, netmask: IPv4Address) -> bytes:
    """Match the packets whose destination has the bits of `address` that `netmask` selects."""
    field: Attributes = {1: REGISTER, 2: NETWORK_HEADER, 3: DESTINATION_OFFSET, 4: ADDRESS_BYTES}
    mask: Attributes = {4: {1: netmask.packed}, 5: {1: bytes(ADDRESS_BYTES)}}
    return (
        expression("payload", field)
        + expression("bitwise", {1: REGISTER, 2: REGISTER, 3: ADDRESS_BYTES, **mask})
        + equals(address.packed)
    )


def equals(value: bytes) -> bytes:
    """Match if the register has this value."""
    return expression("cmp", {1: REGISTER, 2: CMP_EQUAL, 3: {1: value}})


def verdict(code: int) -> bytes:
    """End a rule with ACCEPT or DROP."""
    return expression("immediate", {1: VERDICT_REGISTER, 2: {2: {1: code}}})


def expression(name: str, data: Attributes) -> bytes:
    """Return one element of a rule's list of expressions."""
    return _encode({1: {1: name, 2: data}})


def _encode(attributes: Attributes) -> bytes:
    """Return netlink attributes; the keys are the numbers in the kernel's NFTA_* enums."""
    encoded = b""
    for number, value in attributes.items():
        match value:
            case dict():
                encoded += attribute(number | NLA_F_NESTED, _encode(value))
            case int():
                encoded += attribute(number, struct.pack(">i", value))
            case str():
                encoded += attribute(number, value.encode() + b"\0")
            case _:
                encoded += attribute(number, value)
    return encoded


def commit(messages: Sequence[Message], kernel: socket.socket | None = None) -> None:
    """Apply all changes or none, in the namespace of `kernel`, which is closed. Raises OSError."""

    def frame(kind: int, flags: int, family: int, body: bytes = b"") -> bytes:
        body = struct.pack(">BBH", family, 0, NFNL_SUBSYS_NFTABLES) + body
        return NLMSGHDR.pack(NLMSGHDR.size + len(body), kind, flags | NLM_F_REQUEST, 0, 0) + body

    changes = b"".join(
        frame(NFNL_SUBSYS_NFTABLES << 8 | kind, flags | NLM_F_ACK, socket.AF_INET, _encode(content))
        for kind, flags, content in messages
    )
    kernel = kernel or socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    with kernel:
        kernel.send(frame(BATCH_BEGIN, 0, 0) + changes + frame(BATCH_END, 0, 0))
        for _ in messages:  # the acknowledgements are queued by the time `send` returns
            response = kernel.recv(ANSWER_BYTES_MAX, socket.MSG_DONTWAIT)
            (code,) = NLMSGERR.unpack_from(response, NLMSGHDR.size)
            if code:
                raise OSError(-code, os.strerror(-code))
