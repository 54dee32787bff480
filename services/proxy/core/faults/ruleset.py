"""The nftables table that drops the packets between sides that are cut.

It sees every packet that enters or leaves a pod (`linux.bridge_filter` says how): those from the
bridge before NAT, and those to the bridge after it. So it sees the addresses that the pods see, and
needs no conntrack. ARP passes.

One end of such a packet is always in a node's network. The rules go through four steps:

1. Accept the relay's spared legs, and what passes between the host and a node agent.
2. If the other end is a landmark, drop the packet if the landmark's side is cut from the node.
3. Drop the packets of the nodes that are down.
4. For each isolation, drop the packets that cross it.

Nodes are elements of sets, so the number of rules does not depend on the size of a fault.

The SYNs and datagrams of the host's own programs are also checked before NAT, without the spared
legs. Such a program can get the port of a leg that has closed, also while the proxy is down. It
would then pass as that leg, or take the address of the leg's client from conntrack.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network, collapse_addresses
from typing import Final, NamedTuple

from pybernetes.contracts.node_faults import OUTSIDE, Fault, Kind

from .. import nft, nfta
from ..firewall import INTERFACE_PREFIX, SPARED_PRIORITY, TCP_PROTOCOL, TUNNEL_PREFIX, UDP_PROTOCOL
from ..table import TCP, UDP, Backend, Front
from .cuts import NO_SIDE, Cuts

CUTS_CHAIN: Final = "cuts"
"""Accepts a packet, or returns to its caller if the packet is cut."""
BRIDGE_CHAIN: Final = "from_or_to_bridge"
HOST_CHAIN: Final = "from_host"
SPARED: Final = "spared"
BEFORE_NAT: Final = nft.PRIORITY_RAW
AFTER_NAT: Final = nft.PRIORITY_SNAT + 100
SINK: Final = IPv4Address("127.0.255.254")
"""Where the host's own packets go in order to vanish, and are dropped on arrival.

To drop them on their way out would give their sender an error.
"""

_META_PKTTYPE: Final = 19
_UNICAST: Final = b"\0"
_NODE_UPLINK: Final = b"eth0\0"
_TCP_FLAGS_OFFSET: Final = 13
_SYN: Final = b"\x02"
_SYN_AND_ACK: Final = b"\x12"
_PROTOCOL_NUMBERS: Final = {TCP: TCP_PROTOCOL, UDP: UDP_PROTOCOL}
_FRONT_TYPES: Final = (nft.ADDRESS_TYPE, nft.PROTOCOL_TYPE, nft.PORT_TYPE)
_ACCEPT: Final = nft.verdict(nft.ACCEPT)
_DROP: Final = nft.verdict(nft.DROP)
_CUT: Final = nft.verdict(nft.RETURN)
_ACCEPT_UNLESS_CUT: Final = nft.verdict(nft.JUMP, CUTS_CHAIN)
_SEND_TO_SINK: Final = nft.notrack() + nft.overwrite_destination(SINK) + _ACCEPT


class SparedLeg(NamedTuple):
    """A connection from the relay to a backend, which passes although its ends seem to be cut.

    For example, a pod that reaches itself through a Service sees the host's address as the source.
    """

    source: Front
    backend: Backend


class _End(NamedTuple):
    """The source or the destination of a packet. Each function loads a value into a register."""

    address: Callable[[int], bytes]
    port: Callable[[int], bytes]

    def is_in(self, name: str, *, is_negated: bool = False) -> bytes:
        """Match by a set of networks."""
        return self.address(nft.REGISTER) + nft.in_set(name, is_negated=is_negated)

    def is_at(self, name: str) -> bytes:
        """Match by a set of fronts."""
        return _key_is_in(name, self.address, _load_protocol, self.port)


_SOURCE: Final = _End(nft.source, nft.source_port)
_DESTINATION: Final = _End(nft.destination, nft.destination_port)
_DIRECTIONS: Final = ((_SOURCE, _DESTINATION), (_DESTINATION, _SOURCE))


class _Sets:
    """Collects the messages that create a table's sets."""

    def __init__(self, table: str, cuts: Cuts) -> None:
        self.messages: list[nft.Message] = []
        self._table = table
        self._networks_by_node = cuts.faults.networks
        self._names: dict[tuple[IPv4Network, ...], str] = {}

    def of_nodes(self, nodes: Iterable[str]) -> str:
        """Return the name of a set with the networks of these nodes."""
        return self.of_networks(
            IPv4Network(cidr) for node in nodes for cidr in self._networks_by_node.get(node, ())
        )

    def of_networks(self, networks: Iterable[IPv4Network]) -> str:
        """Return the name of a set with these networks."""
        collapsed = tuple(collapse_addresses(networks))
        if collapsed not in self._names:
            name = self._names[collapsed] = f"networks{len(self._names)}"
            self._define(name, (nft.ADDRESS_TYPE,), nft.SET_HAS_INTERVALS)
            self.messages += _additions(self._table, name, list(map(_interval, collapsed)))
        return self._names[collapsed]

    def of_fronts(self, fronts: Iterable[Front]) -> str:
        """Return the name of a new set with these fronts."""
        name = f"fronts{len(self.messages)}"
        self._define(name, _FRONT_TYPES)
        elements = [nft.encode(nft.element(_front_key(front))) for front in sorted(fronts)]
        self.messages += _additions(self._table, name, elements)
        return name

    def add_spared(self, legs: Collection[SparedLeg]) -> None:
        """Create the set SPARED."""
        self._define(SPARED, (*_FRONT_TYPES, nft.ADDRESS_TYPE, nft.PORT_TYPE))
        self.messages += sparing(self._table, legs)

    def _define(self, name: str, field_types: Sequence[int], flags: int = 0) -> None:
        definition = nft.set_definition(self._table, name, field_types, set_id=len(self.messages))
        self.messages.append((nft.NEW_SET, nft.CREATE, {**definition, nfta.SET_FLAGS: flags}))


