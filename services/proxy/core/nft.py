"""Encodes nftables tables, chains and rules of the `ip` family as netlink messages.

A rule is a concatenation of the matches and statements below. In an `Attributes` value, the keys
are the numbers in the kernel's NFTA_* enums.

Source: linux/netfilter/nf_tables.h, nfnetlink.h.
"""

import struct
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network
from typing import Final

NEW_TABLE = 0
GET_TABLE = 1
DELETE_TABLE = 2
NEW_CHAIN = 3
NEW_RULE = 6
GET_CHAIN = 4
DELETE_CHAIN = 5
GET_RULE = 7
DELETE_RULE = 8
NEW_SET = 9
NEW_ELEMENTS = 12
ADDRESS_TYPE = 7
IF_EMPTY = 0x100
CREATE = 0x400
APPEND = 0x800
NESTED = 0x8000
PREROUTING, INPUT, FORWARD, OUTPUT, POSTROUTING = range(5)
PRIORITY_RAW = -300
PRIORITY_DNAT = -100
PRIORITY_FILTER = 0
PRIORITY_SNAT = 100
DROP = 0
ACCEPT = 1
VERDICT_REGISTER = 0
REGISTER = 1
PORT_REGISTER = 2
EQUAL = 0
NOT_EQUAL = 1
AT_LEAST = 5
META_PRIORITY = 2
META_IIFNAME = 6
META_OIFNAME = 7
META_NFPROTO = 15
META_L4PROTO = 16
NETWORK_HEADER = 1
TRANSPORT_HEADER = 2
CT_STATE = 0
CT_INVALID = 1
CT_ESTABLISHED = 2
CT_RELATED = 4
CT_DIRECTION = 1
CT_REPLY = b"\1"
CT_STATUS = 2
STATUS_DNAT = 0x20
SOCKET_TRANSPARENT = 0
SOCKET_WILDCARD = 2
SNAT = 0
DNAT = 1
INET = 1
IPV4 = 2
FAMILIES = {INET: "inet", IPV4: "ip"}
RANDOM_PORTS = 0x10
HOST_TO_NETWORK = 1

Attributes = dict[int, "int | str | bytes | Attributes"]
Message = tuple[int, int, Attributes]
"""A netlink message: type, flags and attributes."""

_ATTRIBUTE: Final = struct.Struct("=HH")


def encode(attributes: Attributes) -> bytes:
    parts = []
    for number, value in attributes.items():
        match value:
            case dict():
                kind = number | NESTED
                raw = encode(value)
            case int():
                kind = number
                raw = struct.pack(">i", value)
            case str():
                kind = number
                raw = value.encode() + b"\0"
            case _:
                kind = number
                raw = value
        parts += [_ATTRIBUTE.pack(_ATTRIBUTE.size + len(raw), kind), raw, bytes(-len(raw) % 4)]
    return b"".join(parts)


