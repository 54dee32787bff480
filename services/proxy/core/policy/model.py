"""NetworkPolicies and pods, reduced to the fields that decide whether a connection is allowed.

A namespace's name and labels are treated as further labels of its pods. Every combination of
`podSelector` and `namespaceSelector` is then a single label selector.

For the kernel's sets, a range of addresses or ports is split into bit prefixes: the ports 80 to 96
are 80/12 (that is, 80 to 95) and 96/16.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network, ip_network
from itertools import islice
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.api.networking_v1 import (
    IPBlock,
    NetworkPolicyPeer,
    NetworkPolicyPort,
    NetworkPolicySpec,
)
from pybernetes.contracts.ingress_ports import LOCALHOST_HOSTS, localhost_ports
from pybernetes.machinery import labels, well_known
from pybernetes.machinery.labels import Requirement, Selector
from pybernetes.machinery.names import PORT_MAX
from pybernetes.primitives.dataclass import dataclass

from ..machines import external_ip, node_ip
from ..table import TCP, UDP, Front

INGRESS = "ingress"
EGRESS = "egress"
ADDRESS_BITS = 32
PORT_BITS = 16
PREFIX_STEP_BITS: Final = 4
"""Prefix lengths are multiples of this, since the kernel needs one lookup for each length."""
ENTRIES_MAX: Final = 250_000
"""Maximum entries (peers times ports) per policy. Each is a set element of about 400 bytes."""
ENTRIES_PER_SELECTOR: Final = 100
"""Against ENTRIES_MAX, a selector counts as this many peers, however many pods it selects."""

NAMESPACE: Final = "namespace:"
"""Marks the labels that a pod inherits from its namespace. No real label key has a colon.

If the namespace `shop` has the label `team=a`, its pods get `namespace:=shop` and
`namespace:team=a`.
"""

_GATEWAY_NAME: Final = "pybernetes-gateway"

Key = tuple[str, str]
"""Namespace and name."""

PortName = tuple[str, str]
"""Name and protocol."""
UNNAMED: Final[PortName] = ("", "")
"""Stands for all the ports that a rule does not give by name."""


class Prefix(NamedTuple):
    """The addresses or ports whose first `length` bits are those of `value`."""

    value: int
    length: int


class NamedPort(NamedTuple):
    """A container port that has a name."""

    name: str
    protocol: str
    number: int


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One end of a connection."""

    address: str
    labels: Mapping[str, str] | None = None
    """The pod's and its namespace's labels. None for an endpoint that is not a pod."""
    ports: tuple[NamedPort, ...] = ()
    uid: str = ""
    """The pod's UID. Empty for the built-in DNS server and gateway, which no policy isolates."""


@dataclass(frozen=True, slots=True)
class Member:
    """A pod as policies see it. With the labels of its namespace, it becomes an `Endpoint`."""

    namespace: str
    labels: Mapping[str, str]
    address: str
    ports: tuple[NamedPort, ...] = ()
    uid: str = ""
    precedence: tuple[bool, str] = (True, "")
    """Whether the pod is not being deleted, and its creation time.

    If several pods report one address, the one with the highest precedence owns it.
    """

    def endpoint(self, namespace_labels: Mapping[str, str]) -> Endpoint:
        """Return the pod's endpoint, with its namespace's labels merged in."""
        inherited = {NAMESPACE + key: value for key, value in namespace_labels.items()}
        merged = {**self.labels, **inherited, NAMESPACE: self.namespace}
        return Endpoint(self.address, merged, self.ports, self.uid)


GATEWAY: Final = Member("kube-system", labels={"k8s-app": _GATEWAY_NAME}, address="0.0.0.1")
"""The built-in Ingress and Gateway controller. Its address is only a key; no packet has it."""


def cluster_dns(address: str) -> Member:
    """Return the built-in DNS server as the pod that policies written for CoreDNS expect."""
    ports = (NamedPort("dns", UDP, 53), NamedPort("dns-tcp", TCP, 53))
    return Member("kube-system", {"k8s-app": "kube-dns"}, address, ports)