def creation(
    table: str, cuts: Cuts, spared: Collection[SparedLeg] = (), *, may_rewrite: bool = False
) -> list[nft.Message]:
    """Return the messages that replace the table.

    `may_rewrite` says whether the kernel accepts `rewriting_trial`. Without it, a program in the
    bridge's namespace gets EPERM for a datagram that is dropped.
    """
    sets = _Sets(table, cuts)
    sets.add_spared(spared)
    rules = [
        *_agent_rules(cuts, sets),
        *_landmark_rules(cuts, sets),
        *_fault_rules(cuts.faults.faults, sets),
        _ACCEPT,
    ]
    services = sets.of_networks(cuts.landmarks.services)
    drop_silently = _SEND_TO_SINK if may_rewrite else _DROP
    return [
        *nft.empty_table(table),
        *sets.messages,
        *_chain(table, CUTS_CHAIN, rules),
        *_chain(table, BRIDGE_CHAIN, [*_spared_rules(), _ACCEPT_UNLESS_CUT, _DROP]),
        *_chain(table, HOST_CHAIN, [_ACCEPT_UNLESS_CUT, drop_silently]),
        *_bridge_hooks(table),
        *_host_hook(table, services),
    ]


def broadcast_filter(table: str, cuts: Cuts, node_ip: str) -> list[nft.Message]:
    """Return the messages that replace a node network's table; none if it needs no table.

    That table drops the broadcasts and multicasts of the sides that are cut from the node.
    """
    if not any(fault.kind is Kind.ISOLATE for fault in cuts.faults.faults):
        return []  # a node that is down neither sends nor reads them
    sets = _Sets(table, cuts)
    side = cuts.owner_of(node_ip)
    named_nodes = cuts.faults.networks
    cut_nodes = [node for node in named_nodes if cuts.is_cut(side, node)]
    senders = [_SOURCE.is_in(sets.of_nodes(cut_nodes))] if cut_nodes else []
    if cuts.is_cut(side, OUTSIDE):  # and so from the nodes that no fault names
        senders.append(_SOURCE.is_in(sets.of_nodes(named_nodes), is_negated=True))
    if not senders:
        return []
    is_from_bridge = nft.meta(nft.META_IIFNAME) + nft.compare(_NODE_UPLINK)
    is_broadcast = nft.meta(_META_PKTTYPE) + nft.compare(_UNICAST, nft.NOT_EQUAL)
    rules = [is_from_bridge + is_broadcast + is_sender + _DROP for is_sender in senders]
    chain = nft.base_chain(table, "prerouting", "filter", nft.PREROUTING, BEFORE_NAT, rules)
    return [*nft.empty_table(table), *sets.messages, *chain]


