"""Encodes nftables tables, chains and rules for IPv4 as netlink messages.

An nftables rule is a small program: expressions load a value into a register, compare it, and end
with a verdict. The rule stops at the first comparison that fails. The functions here return encoded
expressions, which are joined with `+`. So `ip saddr NETWORK accept` is:

    source() + within(network) + verdict(ACCEPT)

`firewall/nftables.py` sends the messages to the kernel.

Source: linux/netfilter/nf_tables.h, nfnetlink.h.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from . import nfta

# Message types.
NEW_TABLE = 0
GET_TABLE = 1
DELETE_TABLE = 2
NEW_CHAIN = 3
GET_CHAIN = 4
DELETE_CHAIN = 5
NEW_RULE = 6
GET_RULE = 7
DELETE_RULE = 8
NEW_SET = 9
NEW_ELEMENTS = 12

# Flags of messages, and of an attribute that contains others.
IF_EMPTY = 0x100
CREATE = 0x400
APPEND = 0x800
NESTED = 0x8000

# Table families.
INET = 1
IPV4 = 2
BRIDGE = 7
FAMILIES = {INET: "inet", IPV4: "ip"}
"""The names of the families in which hosts have their firewalls."""

# The hooks of base chains, and priorities within a hook: the lowest runs first.
PREROUTING, INPUT, FORWARD, OUTPUT, POSTROUTING = range(5)
PRIORITY_RAW = -300
PRIORITY_DNAT = -100
PRIORITY_FILTER = 0
PRIORITY_SNAT = 100

# Verdicts.
DROP = 0
ACCEPT = 1
JUMP = -3
GOTO = -4
RETURN = -5

# Registers.
VERDICT_REGISTER = 0
REGISTER = 1
PORT_REGISTER = 2
FIRST_KEY_REGISTER = 8
"""NFT_REG32_00, which overlaps REGISTER. The fields of a key are in consecutive registers."""
FIELD_BYTES = 4
"""The size of such a register, and so of each field of a key."""

# Operators of `compare`, and of a change of byte order.
EQUAL = 0
NOT_EQUAL = 1
AT_LEAST = 5
HOST_TO_NETWORK = 1

# Keys of `meta`.
META_PRIORITY = 2
META_IIF = 4
META_OIF = 5
META_IIFNAME = 6
META_OIFNAME = 7
META_NFPROTO = 15
META_L4PROTO = 16

# The headers of a packet.
NETWORK_HEADER = 1
TRANSPORT_HEADER = 2

# Keys of `conntrack`.
CT_STATE = 0
CT_DIRECTION = 1
CT_STATUS = 2

# Bits of CT_STATE.
CT_INVALID = 1
CT_ESTABLISHED = 2
CT_RELATED = 4
CT_UNTRACKED = 64

# Values of CT_DIRECTION.
CT_ORIGINAL = b"\0"
CT_REPLY = b"\1"

STATUS_DNAT = 0x20  # a bit of CT_STATUS

# Keys of `socket_is`.
SOCKET_TRANSPARENT = 0
SOCKET_WILDCARD = 2

# Kinds of `reject`, and an ICMP code.
WITH_ICMP = 0
WITH_TCP_RESET = 1
PORT_UNREACHABLE = b"\3"

# Kinds of NAT, and a flag.
SNAT = 0
DNAT = 1
RANDOM_PORTS = 0x10

# The IDs of nft's data types, which `nft list ruleset` uses to print a set's elements.
ADDRESS_TYPE = 7
PROTOCOL_TYPE = 12
PORT_TYPE = 13
TYPE_BITS = 6
"""The type of a key with several fields packs their IDs, with this many bits for each."""

# Flags of a set, of an element, and of a lookup.
SET_HAS_INTERVALS = 0x4
ELEMENT_ENDS_INTERVAL = 0x1
LOOKUP_IS_NEGATED = 0x1

ADDRESS_BYTES = 4
DESTINATION_OFFSET = 16
ELEMENTS_PER_MESSAGE = 1_000
"""A message's elements form one netlink attribute, whose length field has 16 bits."""

