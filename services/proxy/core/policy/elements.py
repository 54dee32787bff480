"""Encodes the elements of the nftables sets and maps that enforce NetworkPolicies.

`compiler` decides which elements exist, and `ruleset` has the rules that look them up.

The kernel walks a pod's groups, and a frontend's backends, as linked lists: a map leads from each
item to the next. The *cursor* is the group that the walk has reached, or START or ALLOWED.

For a pod in the groups 3 and 7, the map has (pod IP, START) -> 3 and (pod IP, 3) -> 7. At each
group, the kernel looks for a grant of (group, peer prefix, port prefix).

An element's key is its fields in a row, each padded to 4 bytes. So the grant "group 7 admits
10.244.1.0/24 to TCP port 80" is in the set `Shape("ingress", 24, 16)`, with this key:

    07 00 00 00   0a f4 01 00   06 00 00 00   00 50 00 00
    group         peer          protocol      port

A *port prefix* is to ports what a CIDR is to addresses: 8080 to 8083 share their first 14 bits.
"""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from pybernetes.contracts import policy_table

from ..table import Backend, Front
from .model import ADDRESS_BITS, PORT_BITS, Endpoint, NamedPort, Ports, Prefix, packed, prefixes

# The names of the fixed sets and maps.
NODES = "nodes"  # the nodes' addresses, which may reach every pod
SELF = "self"  # each pod's IP twice, to recognise a connection to itself
FRONTS = "fronts"  # the frontends that have a list of backends
NEXT_ADDRESS = "next_backend_address"  # (frontend, backend) -> the next backend's address
NEXT_PORT = "next_backend_port"  # (frontend, backend) -> the next backend's port
LARGE_FRONTS = "large_fronts"  # those with more than BACKENDS_MAX backends
NAMED_PORTS = "named_ports"  # (pod IP, group, protocol, port) for each named port with a group

# The values of the cursor.
ALLOWED = 0  # the walk is over, and the connection may pass
START = 1  # the walk is before the pod's first group
EMPTY_GROUP = 2  # a group without grants, for a pod that is isolated and allows nothing
FIRST_GROUP = 3

BACKENDS_MAX: Final = 128
"""Maximum backends per frontend, at one rule each.

Above this, only the userspace proxy enforces policy.
"""
PROTOCOL_NUMBERS: Final = {"TCP": 6, "UDP": 17, "SCTP": 132}


class Shape(NamedTuple):
    """Identifies the nftables set of all grants with the same prefix lengths."""

    direction: str
    address_bits: int
    port_bits: int
    """The length of the port prefix; or ANY_PROTOCOL or BY_NAME, if the key has no port."""

    @property
    def has_port_in_key(self) -> bool:
        return self.port_bits not in (ANY_PROTOCOL, BY_NAME)


ANY_PROTOCOL: Final = -1
BY_NAME: Final = -2
"""Marks a named port, which is looked up per pod in the NAMED_PORTS set."""

Element = tuple[Shape | str, bytes, bytes]
"""An nftables element: (set, key, map value). Each field of a key is padded to 4 bytes."""

PortKey = tuple[int, bytes]
"""A port prefix: its length in bits, and the protocol and port fields that end a grant's key."""
ALL_PORTS: Final[PortKey] = (ANY_PROTOCOL, b"")


class Changes(NamedTuple):
    """The difference between two states of the sets."""

    removed: list[Element]
    added: list[Element]


class Elements:
    """Reference-counts the elements, since rules may overlap, and records the changes."""

    def __init__(self) -> None:
        self.counts: dict[Element, int] = {}
        self.shapes: set[Shape] = set()
        """Every shape that has ever had an element."""
        self._toggled: set[Element] = set()  # added or removed since `take_changes`, but not both

    def count(self, elements: Iterable[Element], step: int) -> None:
        """Increment (1) or decrement (-1) the reference count of each element."""
        for element in elements:
            before = self.counts.pop(element, 0)
            after = before + step
            if after:
                self.counts[element] = after
            if before == 0 or after == 0:
                # The element appears or disappears. A second such change cancels the first.
                self._toggled ^= {element}
                set_id, _, _ = element
                if isinstance(set_id, Shape):
                    self.shapes.add(set_id)

    def take_changes(self) -> Changes:
        """Return and reset the changes since the last call."""
        toggled = self._toggled
        self._toggled = set()
        return Changes(
            removed=[element for element in toggled if element not in self.counts],
            added=[element for element in toggled if element in self.counts],
        )


def port_keys(ports: Ports) -> Iterator[PortKey]:
    """Yield the prefixes of a port range."""
    for value, length in prefixes(ports.first, ports.last, PORT_BITS):
        yield length, _protocol_field(ports.protocol) + _port_field(value)


def port_key(protocol: str, number: int) -> PortKey:
    """Return the prefix of a single port."""
    return PORT_BITS, _protocol_field(protocol) + _port_field(number)


def host(address: str) -> Prefix:
    """Return the prefix of a single address."""
    return Prefix(int.from_bytes(packed(address)), ADDRESS_BITS)


def grants(direction: str, group: int, peer: Prefix, ports: Iterable[PortKey]) -> Iterator[Element]:
    """Yield the elements that let a group's pods connect to, or be reached by, a peer."""
    key = cursor(group) + peer.value.to_bytes(4)
    for port_bits, protocol_and_port in ports:
        yield Shape(direction, peer.length, port_bits), key + protocol_and_port, b""


def groups_of(direction: str, address: str, groups: list[int]) -> Iterator[Element]:
    """Yield the linked list of a pod's groups. A pod without groups is not isolated."""
    positions = (START, *groups) if groups else (START, ALLOWED)
    for current, successor in pairwise(positions):
        # Each direction has its own map, which is named after it.
        yield direction, packed(address) + cursor(current), cursor(successor)


def named_port(address: str, group: int, port: NamedPort) -> Element:
    """Return the element that applies a group's grants to one port of a pod."""
    key = (
        packed(address) + cursor(group) + _protocol_field(port.protocol) + _port_field(port.number)
    )
    return NAMED_PORTS, key, b""


def pod_elements(pod: Endpoint) -> Iterator[Element]:
    """Yield the elements that every pod has."""
    address = packed(pod.address)
    yield SELF, address + address, b""
    # The node agent waits for this element before it starts the pod.
    yield policy_table.PODS, policy_table.pod_key(address, pod.uid), b""


def backends_of(front: Front, backends: tuple[Backend, ...]) -> Iterator[Element]:
    """Yield the linked list of a frontend's backends, which must be distinct."""
    key = packed(front.address) + _protocol_field(front.protocol) + _port_field(front.port)
    if len(backends) > BACKENDS_MAX:
        yield LARGE_FRONTS, key, b""
        return
    if backends:
        yield FRONTS, key, b""
    previous = bytes(8)  # the list starts at address 0, port 0
    for backend in backends:
        address = packed(backend.address)
        port = _port_field(backend.port)
        yield NEXT_ADDRESS, key + previous, address
        yield NEXT_PORT, key + previous, port
        previous = address + port


def cursor(value: int) -> bytes:
    """Return a cursor as the kernel holds it. Only equality matters, so any byte order works."""
    return value.to_bytes(4, "little")


def _protocol_field(name: str) -> bytes:
    return bytes((PROTOCOL_NUMBERS[name], 0, 0, 0))


def _port_field(number: int) -> bytes:
    return number.to_bytes(2) + bytes(2)
