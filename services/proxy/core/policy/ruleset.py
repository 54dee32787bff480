"""The nftables table that enforces NetworkPolicies: a few fixed chains, and sets with the data.

The sets are filled by `compiler.py`, so most policy changes touch no rule. Only the first packet of
a connection is checked.

nftables has neither variables nor loops. So fields of the packet serve as variables, lists are
linked through maps, and a loop is the same rule repeated as often as the longest list needs.

For a connection to a pod, the client's egress and then the server's ingress are checked:

1. The packet's priority is the cursor (see `elements`). It walks the pod's groups, which are a
   linked list in the map `egress` or `ingress`.
2. For each group, every set of grants is searched for group, peer and port. There is one set for
   each `Shape` in use.
3. A match sets the cursor to ALLOWED. With any other value at the end, the packet is dropped. So an
   address of the pod network that has no list is closed.

For a connection to a frontend, the proxy would complete any handshake. So the packet passes only if
the client may reach one of the backends. These are a linked list too; the packet's mark and the
connection's mark hold the address and port that are being checked. A frontend with too many
backends is left to the proxy.

The table borrows the priority and both marks, and resets them to 0 (ALLOWED is 0). It runs before
the tables that usually set marks.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from pybernetes.contracts.policy_table import PODS

from .. import firewall, nft, nfta
from ..nft import (
    ADDRESS_TYPE,
    CT_STATUS,
    DELETE_RULE,
    ELEMENTS_PER_MESSAGE,
    FIELD_BYTES,
    FIRST_KEY_REGISTER,
    GOTO,
    JUMP,
    NEW_ELEMENTS,
    NEW_SET,
    PORT_TYPE,
    PROTOCOL_TYPE,
    RETURN,
    STATUS_DNAT,
)
from .compiler import Layout
from .elements import (
    ALLOWED,
    ANY_PROTOCOL,
    BY_NAME,
    FRONTS,
    LARGE_FRONTS,
    NAMED_PORTS,
    NEXT_ADDRESS,
    NEXT_PORT,
    NODES,
    SELF,
    START,
    Changes,
    Element,
    Shape,
    cursor,
)
from .model import ADDRESS_BITS, EGRESS, INGRESS, PORT_BITS

# Constants of nftables that only this table needs.
DELETE_ELEMENTS = 14
META_MARK = 3
CT_MARK = 3
SET_IS_MAP = 0x8

RESULT_REGISTER: Final = FIRST_KEY_REGISTER + 8
"""The register for a value that is about to be stored; it lies beyond the longest key."""
PRIORITY: Final = -199
"""The chain's hook priority: right after conntrack, before marks are set and before DNAT."""
LOOPBACK_NAME: Final = b"lo\0"

# Two more of nft's data types.
_MARK_TYPE: Final = 19
_CURSOR_TYPE: Final = 23
_FRONT_TYPES: Final = (ADDRESS_TYPE, PROTOCOL_TYPE, PORT_TYPE)


class _SetType(NamedTuple):
    """The data types of a set: those of its key's fields, and that of its value if it is a map."""

    key: tuple[int, ...]
    value: int | None = None


_SETS: Final[Mapping[str, _SetType]] = {
    NODES: _SetType(key=(ADDRESS_TYPE,)),
    # The pods whose policies are enforced: IP and checksum of the UID. No rule uses this set.
    PODS: _SetType(key=(ADDRESS_TYPE, _MARK_TYPE)),
    SELF: _SetType(key=(ADDRESS_TYPE, ADDRESS_TYPE)),
    FRONTS: _SetType(key=_FRONT_TYPES),
    LARGE_FRONTS: _SetType(key=_FRONT_TYPES),
    NAMED_PORTS: _SetType(key=(ADDRESS_TYPE, _CURSOR_TYPE, PROTOCOL_TYPE, PORT_TYPE)),
    NEXT_ADDRESS: _SetType(key=(*_FRONT_TYPES, ADDRESS_TYPE, _MARK_TYPE), value=ADDRESS_TYPE),
    NEXT_PORT: _SetType(key=(*_FRONT_TYPES, ADDRESS_TYPE, _MARK_TYPE), value=_MARK_TYPE),
    EGRESS: _SetType(key=(ADDRESS_TYPE, _CURSOR_TYPE), value=_CURSOR_TYPE),
    INGRESS: _SetType(key=(ADDRESS_TYPE, _CURSOR_TYPE), value=_CURSOR_TYPE),
}
"""The sets and maps that exist whatever the policies are."""


