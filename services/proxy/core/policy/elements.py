"""The elements of the policy table's sets and maps. `ruleset` explains how they are used."""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from pybernetes.contracts import policy_table

from ..table import Backend, Front
from .model import ADDRESS_BITS, PORT_BITS, Endpoint, NamedPort, Ports, Prefix, packed, prefixes

NODES = "nodes"
SELF = "self"
FRONTS = "fronts"
NEXT_ADDRESS = "next_backend_address"
NEXT_PORT = "next_backend_port"
LARGE_FRONTS = "large_fronts"
NAMED_PORTS = "named_ports"
ALLOWED, START, EMPTY_GROUP, FIRST_GROUP = 0, 1, 2, 3
"""Values of the cursor that walks a pod's groups."""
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
    """If negative, the key has neither protocol nor port."""


ANY_PROTOCOL: Final = -1
BY_NAME: Final = -2
"""Marks a named port, which is looked up per pod in the NAMED_PORTS set."""

Element = tuple[Shape | str, bytes, bytes]
"""An nftables element: (set, key, map value). Each field of a key is padded to 4 bytes."""

PortKey = tuple[int, bytes]
"""A port prefix: its length, and its protocol and value as the end of a key."""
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
        self._toggled: set[Element] = set()

    def count(self, elements: Iterable[Element], step: int) -> None:
        """Increment (1) or decrement (-1) the reference count of each element."""
        for element in elements:
            before = self.counts.pop(element, 0)
            if before + step:
                self.counts[element] = before + step
            if not before or not before + step:
                self._toggled ^= {element}
                if isinstance(element[0], Shape):
                    self.shapes.add(element[0])

    def take_changes(self) -> Changes:
        """Return and reset the changes since the last call."""
        toggled = self._toggled
        self._toggled = set()
        added = [each for each in toggled if each in self.counts]
        return Changes([each for each in toggled if each not in self.counts], added)


def port_keys(ports: Ports) -> Iterator[PortKey]:
    """Yield the prefixes of a port range."""
    for value, length in prefixes(ports.first, ports.last, PORT_BITS):
        yield length, _protocol(ports.protocol) + _port(value)


def port_key(protocol: str, number: int) -> PortKey:
    """Return the prefix of a single port."""
    return PORT_BITS, _protocol(protocol) + _port(number)


def host(address: str) -> Prefix:
    """Return the prefix of a single address."""
    return Prefix(int.from_bytes(packed(address)), ADDRESS_BITS)


def grants(direction: str, group: int, peer: Prefix, ports: Iterable[PortKey]) -> Iterator[Element]:
    """Yield the elements that let a group's pods connect to, or be reached by, a peer."""
    key = cursor(group) + peer.value.to_bytes(4)
    for length, rest in ports:
        yield Shape(direction, peer.length, length), key + rest, b""


def groups_of(direction: str, address: str, groups: list[int]) -> Iterator[Element]:
    """Yield the linked list of a pod's groups. A pod without groups is not isolated."""
    for current, successor in pairwise((START, *(groups or (ALLOWED,)))):
        yield direction, packed(address) + cursor(current), cursor(successor)


def named_port(address: str, group: int, port: NamedPort) -> Element:
    """Return the element that applies a group's grants to one port of a pod."""
    key = packed(address) + cursor(group) + _protocol(port.protocol) + _port(port.number)
    return NAMED_PORTS, key, b""


def pod_elements(pod: Endpoint) -> Iterator[Element]:
    """Yield the elements that every pod has."""
    address = packed(pod.address)
    yield SELF, address + address, b""
    yield policy_table.PODS, policy_table.pod_key(address, pod.uid), b""


def backends_of(front: Front, backends: tuple[Backend, ...]) -> Iterator[Element]:
    """Yield the linked list of a frontend's backends, which must be distinct."""
    key = packed(front.address) + _protocol(front.protocol) + _port(front.port)
    if len(backends) > BACKENDS_MAX:
        yield LARGE_FRONTS, key, b""
        return
    if backends:
        yield FRONTS, key, b""
    previous = bytes(8)
    for backend in backends:
        address = packed(backend.address)
        port = _port(backend.port)
        yield NEXT_ADDRESS, key + previous, address
        yield NEXT_PORT, key + previous, port
        previous = address + port


def cursor(value: int) -> bytes:
    """Return a cursor as the kernel holds it. Only equality matters, so any byte order works."""
    return value.to_bytes(4, "little")


def _protocol(name: str) -> bytes:
    return bytes((PROTOCOL_NUMBERS[name], 0, 0, 0))


def _port(number: int) -> bytes:
    return number.to_bytes(2) + bytes(2)