def member(pod: Pod) -> Member | None:
    """Convert a Pod; return None if it has no IPv4 address of its own."""
    meta = pod.metadata
    spec = pod.spec
    status = pod.status
    is_ipv4 = status.pod_ip and ":" not in status.pod_ip
    if not is_ipv4 or spec.host_network or status.phase in ("Succeeded", "Failed"):
        return None
    sidecars = (
        container for container in spec.init_containers if container.restart_policy == "Always"
    )
    ports = tuple(
        NamedPort(port.name, port.protocol or TCP, port.container_port)
        for container in (*spec.containers, *sidecars)
        for port in container.ports
        if port.name
    )
    precedence = (meta.deletion_timestamp is None, str(meta.creation_timestamp))
    return Member(
        namespace=meta.namespace,
        labels=meta.labels,
        address=status.pod_ip,
        ports=ports,
        uid=meta.uid,
        precedence=precedence,
    )


def node_addresses(node: Node, gateway_ip: str = "") -> tuple[str, ...]:
    """Return the addresses from which a node and its proxy connect to pods.

    If the node has its own network, the proxy and the host connect from `gateway_ip`.
    """
    return tuple(filter(None, (node_ip(node), external_ip(node), gateway_ip)))


def gateway_fronts(service: Service) -> tuple[Front, ...] | None:
    """Return the IPv4 addresses and ports of a Service of the gateway; None for other Services."""
    if service.metadata.labels.get(well_known.PROXY_NAME) != _GATEWAY_NAME:
        return None
    ips = (service.spec.cluster_ip, *(entry.ip for entry in service.status.load_balancer.ingress))
    addresses = dict.fromkeys(ip for ip in ips if "." in ip and ":" not in ip)
    ports = [port.port for port in service.spec.ports]
    annotations = service.metadata.annotations
    # If the gateway serves hosts under `.localhost`, pods also reach it on the port numbers that it
    # has on the host's 127.0.0.1.
    if LOCALHOST_HOSTS in annotations:
        ports += (port for port in localhost_ports(annotations).values() if 0 < port <= PORT_MAX)
    return tuple(Front(address, port) for address in addresses for port in dict.fromkeys(ports))


class Ports(NamedTuple):
    """A named port, or else a range of ports, of one protocol."""

    protocol: str
    first: int = 0
    last: int = (1 << PORT_BITS) - 1
    name: str = ""


@dataclass(frozen=True, slots=True)
class Rule:
    """One entry of `ingress` or `egress`."""

    selectors: tuple[Selector, ...]
    networks: tuple[Prefix, ...]
    ports: tuple[Ports, ...]
    """The allowed ports; empty means all ports and protocols."""
    is_any_peer: bool


@dataclass(frozen=True, slots=True)
class Policy:
    """A NetworkPolicy."""

    name: str
    """The policy's namespace/name."""
    pods: Selector
    rules: Mapping[str, tuple[Rule, ...]]
    """The rules for each direction (ingress, egress) in which the policy isolates its pods."""
    error: str = ""
    """The reason why the policy's rules were dropped, if any."""
    entries: int = 0
    """The policy's size: peers times ports."""


class _TooLarge(Exception):
    """A policy has more than ENTRIES_MAX entries."""


def parse(key: Key, spec: NetworkPolicySpec, error: str = "") -> Policy:
    """Parse a valid spec.

    If the caller passes an `error`, or the policy is too large, the rules are dropped: the policy
    then isolates its pods and allows nothing.
    """
    namespace, _ = key
    name = "/".join(key)
    entries = 0
    pod_selector = _peer_selector(namespace, NetworkPolicyPeer(pod_selector=spec.pod_selector))
    rule_specs = {
        INGRESS: ((rule.from_, rule.ports) for rule in spec.ingress),
        EGRESS: ((rule.to, rule.ports) for rule in spec.egress),
    }
    rules: dict[str, list[Rule]] = {
        direction: [] for direction in rule_specs if direction.title() in spec.policy_types
    }
    if error:
        return Policy(name, pod_selector, dict.fromkeys(rules, ()), error)
    try:
        for direction, direction_rules in rules.items():
            for peers, ports in rule_specs[direction]:
                rule, rule_entries = _parse_rule(namespace, peers, ports, ENTRIES_MAX - entries)
                direction_rules.append(rule)
                entries += rule_entries
    except _TooLarge:
        error = f"it allows nothing: it has too many peers times ports; the limit is {ENTRIES_MAX}"
        return parse(key, spec, error)
    frozen_rules = {
        direction: tuple(direction_rules) for direction, direction_rules in rules.items()
    }
    return Policy(name, pod_selector, frozen_rules, entries=entries)