type Attributes = dict[int, int | str | bytes | Attributes]
"""Netlink attributes, by their numbers in `nfta`."""
Message = tuple[int, int, Attributes]
"""A netlink message: type, flags and attributes."""

_ATTRIBUTE: Final = struct.Struct("=HH")


def encode(attributes: Attributes) -> bytes:
    """Encode netlink attributes: each is its length, number and value, padded to 4 bytes."""
    parts = []
    for number, value in attributes.items():
        match value:
            case dict():
                attribute_type = number | NESTED
                raw = encode(value)
            case int():
                attribute_type = number
                raw = struct.pack(">i", value)
            case str():
                attribute_type = number
                raw = value.encode() + b"\0"
            case _:
                attribute_type = number
                raw = value
        parts += [
            _ATTRIBUTE.pack(_ATTRIBUTE.size + len(raw), attribute_type),
            raw,
            bytes(-len(raw) % 4),
        ]
    return b"".join(parts)


def decode(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the number and value of each attribute; a list repeats its number."""
    while data:
        size, attribute_type = _ATTRIBUTE.unpack_from(data)
        yield attribute_type & ~NESTED, data[_ATTRIBUTE.size : size]
        padding = -size % 4
        data = data[size + padding :]


def expression(name: str, data: Attributes) -> bytes:
    """Return one element of a rule's list of expressions."""
    return encode({nfta.LIST_ELEM: {nfta.EXPR_NAME: name, nfta.EXPR_DATA: data}})


def deletion(table: str) -> list[Message]:
    """Return the messages that delete a table. They create it first, in case it does not exist."""
    return [
        (NEW_TABLE, CREATE, {nfta.TABLE_NAME: table}),
        (DELETE_TABLE, 0, {nfta.TABLE_NAME: table}),
    ]


def empty_table(table: str) -> list[Message]:
    """Return the messages that replace a table, if there is one, with an empty one."""
    return [*deletion(table), (NEW_TABLE, CREATE, {nfta.TABLE_NAME: table})]


def base_chain(
    table: str, name: str, chain_type: str, hook: int, priority: int, rules: Iterable[bytes]
) -> list[Message]:
    """Return the messages that create a `filter`, `nat` or `route` chain, which accepts."""
    chain: Attributes = {
        nfta.CHAIN_TABLE: table,
        nfta.CHAIN_NAME: name,
        nfta.CHAIN_HOOK: {nfta.HOOK_HOOKNUM: hook, nfta.HOOK_PRIORITY: priority},
        nfta.CHAIN_TYPE: chain_type,
    }
    return [(NEW_CHAIN, CREATE, chain), *(rule(table, name, expressions) for expressions in rules)]


def rule(table: str, chain: str, expressions: bytes) -> Message:
    """Return the message that appends a rule to a chain."""
    attributes: Attributes = {
        nfta.RULE_TABLE: table,
        nfta.RULE_CHAIN: chain,
        nfta.RULE_EXPRESSIONS: expressions,
    }
    return NEW_RULE, CREATE | APPEND, attributes


def set_definition(
    table: str, name: str, field_types: Sequence[int], set_id: int = 0
) -> Attributes:
    """Return the attributes of a message that creates a set, whose key has these fields."""
    key_type = 0
    for field_type in field_types:
        key_type = (key_type << TYPE_BITS) | field_type
    return {
        nfta.SET_TABLE: table,
        nfta.SET_NAME: name,
        nfta.SET_KEY_TYPE: key_type,
        nfta.SET_KEY_LEN: FIELD_BYTES * len(field_types),
        nfta.SET_ID: set_id,
    }


def address_set(table: str, name: str, addresses: Iterable[IPv4Address]) -> list[Message]:
    """Return the messages that create a set of addresses."""
    messages: list[Message] = [(NEW_SET, CREATE, set_definition(table, name, [ADDRESS_TYPE]))]
    for address in addresses:
        messages.append((NEW_ELEMENTS, CREATE, element_list(table, name, element(address.packed))))
    return messages


def element(key: bytes, value: bytes = b"") -> Attributes:
    """Return one element of a set or, with a value, of a map."""
    fields: Attributes = {nfta.SET_ELEM_KEY: {nfta.DATA_VALUE: key}}
    if value:
        fields[nfta.SET_ELEM_DATA] = {nfta.DATA_VALUE: value}
    return {nfta.LIST_ELEM: fields}


def element_list(table: str, name: str, elements: Attributes | bytes) -> Attributes:
    """Return the attributes of a message that adds elements to a set, or deletes them."""
    return {
        nfta.SET_ELEM_LIST_TABLE: table,
        nfta.SET_ELEM_LIST_SET: name,
        nfta.SET_ELEM_LIST_ELEMENTS: elements,
    }


def in_set(name: str, register: int = REGISTER, *, is_negated: bool = False) -> bytes:
    """Match if the loaded value is in a set or, with `is_negated`, if it is not."""
    operands: Attributes = {nfta.LOOKUP_SET: name, nfta.LOOKUP_SREG: register}
    if is_negated:
        operands[nfta.LOOKUP_FLAGS] = LOOKUP_IS_NEGATED
    return expression("lookup", operands)


def constant(value: bytes, register: int = REGISTER) -> bytes:
    """Load a fixed value."""
    data: Attributes = {nfta.DATA_VALUE: value}
    return expression("immediate", {nfta.IMMEDIATE_DREG: register, nfta.IMMEDIATE_DATA: data})


def meta(key: int, register: int = REGISTER) -> bytes:
    """Load a property of the packet."""
    return expression("meta", {nfta.META_DREG: register, nfta.META_KEY: key})


def source(register: int = REGISTER) -> bytes:
    """Load the source address."""
    return _payload(NETWORK_HEADER, offset=12, length=ADDRESS_BYTES, register=register)


def destination(register: int = REGISTER) -> bytes:
    """Load the destination address."""
    return _payload(NETWORK_HEADER, DESTINATION_OFFSET, length=ADDRESS_BYTES, register=register)


def source_port(register: int = REGISTER) -> bytes:
    """Load the TCP, UDP or SCTP source port."""
    return transport_bytes(offset=0, length=2, register=register)


def destination_port(register: int = REGISTER) -> bytes:
    """Load the TCP, UDP or SCTP destination port."""
    return transport_bytes(offset=2, length=2, register=register)


def transport_bytes(offset: int, length: int, register: int = REGISTER) -> bytes:
    """Load some bytes, counted from the start of the transport header."""
    return _payload(TRANSPORT_HEADER, offset, length, register)


def _payload(header: int, offset: int, length: int, register: int) -> bytes:
    operands: Attributes = {
        nfta.PAYLOAD_DREG: register,
        nfta.PAYLOAD_BASE: header,
        nfta.PAYLOAD_OFFSET: offset,
        nfta.PAYLOAD_LEN: length,
    }
    return expression("payload", operands)


def priority_as_address() -> bytes:
    """Load the packet's priority (SO_PRIORITY) in network byte order, as an IPv4 address.

    The proxy passes a client's address to its SNAT rule in this field.
    """
    swap: Attributes = {
        nfta.BYTEORDER_SREG: REGISTER,
        nfta.BYTEORDER_DREG: REGISTER,
        nfta.BYTEORDER_OP: HOST_TO_NETWORK,
        nfta.BYTEORDER_LEN: ADDRESS_BYTES,
        nfta.BYTEORDER_SIZE: ADDRESS_BYTES,
    }
    return meta(META_PRIORITY) + expression("byteorder", swap)


def compare(value: bytes, operator: int = EQUAL) -> bytes:
    """Compare the loaded value. A shorter `value` is compared with its first bytes."""
    data: Attributes = {nfta.DATA_VALUE: value}
    return expression("cmp", {nfta.CMP_SREG: REGISTER, nfta.CMP_OP: operator, nfta.CMP_DATA: data})


def masked(mask: bytes, register: int = REGISTER) -> bytes:
    """Apply a bit mask to the loaded value."""
    operands: Attributes = {
        nfta.BITWISE_SREG: register,
        nfta.BITWISE_DREG: register,
        nfta.BITWISE_LEN: len(mask),
        nfta.BITWISE_MASK: {nfta.DATA_VALUE: mask},
        nfta.BITWISE_XOR: {nfta.DATA_VALUE: bytes(len(mask))},
    }
    return expression("bitwise", operands)


def within(network: IPv4Network) -> bytes:
    """Match if the address that was loaded last is in a network."""
    return masked(network.netmask.packed) + compare(network.network_address.packed)


def protocol(number: int) -> bytes:
    """Match a transport protocol."""
    return meta(META_L4PROTO) + compare(bytes([number]))


def conntrack(key: int, register: int = REGISTER) -> bytes:
    """Load a property of the connection."""
    return expression("ct", {nfta.CT_DREG: register, nfta.CT_KEY: key})


def conntrack_state(states: int, key: int = CT_STATE) -> bytes:
    """Match the packets that are in one of the CT_* states, or have one of the STATUS_* bits."""
    return conntrack(key) + masked(struct.pack("=I", states)) + compare(bytes(4), NOT_EQUAL)


def socket_is(key: int, value: bool) -> bytes:
    """Match by a SOCKET_* property of the local socket that the packet is for."""
    load = expression("socket", {nfta.SOCKET_KEY: key, nfta.SOCKET_DREG: REGISTER})
    return load + compare(bytes([value]))


def verdict(code: int, chain: str = "") -> bytes:
    """End a rule with a verdict, such as ACCEPT or DROP. A jump or goto also names its chain."""
    fields: Attributes = {nfta.VERDICT_CODE: code}
    if chain:
        fields[nfta.VERDICT_CHAIN] = chain
    operands: Attributes = {
        nfta.IMMEDIATE_DREG: VERDICT_REGISTER,
        nfta.IMMEDIATE_DATA: {nfta.DATA_VERDICT: fields},
    }
    return expression("immediate", operands)


def reject(kind: int) -> bytes:
    """Drop the packet, and answer as a closed port does: WITH_TCP_RESET or WITH_ICMP."""
    return expression("reject", {nfta.REJECT_TYPE: kind, nfta.REJECT_ICMP_CODE: PORT_UNREACHABLE})


def notrack() -> bytes:
    """Keep the packet out of connection tracking, and so out of NAT."""
    return expression("notrack", {})


def overwrite_destination(address: IPv4Address) -> bytes:
    """Change the destination of this packet only. Its checksums are not updated."""
    operands: Attributes = {
        nfta.PAYLOAD_SREG: REGISTER,
        nfta.PAYLOAD_BASE: NETWORK_HEADER,
        nfta.PAYLOAD_OFFSET: DESTINATION_OFFSET,
        nfta.PAYLOAD_LEN: ADDRESS_BYTES,
    }
    return constant(address.packed) + expression("payload", operands)


def snat() -> bytes:
    """Change the source to the address that was loaded last."""
    return expression(
        "nat", {nfta.NAT_TYPE: SNAT, nfta.NAT_FAMILY: IPV4, nfta.NAT_REG_ADDR_MIN: REGISTER}
    )


def masquerade() -> bytes:
    """Change the source to the outgoing interface's address, and a random port."""
    return expression("masq", {nfta.MASQ_FLAGS: RANDOM_PORTS})


def dnat(address: IPv4Address, port: int) -> bytes:
    """Change the destination."""
    load = constant(address.packed) + constant(port.to_bytes(2), PORT_REGISTER)
    operands: Attributes = {
        nfta.NAT_TYPE: DNAT,
        nfta.NAT_FAMILY: IPV4,
        nfta.NAT_REG_ADDR_MIN: REGISTER,
        nfta.NAT_REG_PROTO_MIN: PORT_REGISTER,
    }
    return load + expression("nat", operands)