def decode(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the number and value of each attribute; a list repeats its number."""
    while data:
        size, kind = _ATTRIBUTE.unpack_from(data)
        yield kind & ~NESTED, data[_ATTRIBUTE.size : size]
        data = data[size + -size % 4 :]


def expression(name: str, data: Attributes) -> bytes:
    """Return one element of a rule's list of expressions."""
    return encode({1: {1: name, 2: data}})


def deletion(table: str) -> list[Message]:
    """Delete a table. It is created first, so the deletion succeeds even if it did not exist."""
    return [(NEW_TABLE, CREATE, {1: table}), (DELETE_TABLE, 0, {1: table})]


def empty_table(table: str) -> list[Message]:
    """Return the messages that replace a table, if there is one, with an empty one."""
    return [*deletion(table), (NEW_TABLE, CREATE, {1: table})]


def base_chain(
    table: str, name: str, kind: str, hook: int, priority: int, rules: Iterable[bytes]
) -> list[Message]:
    """Return the messages that create a `filter` or `nat` chain. It accepts by default."""
    chain: Message = (NEW_CHAIN, CREATE, {1: table, 3: name, 4: {1: hook, 2: priority}, 7: kind})
    return [chain, *(rule(table, name, each) for each in rules)]


def rule(table: str, chain: str, expressions: bytes) -> Message:
    """Return the message that appends a rule to a chain."""
    return NEW_RULE, CREATE | APPEND, {1: table, 2: chain, 4: expressions}


def address_set(table: str, name: str, addresses: Iterable[IPv4Address]) -> list[Message]:
    """Return the messages that create a set of addresses."""
    messages: list[Message] = [(NEW_SET, CREATE, {1: table, 2: name, 4: ADDRESS_TYPE, 5: 4, 10: 0})]
    for each in addresses:
        messages.append((NEW_ELEMENTS, CREATE, {1: table, 2: name, 3: {1: {1: {1: each.packed}}}}))
    return messages


def in_set(name: str) -> bytes:
    """Match if the loaded value is in a set."""
    return expression("lookup", {1: name, 2: REGISTER})


def meta(key: int, register: int = REGISTER) -> bytes:
    """Load a property of the packet."""
    return expression("meta", {1: register, 2: key})


def source(register: int = REGISTER) -> bytes:
    """Load the source address."""
    return expression("payload", {1: register, 2: NETWORK_HEADER, 3: 12, 4: 4})


def destination(register: int = REGISTER) -> bytes:
    """Load the destination address."""
    return expression("payload", {1: register, 2: NETWORK_HEADER, 3: 16, 4: 4})


def destination_port(register: int = REGISTER) -> bytes:
    """Load the TCP, UDP or SCTP destination port."""
    return transport_bytes(2, 2, register)


def transport_bytes(offset: int, length: int, register: int = REGISTER) -> bytes:
    """Load some bytes, counted from the start of the transport header."""
    return expression("payload", {1: register, 2: TRANSPORT_HEADER, 3: offset, 4: length})


def priority_as_address() -> bytes:
    """Load the packet's priority (SO_PRIORITY) in network byte order."""
    swap: Attributes = {1: REGISTER, 2: REGISTER, 3: HOST_TO_NETWORK, 4: 4, 5: 4}
    return meta(META_PRIORITY) + expression("byteorder", swap)


def compare(value: bytes, operator: int = EQUAL) -> bytes:
    """Compare the loaded value. A shorter `value` is compared with its first bytes."""
    return expression("cmp", {1: REGISTER, 2: operator, 3: {1: value}})


def masked(mask: bytes) -> bytes:
    """Apply a bit mask to the loaded value."""
    operands: Attributes = {4: {1: mask}, 5: {1: bytes(len(mask))}}
    return expression("bitwise", {1: REGISTER, 2: REGISTER, 3: len(mask), **operands})


def within(network: IPv4Network) -> bytes:
    """Match if the address that was loaded last is in a network."""
    return masked(network.netmask.packed) + compare(network.network_address.packed)


def protocol(number: int) -> bytes:
    """Match a transport protocol."""
    return meta(META_L4PROTO) + compare(bytes([number]))


def conntrack(key: int) -> bytes:
    """Load a property of the connection."""
    return expression("ct", {1: REGISTER, 2: key})


def conntrack_state(states: int, key: int = CT_STATE) -> bytes:
    """Match the packets that are in one of the CT_* states, or have one of the STATUS_* bits."""
    return conntrack(key) + masked(struct.pack("=I", states)) + compare(bytes(4), NOT_EQUAL)


def socket_is(key: int, value: bool) -> bytes:
    """Match by a SOCKET_* property of the local socket that the packet is for."""
    return expression("socket", {1: key, 2: REGISTER}) + compare(bytes([value]))


def verdict(code: int) -> bytes:
    """End a rule with ACCEPT or DROP."""
    return expression("immediate", {1: VERDICT_REGISTER, 2: {2: {1: code}}})


def snat() -> bytes:
    """Change the source to the address that was loaded last."""
    return expression("nat", {1: SNAT, 2: IPV4, 3: REGISTER})


def masquerade() -> bytes:
    """Change the source to the outgoing interface's address, and a random port."""
    return expression("masq", {1: RANDOM_PORTS})


def dnat(address: IPv4Address, port: int) -> bytes:
    """Change the destination."""
    return (
        expression("immediate", {1: REGISTER, 2: {1: address.packed}})
        + expression("immediate", {1: PORT_REGISTER, 2: {1: port.to_bytes(2)}})
        + expression("nat", {1: DNAT, 2: IPV4, 3: REGISTER, 5: PORT_REGISTER})
    )