def rewriting_trial(table: str) -> list[nft.Message]:
    """Return messages that change nothing, and fail unless rules may write to packets."""
    chain = _chain(table, HOST_CHAIN, [_SEND_TO_SINK])
    return [*nft.empty_table(table), *chain, *nft.deletion(table)]


def sparing(table: str, legs: Collection[SparedLeg]) -> list[nft.Message]:
    """Return the messages that add spared legs to the table."""
    keys = (
        _front_key(source) + IPv4Address(backend.address).packed + _port_field(backend.port)
        for source, backend in sorted(legs)
    )
    return _additions(table, SPARED, [nft.encode(nft.element(key)) for key in keys])


def _chain(table: str, name: str, rules: Iterable[bytes]) -> Iterator[nft.Message]:
    yield nft.NEW_CHAIN, nft.CREATE, {nfta.CHAIN_TABLE: table, nfta.CHAIN_NAME: name}
    yield from (nft.rule(table, name, rule) for rule in rules)


def _bridge_hooks(table: str) -> Iterator[nft.Message]:
    """Yield the base chains that send the bridge's packets to BRIDGE_CHAIN."""
    check = nft.verdict(nft.GOTO, BRIDGE_CHAIN)
    is_for_sink = nft.destination() + nft.compare(SINK.packed)
    incoming = [_is_bridge(nft.META_IIFNAME) + check, is_for_sink + _DROP]
    yield from nft.base_chain(table, "prerouting", "filter", nft.PREROUTING, BEFORE_NAT, incoming)
    outgoing = [_is_bridge(nft.META_OIFNAME) + check]
    yield from nft.base_chain(table, "postrouting", "filter", nft.POSTROUTING, AFTER_NAT, outgoing)


def _host_hook(table: str, services: str) -> list[nft.Message]:
    """Return the base chain that sends the SYNs and datagrams of host programs to HOST_CHAIN.

    `services` names the set of the Service networks.
    """
    # The priorities that stand for client IPs are higher still.
    is_leg = nft.priority_as_address() + nft.compare(SPARED_PRIORITY.to_bytes(4), nft.AT_LEAST)
    syn_and_ack = nft.transport_bytes(_TCP_FLAGS_OFFSET, length=1) + nft.masked(_SYN_AND_ACK)
    is_no_syn = nft.protocol(TCP_PROTOCOL) + syn_and_ack + nft.compare(_SYN, nft.NOT_EQUAL)
    rules = [
        is_leg + _ACCEPT,
        is_no_syn + _ACCEPT,
        _SOURCE.is_in(services) + _ACCEPT,  # a response of the proxy, whose source NAT may change
        _is_bridge(nft.META_OIFNAME) + nft.verdict(nft.GOTO, HOST_CHAIN),
    ]
    return nft.base_chain(table, "output", "route", nft.OUTPUT, BEFORE_NAT, rules)


def _is_bridge(interface: int) -> bytes:
    """Match if a packet's META_IIFNAME or META_OIFNAME is one of our bridges."""
    is_no_tunnel = nft.compare(TUNNEL_PREFIX.encode(), nft.NOT_EQUAL)
    return nft.meta(interface) + nft.compare(INTERFACE_PREFIX) + is_no_tunnel


def _spared_rules() -> Iterator[bytes]:
    for one, other in _DIRECTIONS:
        leg = (one.address, _load_protocol, one.port, other.address, other.port)
        yield _key_is_in(SPARED, *leg) + _ACCEPT


