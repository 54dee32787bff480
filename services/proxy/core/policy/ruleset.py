"""The nftables table that enforces policies: a few fixed chains, and hash sets that hold the data.

Only the first packet of a connection is checked. The packet's priority is a cursor that walks the
groups of a pod, a linked list in the map `egress` or `ingress`. For each group, every set of grants
(one for each combination of prefix lengths in use) is searched for group, peer and port. A match
sets the cursor to ALLOWED. An address of the pod network that has no list is closed.

The proxy would complete any handshake, so a packet to one of its ports passes only if the client
may reach one of the backends. These are a linked list too; the packet's mark and the connection's
mark hold the backend that is being checked. The chain runs before those that usually set marks,
and resets all three values. A port with too many backends is left to the proxy.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from pybernetes.contracts.policy_table import PODS

from .. import firewall, nft
from ..nft import CT_STATUS, DELETE_RULE, NEW_ELEMENTS, NEW_SET, STATUS_DNAT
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

DELETE_ELEMENTS = 14
JUMP = -3
GOTO = -4
RETURN = -5
META_MARK = 3
CT_MARK = 3
SET_IS_MAP = 0x8
FIRST_FIELD: Final = 8
"""NFT_REG32_00, which overlaps `nft.REGISTER`. The fields of a key are in consecutive registers."""
RESULT: Final = FIRST_FIELD + 8
PRIORITY: Final = -199
"""The chain's hook priority: right after conntrack, before marks are set and before DNAT."""
LOOPBACK_NAME: Final = b"lo\0"
ELEMENTS_PER_MESSAGE: Final = 1_000
"""A message's elements form one netlink attribute, whose length field has 16 bits."""

_ADDRESS, _PROTOCOL, _PORT, _MARK, _CURSOR = 7, 12, 13, 19, 23
"""The nft data type IDs, which `nft list ruleset` uses to print the elements."""
_TYPE_BITS: Final = 6
_FRONT: Final = (_ADDRESS, _PROTOCOL, _PORT)
_SETS: Final[Mapping[str, tuple[tuple[int, ...], int | None]]] = {
    NODES: ((_ADDRESS,), None),
    PODS: ((_ADDRESS, _MARK), None),
    SELF: ((_ADDRESS, _ADDRESS), None),
    FRONTS: (_FRONT, None),
    LARGE_FRONTS: (_FRONT, None),
    NAMED_PORTS: ((_ADDRESS, _CURSOR, _PROTOCOL, _PORT), None),
    NEXT_ADDRESS: ((*_FRONT, _ADDRESS, _MARK), _ADDRESS),
    NEXT_PORT: ((*_FRONT, _ADDRESS, _MARK), _MARK),
    EGRESS: ((_ADDRESS, _CURSOR), _CURSOR),
    INGRESS: ((_ADDRESS, _CURSOR), _CURSOR),
}