class _Field(NamedTuple):
    """A field of the packet or its connection. The methods return parts of rules."""

    kind: str
    """The nftables expression that reads it: "payload", "meta" or "ct"."""
    number: int
    """The expression's key; for "payload", an index into `_PAYLOAD_LOADERS`."""
    mask: bytes = b""

    def load(self, register: int = nft.REGISTER) -> bytes:
        """Copy the field to a register, and apply its mask."""
        if self.kind == "payload":
            loaded = _PAYLOAD_LOADERS[self.number](register)
        elif self.kind == "meta":
            loaded = nft.meta(self.number, register)
        else:
            loaded = nft.conntrack(self.number, register)
        return loaded + nft.masked(self.mask, register) if self.mask else loaded

    def store(self, register: int) -> bytes:
        """Copy a register to the field."""
        if self.kind == "meta":
            return nft.expression("meta", {nfta.META_KEY: self.number, nfta.META_SREG: register})
        return nft.expression("ct", {nfta.CT_KEY: self.number, nfta.CT_SREG: register})

    def set(self, value: int) -> bytes:
        """Set the field to a constant. `cursor` encodes any number as a register's four bytes."""
        return nft.constant(cursor(value), RESULT_REGISTER) + self.store(RESULT_REGISTER)

    def prefix(self, length: int, bits: int) -> _Field:
        """Return this field of `bits` bits, masked to the first `length` of them."""
        if length == bits:
            return self
        # For example, the first 24 of 32 bits give ff ff ff 00.
        mask = ((1 << bits) - (1 << (bits - length))).to_bytes(bits // 8)
        if self.kind != "payload":
            mask = mask.ljust(FIELD_BYTES, b"\0")  # a mark has four bytes, even if it holds a port
        return self._replace(mask=mask)


_PAYLOAD_LOADERS: Final = (nft.source, nft.destination, nft.destination_port)
_SOURCE = _Field("payload", _PAYLOAD_LOADERS.index(nft.source))
_DESTINATION = _Field("payload", _PAYLOAD_LOADERS.index(nft.destination))
_DESTINATION_PORT = _Field("payload", _PAYLOAD_LOADERS.index(nft.destination_port))
_L4PROTO = _Field("meta", nft.META_L4PROTO)
# The three borrowed fields: the cursor's position, and the backend that is being checked.
_CURSOR = _Field("meta", nft.META_PRIORITY)
_BACKEND_ADDRESS = _Field("meta", META_MARK)
_BACKEND_PORT = _Field("ct", CT_MARK)
_IS_ALLOWED: Final = _CURSOR.load() + nft.compare(cursor(ALLOWED))
_IS_NOT_ALLOWED: Final = _CURSOR.load() + nft.compare(cursor(ALLOWED), nft.NOT_EQUAL)


def creation(
    table: str, pod_cidr: IPv4Network, layout: Layout, elements: Iterable[Element], bridge: str = ""
) -> list[nft.Message]:
    """Return the messages that replace the table. It filters only once the last is applied.

    `bridge` names the pods' bridge if the cluster is isolated from other machines; else it is "".
    """
    return [
        *nft.empty_table(table),
        *_definitions(table, pod_cidr, layout),
        *_element_messages(table, NEW_ELEMENTS, elements),
        *_hooks(table, pod_cidr, bridge),
    ]


def update(
    table: str, pod_cidr: IPv4Network, layout: Layout | None, changes: Changes
) -> list[nft.Message]:
    """Return the messages that update the table. `layout` is None if that has not changed."""
    removed = ((name, key, b"") for name, key, _ in changes.removed)
    return [
        *(() if layout is None else _definitions(table, pod_cidr, layout)),
        *_element_messages(table, DELETE_ELEMENTS, removed),
        *_element_messages(table, NEW_ELEMENTS, changes.added),
    ]


def _hooks(table: str, pod_cidr: IPv4Network, bridge: str) -> Iterator[nft.Message]:
    """Yield the base chains, through which new connections enter the other chains."""
    accept = nft.verdict(nft.ACCEPT)
    accept_established = nft.conntrack_state(nft.CT_ESTABLISHED | nft.CT_RELATED) + accept
    from_loopback = nft.meta(nft.META_IIFNAME) + nft.compare(LOOPBACK_NAME)
    check_connection = nft.verdict(GOTO, "connection")
    prerouting = [accept_established, from_loopback + accept]
    if bridge:  # other packets to pod IPs are for another bridge, such as kind's, or get dropped
        prerouting += [match + check_connection for match in firewall.arrives_locally(bridge)]
        prerouting.append(nft.destination() + nft.within(pod_cidr) + accept)
    prerouting.append(check_connection)
    yield from nft.base_chain(table, "prerouting", "filter", nft.PREROUTING, PRIORITY, prerouting)

    # DNAT comes after that check, so the new destination's ingress is checked again.
    dnat_bit = _Field("ct", CT_STATUS, mask=cursor(STATUS_DNAT))
    is_redirected = dnat_bit.load() + nft.compare(bytes(FIELD_BYTES), nft.NOT_EQUAL)
    forward = [accept_established, is_redirected + nft.verdict(GOTO, "to")]
    yield from nft.base_chain(table, "forward", "filter", nft.FORWARD, PRIORITY, forward)


def _definitions(table: str, pod_cidr: IPv4Network, layout: Layout) -> Iterator[nft.Message]:
    """Yield the sets and chains; sets that exist are kept, and chains are rewritten."""
    yield from _set_definitions(table, layout)
    yield from _chain_definitions(table, pod_cidr, layout)


def _set_definitions(table: str, layout: Layout) -> Iterator[nft.Message]:
    """Yield the messages that create the fixed sets, and a set of grants for each shape."""
    sets = dict(_SETS)
    for shape in sorted(layout.shapes):
        ports = (PROTOCOL_TYPE, PORT_TYPE) if shape.has_port_in_key else ()
        sets[_set_name(shape)] = _SetType(key=(_CURSOR_TYPE, ADDRESS_TYPE, *ports))
    for set_id, (name, (field_types, value_type)) in enumerate(sets.items()):
        definition = nft.set_definition(table, name, field_types, set_id)
        if value_type is not None:
            definition[nfta.SET_FLAGS] = SET_IS_MAP
            definition[nfta.SET_DATA_TYPE] = value_type
            definition[nfta.SET_DATA_LEN] = FIELD_BYTES
        yield NEW_SET, nft.CREATE, definition


def _chain_definitions(table: str, pod_cidr: IPv4Network, layout: Layout) -> Iterator[nft.Message]:
    """Yield the messages that create the chains and replace their rules."""
    chains = _chains(pod_cidr, layout)
    for name in chains:  # all are created and emptied first, as their rules jump to each other
        yield nft.NEW_CHAIN, nft.CREATE, {nfta.CHAIN_TABLE: table, nfta.CHAIN_NAME: name}
        yield DELETE_RULE, 0, {nfta.RULE_TABLE: table, nfta.RULE_CHAIN: name}
    for name, rules in chains.items():
        yield from (nft.rule(table, name, rule) for rule in rules)


def _chains(pod_cidr: IPv4Network, layout: Layout) -> dict[str, list[bytes]]:
    """Return the rules of each chain, by its name."""
    accept = nft.verdict(nft.ACCEPT)
    drop = nft.verdict(nft.DROP)
    front = (_DESTINATION, _L4PROTO, _DESTINATION_PORT)
    clear_backend = _BACKEND_ADDRESS.set(0) + _BACKEND_PORT.set(0)
    next_backend = (
        _load_key(*front, _BACKEND_ADDRESS, _BACKEND_PORT)
        + _map_into(NEXT_ADDRESS, _BACKEND_ADDRESS)
        + _map_into(NEXT_PORT, _BACKEND_PORT)
    )
    chains = {
        # The entry: pass a frontend's packets on, and check the client's egress for all others.
        "connection": [
            _is_in_set(NODES, _SOURCE) + accept,  # no policy applies to a node
            _is_in_set(FRONTS, *front) + nft.verdict(GOTO, "service"),
            _is_in_set(LARGE_FRONTS, *front) + accept,
            nft.verdict(JUMP, "direct_egress"),
            _IS_NOT_ALLOWED + drop,
            nft.verdict(GOTO, "to"),
        ],
        # Check the ingress of the packet's destination. Nodes may reach every pod.
        "to": [
            _is_in_set(NODES, _SOURCE) + accept,
            nft.verdict(JUMP, "direct_ingress"),
            _IS_NOT_ALLOWED + drop,
        ],
        # Try each backend of a frontend, and drop the packet if none has accepted it.
        "service": [
            clear_backend,
            *[next_backend + nft.verdict(JUMP, "backend")] * layout.backends_per_front,
            drop,
        ],
        # Accept the packet if the client may reach the current backend.
        "backend": [
            _is_in_set(SELF, _SOURCE, _BACKEND_ADDRESS)
            + _CURSOR.set(ALLOWED)
            + clear_backend
            + accept,
            nft.verdict(JUMP, "backend_egress"),
            _IS_ALLOWED + nft.verdict(JUMP, "backend_ingress"),
            _IS_ALLOWED + clear_backend + accept,
        ],
    }
    return chains | _policy_chains(pod_cidr, layout)


def _policy_chains(pod_cidr: IPv4Network, layout: Layout) -> dict[str, list[bytes]]:
    """Return the chains that check one direction, such as `direct_egress` and `backend_ingress`.

    In the `direct` chains the server is the packet's destination. In the `backend` chains it is the
    backend that is being checked.
    """
    chains: dict[str, list[bytes]] = {}
    for kind, server, port in (
        ("direct", _DESTINATION, _DESTINATION_PORT),
        ("backend", _BACKEND_ADDRESS, _BACKEND_PORT),
    ):
        for direction, pod, peer in ((EGRESS, _SOURCE, server), (INGRESS, server, _SOURCE)):
            name = f"{kind}_{direction}"
            shapes = sorted(shape for shape in layout.shapes if shape.direction == direction)
            chains[name] = _walk_groups(
                direction, pod, pod_cidr, f"{name}_grants", layout.groups_per_pod
            )
            chains[f"{name}_grants"] = [_grant_rule(shape, pod, peer, port) for shape in shapes]
    return chains


def _walk_groups(
    direction: str, pod: _Field, pod_cidr: IPv4Network, grants_chain: str, groups_max: int
) -> list[bytes]:
    """Return a chain that leaves the cursor at ALLOWED if `pod` allows the connection.

    It calls `grants_chain` for each of the pod's groups. In Python, the loop would be:

        cursor = START
        for _ in range(groups_max):
            if (pod, cursor) in next_group:
                cursor = next_group[pod, cursor]
                if cursor != ALLOWED:
                    grants_chain()  # sets the cursor to ALLOWED on a match
            if cursor == ALLOWED:
                return
    """
    return_verdict = nft.verdict(RETURN)
    network = pod.prefix(pod_cidr.prefixlen, ADDRESS_BITS)
    step = (
        _load_key(pod, _CURSOR)
        + _map_into(direction, _CURSOR)
        + _IS_NOT_ALLOWED
        + nft.verdict(JUMP, grants_chain)
    )
    return [
        # Addresses outside the pod network, and those of nodes, have no policies.
        _CURSOR.set(ALLOWED),
        network.load()
        + nft.compare(pod_cidr.network_address.packed, nft.NOT_EQUAL)
        + return_verdict,
        _is_in_set(NODES, pod) + return_verdict,
        _CURSOR.set(START),
        *[step, _IS_ALLOWED + return_verdict] * groups_max,
    ]


def _grant_rule(shape: Shape, pod: _Field, peer: _Field, port: _Field) -> bytes:
    """Return the rule that sets the cursor to ALLOWED if the set of this shape has a match."""
    fields = [_CURSOR, peer.prefix(shape.address_bits, ADDRESS_BITS)]
    if shape.has_port_in_key:
        fields += [_L4PROTO, port.prefix(shape.port_bits, PORT_BITS)]
    # A named port has a different number in each pod, so it needs a lookup of its own.
    named_port_match = (
        _is_in_set(NAMED_PORTS, pod, _CURSOR, _L4PROTO, port) if shape.port_bits == BY_NAME else b""
    )
    return (
        named_port_match
        + _is_in_set(_set_name(shape), *fields)
        + _CURSOR.set(ALLOWED)
        + nft.verdict(RETURN)
    )


def _set_name(set_id: Shape | str) -> str:
    """Return a set's name in nftables, such as `ingress_24_16` for a shape."""
    if isinstance(set_id, str):
        return set_id
    ports = {ANY_PROTOCOL: "any", BY_NAME: "named"}.get(set_id.port_bits, set_id.port_bits)
    return f"{set_id.direction}_{set_id.address_bits}_{ports}"


def _load_key(*fields: _Field) -> bytes:
    """Load the fields into consecutive registers, as the key for a lookup."""
    return b"".join(
        field.load(register) for register, field in enumerate(fields, FIRST_KEY_REGISTER)
    )


def _is_in_set(name: str, *fields: _Field) -> bytes:
    """Match if the set has an element that consists of these fields."""
    return _load_key(*fields) + nft.in_set(name, FIRST_KEY_REGISTER)


def _map_into(name: str, field: _Field) -> bytes:
    """Look up the last loaded key in a map; on a match, store the value."""
    operands: nft.Attributes = {
        nfta.LOOKUP_SET: name,
        nfta.LOOKUP_SREG: FIRST_KEY_REGISTER,
        nfta.LOOKUP_DREG: RESULT_REGISTER,
    }
    return nft.expression("lookup", operands) + field.store(RESULT_REGISTER)


def _element_messages(
    table: str, message_type: int, elements: Iterable[Element]
) -> Iterator[nft.Message]:
    """Yield the messages that add or delete elements."""
    by_set: dict[Shape | str, list[tuple[bytes, bytes]]] = {}
    for name, key, value in elements:
        by_set.setdefault(name, []).append((key, value))
    flags = nft.CREATE if message_type == NEW_ELEMENTS else 0
    for name, pairs in by_set.items():
        for first in range(0, len(pairs), ELEMENTS_PER_MESSAGE):
            encoded = _encode_elements(pairs[first : first + ELEMENTS_PER_MESSAGE])
            yield message_type, flags, nft.element_list(table, _set_name(name), encoded)


def _encode_elements(pairs: Sequence[tuple[bytes, bytes]]) -> bytes:
    """Encode the keys and values of one set.

    All its elements have the same headers. For speed, these are cut out of the first and reused.
    """
    # An encoded element is: key header, key, value header, value.
    first_key, first_value = pairs[0]
    sample = nft.encode(nft.element(first_key, first_value))
    key_offset = len(nft.encode(nft.element(b"")))
    key_header = sample[:key_offset]
    value_header = sample[key_offset + len(first_key) : len(sample) - len(first_value)]
    return b"".join([key_header + key + value_header + value for key, value in pairs])