def _agent_rules(cuts: Cuts, sets: _Sets) -> Iterator[bytes]:
    host = sets.of_networks(map(IPv4Network, cuts.landmarks.host_ips))
    agents = sets.of_fronts(cuts.landmarks.agents)
    for one, other in _DIRECTIONS:
        yield one.is_in(host) + other.is_at(agents) + _ACCEPT


def _landmark_rules(cuts: Cuts, sets: _Sets) -> Iterator[bytes]:
    landmarks = cuts.landmarks
    # Each entry has the match, the set with some landmarks, and their side.
    groups = []
    for side in sorted(set(landmarks.fronts.values())):
        fronts = (front for front, its_side in landmarks.fronts.items() if its_side == side)
        groups.append((sets.of_fronts(fronts), side, True))
    groups.append((sets.of_networks(map(IPv4Network, landmarks.host_ips)), OUTSIDE, False))
    groups.append((sets.of_networks(landmarks.services), NO_SIDE, False))
    for name, side, has_ports in groups:
        cut_nodes = sets.of_nodes(node for node in cuts.faults.networks if cuts.is_cut(node, side))
        for one, other in _DIRECTIONS:
            is_landmark = one.is_at(name) if has_ports else one.is_in(name)
            if cuts.is_cut(side, OUTSIDE):  # and so from the nodes that no fault names
                named_nodes = sets.of_nodes(cuts.faults.networks)
                yield is_landmark + other.is_in(named_nodes, is_negated=True) + _CUT
            yield is_landmark + other.is_in(cut_nodes) + _CUT
            yield is_landmark + _ACCEPT


def _fault_rules(faults: Sequence[Fault], sets: _Sets) -> Iterator[bytes]:
    down = (node for fault in faults if fault.kind is not Kind.ISOLATE for node in fault.nodes)
    down_nodes = sets.of_nodes(down)
    yield _SOURCE.is_in(down_nodes) + _CUT
    yield _DESTINATION.is_in(down_nodes) + _CUT
    for fault in faults:
        if fault.kind is not Kind.ISOLATE:
            continue
        nodes = sets.of_nodes(fault.nodes)
        for one, other in _DIRECTIONS:
            if fault.peers:
                is_beyond = other.is_in(sets.of_nodes(fault.peers))
            else:
                is_beyond = other.is_in(nodes, is_negated=True)
            yield one.is_in(nodes) + is_beyond + _CUT


def _load_protocol(register: int) -> bytes:
    return nft.meta(nft.META_L4PROTO, register)


def _key_is_in(name: str, *loaders: Callable[[int], bytes]) -> bytes:
    """Match if a set has the key that consists of these fields."""
    loads = (load(register) for register, load in enumerate(loaders, nft.FIRST_KEY_REGISTER))
    return b"".join(loads) + nft.in_set(name, nft.FIRST_KEY_REGISTER)


def _front_key(front: Front) -> bytes:
    protocol = bytes([_PROTOCOL_NUMBERS[front.protocol]]).ljust(nft.FIELD_BYTES, b"\0")
    return IPv4Address(front.address).packed + protocol + _port_field(front.port)


def _port_field(port: int) -> bytes:
    return port.to_bytes(2).ljust(nft.FIELD_BYTES, b"\0")


def _interval(network: IPv4Network) -> bytes:
    """Return the two elements that stand for a network: its first address, and its last + 1."""
    end: nft.Attributes = {
        nfta.SET_ELEM_KEY: {nfta.DATA_VALUE: (network.broadcast_address + 1).packed},
        nfta.SET_ELEM_FLAGS: nft.ELEMENT_ENDS_INTERVAL,
    }
    start = nft.element(network.network_address.packed)
    return nft.encode(start) + nft.encode({nfta.LIST_ELEM: end})


def _additions(table: str, name: str, elements: Sequence[bytes]) -> list[nft.Message]:
    """Return the messages that add encoded elements to a set."""
    messages = []
    for first in range(0, len(elements), nft.ELEMENTS_PER_MESSAGE):
        encoded = b"".join(elements[first : first + nft.ELEMENTS_PER_MESSAGE])
        messages.append((nft.NEW_ELEMENTS, nft.CREATE, nft.element_list(table, name, encoded)))
    return messages