class _Field(NamedTuple):
    """A packet field. For `meta` and `ct` expressions, the number is the key."""

    kind: str
    number: int
    mask: bytes = b""

    def load(self, register: int = nft.REGISTER) -> bytes:
        if self.kind == "payload":
            loaded = _PAYLOADS[self.number](register)
        else:
            loaded = nft.expression(self.kind, {1: register, 2: self.number})
        if not self.mask:
            return loaded
        operands: nft.Attributes = {4: {1: self.mask}, 5: {1: bytes(len(self.mask))}}
        bitwise: nft.Attributes = {1: register, 2: register, 3: len(self.mask), **operands}
        return loaded + nft.expression("bitwise", bitwise)

    def store(self, register: int) -> bytes:
        return nft.expression(
            self.kind, {2: self.number, 3 if self.kind == "meta" else 4: register}
        )

    def set(self, value: int) -> bytes:
        return nft.expression("immediate", {1: RESULT, 2: {1: cursor(value)}}) + self.store(RESULT)

    def prefix(self, length: int, bits: int) -> "_Field":
        if length == bits:
            return self
        mask = ((1 << bits) - (1 << bits - length)).to_bytes(bits // 8)
        return self._replace(mask=mask if self.kind == "payload" else mask.ljust(4, b"\0"))


_PAYLOADS: Final = (nft.source, nft.destination, nft.destination_port)
_SOURCE, _DESTINATION, _DESTINATION_PORT = (_Field("payload", each) for each in range(3))
_L4PROTO = _Field("meta", nft.META_L4PROTO)
_POSITION = _Field("meta", nft.META_PRIORITY)
_BACKEND = _Field("meta", META_MARK)
_BACKEND_PORT = _Field("ct", CT_MARK)
_IS_ALLOWED: Final = _POSITION.load() + nft.compare(cursor(ALLOWED))
_IS_DENIED: Final = _POSITION.load() + nft.compare(cursor(ALLOWED), nft.NOT_EQUAL)


def creation(
    table: str, pods: IPv4Network, layout: Layout, elements: Iterable[Element], bridge: str = ""
) -> list[nft.Message]:
    """Return the messages that replace the table. It filters only once the last is applied.

    `bridge` is that of a cluster which is isolated from other machines.
    """
    return [
        *nft.empty_table(table),
        *_definitions(table, pods, layout),
        *_elements(table, NEW_ELEMENTS, elements),
        *_hooks(table, pods, bridge),
    ]


def update(
    table: str, pods: IPv4Network, layout: Layout | None, changes: Changes
) -> list[nft.Message]:
    """Return the messages that update the table. `layout` is None if that has not changed."""
    removed = ((name, key, b"") for name, key, _ in changes.removed)
    return [
        *(() if layout is None else _definitions(table, pods, layout)),
        *_elements(table, DELETE_ELEMENTS, removed),
        *_elements(table, NEW_ELEMENTS, changes.added),
    ]


def _hooks(table: str, pods: IPv4Network, bridge: str) -> Iterator[nft.Message]:
    established = [
        nft.conntrack_state(nft.CT_ESTABLISHED | nft.CT_RELATED) + nft.verdict(nft.ACCEPT)
    ]
    is_local = nft.meta(nft.META_IIFNAME) + nft.compare(LOOPBACK_NAME)
    first = [*established, is_local + nft.verdict(nft.ACCEPT)]
    if bridge:  # other packets to pod IPs are for another bridge, such as kind's, or get dropped
        first += [
            each + _chain_verdict(GOTO, "connection") for each in firewall.arrives_locally(bridge)
        ]
        first.append(nft.destination() + nft.within(pods) + nft.verdict(nft.ACCEPT))
    first.append(_chain_verdict(GOTO, "connection"))
    yield from nft.base_chain(table, "prerouting", "filter", nft.PREROUTING, PRIORITY, first)
    status = _Field("ct", CT_STATUS, cursor(STATUS_DNAT))
    redirected = [
        *established,
        status.load() + nft.compare(bytes(4), nft.NOT_EQUAL) + _chain_verdict(GOTO, "to"),
    ]
    yield from nft.base_chain(table, "forward", "filter", nft.FORWARD, PRIORITY, redirected)


def _definitions(table: str, pods: IPv4Network, layout: Layout) -> Iterator[nft.Message]:
    """Yield the sets and chains; sets that exist are kept, and chains are rewritten."""
    sets = dict(_SETS)
    for shape in sorted(layout.shapes):
        ports = () if shape.port_bits < 0 else (_PROTOCOL, _PORT)
        sets[_name(shape)] = ((_CURSOR, _ADDRESS, *ports), None)
    for number, (name, (key, value)) in enumerate(sets.items()):
        key_type = reduce(lambda whole, each: whole << _TYPE_BITS | each, key)
        content: nft.Attributes = {1: table, 2: name, 4: key_type, 5: 4 * len(key), 10: number}
        mapped: nft.Attributes = {} if value is None else {3: SET_IS_MAP, 6: value, 7: 4}
        yield NEW_SET, nft.CREATE, content | mapped
    chains = _chains(pods, layout)
    for name in chains:
        yield nft.NEW_CHAIN, nft.CREATE, {1: table, 3: name}
        yield DELETE_RULE, 0, {1: table, 2: name}
    for name, rules in chains.items():
        yield from (nft.rule(table, name, each) for each in rules)


def _chains(pods: IPv4Network, layout: Layout) -> dict[str, list[bytes]]:
    accept = nft.verdict(nft.ACCEPT)
    drop = nft.verdict(nft.DROP)
    front = (_DESTINATION, _L4PROTO, _DESTINATION_PORT)
    no_backend = _BACKEND.set(0) + _BACKEND_PORT.set(0)
    next_backend = (
        _key(*front, _BACKEND, _BACKEND_PORT)
        + _map(NEXT_ADDRESS, _BACKEND)
        + _map(NEXT_PORT, _BACKEND_PORT)
    )
    chains = {
        "connection": [
            _in(FRONTS, *front) + _chain_verdict(GOTO, "service"),
            _in(LARGE_FRONTS, *front) + accept,
            _chain_verdict(JUMP, "direct_egress"),
            _IS_DENIED + drop,
            _chain_verdict(GOTO, "to"),
        ],
        "to": [
            _in(NODES, _SOURCE) + accept,
            _chain_verdict(JUMP, "direct_ingress"),
            _IS_DENIED + drop,
        ],
        "service": [
            no_backend,
            *[next_backend + _chain_verdict(JUMP, "backend")] * layout.backends_per_front,
            drop,
        ],
        "backend": [
            _in(SELF, _SOURCE, _BACKEND) + _POSITION.set(ALLOWED) + no_backend + accept,
            _chain_verdict(JUMP, "backend_egress"),
            _IS_ALLOWED + _chain_verdict(JUMP, "backend_ingress"),
            _IS_ALLOWED + no_backend + accept,
        ],
    }
    for kind, server, port in (
        ("direct", _DESTINATION, _DESTINATION_PORT),
        ("backend", _BACKEND, _BACKEND_PORT),
    ):
        for direction, pod, peer in ((EGRESS, _SOURCE, server), (INGRESS, server, _SOURCE)):
            name = f"{kind}_{direction}"
            shapes = sorted(each for each in layout.shapes if each.direction == direction)
            chains[name] = _walk(direction, pod, pods, f"{name}_grants", layout.groups_per_pod)
            chains[f"{name}_grants"] = [_grant(each, pod, peer, port) for each in shapes]
    return chains


def _walk(direction: str, pod: _Field, pods: IPv4Network, grants: str, steps: int) -> list[bytes]:
    """Return a chain that leaves the cursor at ALLOWED if one end allows the connection."""
    return_verdict = nft.verdict(RETURN)
    network = pod.prefix(pods.prefixlen, ADDRESS_BITS)
    step = (
        _key(pod, _POSITION)
        + _map(direction, _POSITION)
        + _IS_DENIED
        + _chain_verdict(JUMP, grants)
    )
    return [
        _POSITION.set(ALLOWED),
        network.load() + nft.compare(pods.network_address.packed, nft.NOT_EQUAL) + return_verdict,
        _in(NODES, pod) + return_verdict,
        _POSITION.set(START),
        *[step, _IS_ALLOWED + return_verdict] * steps,
    ]


def _grant(shape: Shape, pod: _Field, peer: _Field, port: _Field) -> bytes:
    fields = [_POSITION, peer.prefix(shape.address_bits, ADDRESS_BITS)]
    if shape.port_bits >= 0:
        fields += [_L4PROTO, port.prefix(shape.port_bits, PORT_BITS)]
    named_port_match = (
        _in(NAMED_PORTS, pod, _POSITION, _L4PROTO, port) if shape.port_bits == BY_NAME else b""
    )
    return (
        named_port_match + _in(_name(shape), *fields) + _POSITION.set(ALLOWED) + nft.verdict(RETURN)
    )


def _name(name: Shape | str) -> str:
    if isinstance(name, str):
        return name
    ports = {ANY_PROTOCOL: "any", BY_NAME: "named"}.get(name.port_bits, name.port_bits)
    return f"{name.direction}_{name.address_bits}_{ports}"


def _key(*fields: _Field) -> bytes:
    return b"".join(each.load(register) for register, each in enumerate(fields, FIRST_FIELD))


def _in(name: str, *fields: _Field) -> bytes:
    return _key(*fields) + nft.expression("lookup", {1: name, 2: FIRST_FIELD})


def _map(name: str, to: _Field) -> bytes:
    """Look up the last loaded key in a map; on a match, store the value."""
    return nft.expression("lookup", {1: name, 2: FIRST_FIELD, 3: RESULT}) + to.store(RESULT)


def _chain_verdict(code: int, chain: str) -> bytes:
    return nft.expression("immediate", {1: nft.VERDICT_REGISTER, 2: {2: {1: code, 2: chain}}})


def _elements(table: str, kind: int, elements: Iterable[Element]) -> Iterator[nft.Message]:
    by_set: dict[Shape | str, list[tuple[bytes, bytes]]] = {}
    for name, key, value in elements:
        by_set.setdefault(name, []).append((key, value))
    flags = nft.CREATE if kind == NEW_ELEMENTS else 0
    for name, pairs in by_set.items():
        for first in range(0, len(pairs), ELEMENTS_PER_MESSAGE):
            encoded = _encode(pairs[first : first + ELEMENTS_PER_MESSAGE])
            yield kind, flags, {1: table, 2: _name(name), 3: encoded}


def _encode(pairs: Sequence[tuple[bytes, bytes]]) -> bytes:
    """All elements of a set have the same headers, so only the first is encoded in full."""
    key, value = pairs[0]
    sample = nft.encode({1: {1: {1: key}, 2: {1: value}} if value else {1: {1: key}}})
    key_at = len(nft.encode({1: {1: {1: b""}}}))
    head = sample[:key_at]
    middle = sample[key_at + len(key) : len(sample) - len(value)]
    return b"".join([head + key + middle + value for key, value in pairs])
