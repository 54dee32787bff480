"""Addresses of simulated nodes and their pods. Pure.

They are in the loopback network, beside those of rootless clusters: whoever calls one never
leaves this machine. Each node has a /24, whose first address is its own.
"""

from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Final

NETWORK: Final = IPv4Network("127.32.0.0/11")
BLOCK_BITS: Final = 8
PODS_MAX: Final = (1 << BLOCK_BITS) - 3
"""Without the first and the last address, and the node's own."""
NODES_MAX: Final = NETWORK.num_addresses >> BLOCK_BITS
_FREE: Final = ((1 << PODS_MAX) - 1) << 2


class Block:
    """The addresses of one node."""

    __slots__ = ("_first", "_last", "_used", "number")

    def __init__(self, number: int) -> None:
        self.number = number
        self._first = int(NETWORK.network_address) + (number << BLOCK_BITS)
        self._used = 0  # a bit for each address
        self._last = 1

    @property
    def cidr(self) -> str:
        """Return all of them."""
        return f"{IPv4Address(self._first)}/{32 - BLOCK_BITS}"

    @property
    def node_ip(self) -> str:
        """Return the node's own."""
        return str(IPv4Address(self._first + 1))

    def address(self, offset: int) -> str:
        """Return the address of a pod by what `take` returned."""
        return str(IPv4Address(self._first + offset))

    def take(self) -> int:
        """Return a free address, as its offset: the next one. Raises LookupError."""
        free = _FREE & ~self._used
        if not free:
            raise LookupError(f"no address is left in {self.cidr}")
        later = free >> (self._last + 1) << (self._last + 1) or free
        self._last = (later & -later).bit_length() - 1
        self._used |= 1 << self._last
        return self._last

    def keep(self, address: str) -> int | None:
        """Note that a pod has an address; return its offset, None if it is not one of these."""
        if ":" in address:
            return None
        offset = int(IPv4Address(address)) - self._first
        if not 1 < offset <= PODS_MAX + 1:
            return None
        self._used |= 1 << offset
        return offset

    def give_back(self, offset: int) -> None:
        """Free an address."""
        self._used &= ~(1 << offset)


class Blocks:
    """Which nodes have which addresses."""

    def __init__(self) -> None:
        self._of: dict[str, Block] = {}
        self._taken: set[int] = set()
        self._next = 0

    def __contains__(self, node: str) -> bool:
        return node in self._of

    def get(self, node: str) -> Block | None:
        """Return those of a node; None: it is not ours."""
        return self._of.get(node)

    def take(self, node: str, cidr: str = "") -> Block:
        """Return those of a new node: those that it says it has, or free ones.

        Raises LookupError when none are left.
        """
        number = _number_of(cidr)
        if number is None or number in self._taken:
            number = self._free()
        self._taken.add(number)
        block = self._of[node] = Block(number)
        return block

    def give_back(self, node: str) -> None:
        """Free those of a node that is gone."""
        if block := self._of.pop(node, None):
            self._taken.discard(block.number)

    def _free(self) -> int:
        if len(self._taken) >= NODES_MAX:
            raise LookupError(f"no pod CIDR is left for another node in {NETWORK}")
        while self._next in self._taken:
            self._next = (self._next + 1) % NODES_MAX
        return self._next


def _number_of(cidr: str) -> int | None:
    """Return which block this is; None: none of ours."""
    network = ip_network(cidr, strict=False) if cidr else None
    if not isinstance(network, IPv4Network) or network.prefixlen != 32 - BLOCK_BITS:
        return None
    if not network.subnet_of(NETWORK):
        return None
    return (int(network.network_address) - int(NETWORK.network_address)) >> BLOCK_BITS