def port_names(policy: Policy, direction: str) -> set[PortName]:
    """Return the port names that the policy's own pods must resolve to numbers, and UNNAMED.

    The result is empty if the policy has no rules in this direction.
    """
    rules = policy.rules[direction]
    if not rules:
        return set()
    names = {UNNAMED}
    if direction == INGRESS:  # an egress rule names the ports of its peers
        for rule in rules:
            names.update((port.name, port.protocol) for port in rule.ports if port.name)
    return names


def prefixes(first: int, last: int, bits: int) -> Iterator[Prefix]:
    """Yield the prefixes that exactly cover a range of `bits`-bit numbers."""
    while first <= last:
        # Find the largest aligned block that starts at `first` and stays within the range.
        free_bits = 0
        larger_size = 1 << PREFIX_STEP_BITS
        while first % larger_size == 0 and first + larger_size - 1 <= last:
            free_bits += PREFIX_STEP_BITS
            larger_size <<= PREFIX_STEP_BITS
        yield Prefix(first, bits - free_bits)
        first += 1 << free_bits


def packed(address: str) -> bytes:
    """Return a valid IPv4 address in network byte order."""
    return bytes(map(int, address.split(".")))


def covers(networks: Iterable[Prefix], address: str) -> bool:
    """Return whether an address is in one of the networks."""
    number = int.from_bytes(packed(address))
    # The XOR leaves the bits that differ, and the shift drops those after the prefix.
    return any((number ^ value) >> (ADDRESS_BITS - length) == 0 for value, length in networks)


def _parse_rule(
    namespace: str,
    peers: tuple[NetworkPolicyPeer, ...],
    listed_ports: tuple[NetworkPolicyPort, ...],
    entries_left: int,
) -> tuple[Rule, int]:
    """Return a rule and its number of entries. Raises _TooLarge if that exceeds `entries_left`."""
    ports = tuple(map(_parse_ports, listed_ports))
    # `islice` stops each expansion just beyond the limit, so that a huge rule costs little.
    port_prefixes = (
        prefix for port in ports for prefix in prefixes(port.first, port.last, PORT_BITS)
    )
    port_count = sum(1 for _ in islice(port_prefixes, entries_left + 1)) or 1
    selectors = tuple(_peer_selector(namespace, peer) for peer in peers if peer.ip_block is None)
    if peers:
        blocks = (peer.ip_block for peer in peers if peer.ip_block is not None)
        block_networks = (network for block in blocks for network in _block_prefixes(block))
        networks = tuple(islice(block_networks, entries_left // port_count + 1))
    else:
        networks = (Prefix(value=0, length=0),)  # every address
    peer_count = len(networks) + ENTRIES_PER_SELECTOR * len(selectors)
    entries = port_count * max(peer_count, 1)
    if entries > entries_left:
        raise _TooLarge
    return Rule(selectors, networks, ports, is_any_peer=not peers), entries


def _peer_selector(namespace: str, peer: NetworkPolicyPeer) -> Selector:
    """Merge a peer's pod and namespace selectors; `namespace` is that of the policy."""
    if peer.namespace_selector is None:
        scope = [Requirement(NAMESPACE, "=", (namespace,))]
    else:
        requirements = labels.from_label_selector(peer.namespace_selector).requirements
        scope = [
            replace(requirement, key=NAMESPACE + requirement.key) for requirement in requirements
        ]
    return Selector((*labels.from_label_selector(peer.pod_selector).requirements, *scope))


def _block_prefixes(block: IPBlock) -> Iterator[Prefix]:
    """Yield the prefixes that cover an ipBlock without its exceptions; none for IPv6."""
    cidr = ip_network(block.cidr, strict=False)
    if not isinstance(cidr, IPv4Network):
        return
    first = int(cidr.network_address)
    for hole in sorted(IPv4Network(text, strict=False) for text in block.except_):
        yield from prefixes(first, int(hole.network_address) - 1, ADDRESS_BITS)
        first = max(first, int(hole.broadcast_address) + 1)
    yield from prefixes(first, int(cidr.broadcast_address), ADDRESS_BITS)


def _parse_ports(entry: NetworkPolicyPort) -> Ports:
    protocol = entry.protocol or TCP
    if isinstance(entry.port, int):
        return Ports(protocol, entry.port, entry.end_port or entry.port)
    return Ports(protocol, name=entry.port or "")
