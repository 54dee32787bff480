"""Addresses of simulated nodes and their pods. Pure.

They are in the loopback range, next to those of rootless clusters, so traffic to them never leaves
the host. Each node has a /24 and uses its first address.
"""

from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Final

NETWORK: Final = IPv4Network("127.32.0.0/11")
BLOCK_BITS: Final = 8
PODS_MAX: Final = (1 << BLOCK_BITS) - 3
"""Maximum pods per node: the block size minus the network, broadcast and node addresses."""
NODES_MAX: Final = NETWORK.num_addresses >> BLOCK_BITS
_POD_OFFSET_BITS: Final = ((1 << PODS_MAX) - 1) << 2
"""A bit for each offset that a pod can have; 0 is the network's address, and 1 is the node's."""


class Block:
    """The pod CIDR of one node, and its allocated addresses."""

    __slots__ = ("_last_offset", "_network_address", "_used_bits", "number")

    def __init__(self, number: int) -> None:
        self.number = number
        self._network_address = int(NETWORK.network_address) + (number << BLOCK_BITS)
        self._used_bits = 0  # bit N is set while the address at offset N is allocated
        self._last_offset = 1  # the offset allocated most recently; at first, the node's own

    @property
    def cidr(self) -> str:
        return f"{IPv4Address(self._network_address)}/{32 - BLOCK_BITS}"

    @property
    def node_ip(self) -> str:
        return str(IPv4Address(self._network_address + 1))

    def address(self, offset: int) -> str:
        """Return the address at an offset returned by `take`."""
        return str(IPv4Address(self._network_address + offset))

    def take(self) -> int:
        """Allocate the next free address and return its offset. Raises LookupError."""
        free = _POD_OFFSET_BITS & ~self._used_bits
        if not free:
            raise LookupError(f"no address is left in {self.cidr}")
        start = self._last_offset + 1
        free_after_last = free >> start << start  # clears the bits below `start`
        candidates = free_after_last or free  # wraps around at the end of the block
        lowest_bit = candidates & -candidates
        self._last_offset = lowest_bit.bit_length() - 1
        self._used_bits |= 1 << self._last_offset
        return self._last_offset

    def reserve(self, address: str) -> int | None:
        """Mark an address as used and return its offset; None if it is outside this block."""
        if ":" in address:  # IPv6
            return None
        offset = int(IPv4Address(address)) - self._network_address
        if not 1 < offset <= PODS_MAX + 1:
            return None
        self._used_bits |= 1 << offset
        return offset

    def release(self, offset: int) -> None:
        """Free an address."""
        self._used_bits &= ~(1 << offset)


class Blocks:
    """Allocates address blocks to nodes."""

    def __init__(self) -> None:
        self._by_node: dict[str, Block] = {}
        self._taken: set[int] = set()
        self._next_number = 0

    def __contains__(self, node: str) -> bool:
        return node in self._by_node

    def get(self, node: str) -> Block | None:
        """Return a node's block; None if this process does not simulate the node."""
        return self._by_node.get(node)

    def take(self, node: str, cidr: str = "") -> Block:
        """Allocate a block to a new node, preferring `cidr`.

        Raises LookupError when none is left.
        """
        number = _number_of(cidr)
        if number is None or number in self._taken:
            number = self._next_free_number()
        self._taken.add(number)
        block = Block(number)
        self._by_node[node] = block
        return block

    def release(self, node: str) -> None:
        """Free the block of a deleted node."""
        if block := self._by_node.pop(node, None):
            self._taken.discard(block.number)

    def _next_free_number(self) -> int:
        if len(self._taken) >= NODES_MAX:
            raise LookupError(f"no pod CIDR is left for another node in {NETWORK}")
        while self._next_number in self._taken:
            self._next_number = (self._next_number + 1) % NODES_MAX
        return self._next_number


def _number_of(cidr: str) -> int | None:
    """Return the block number of a CIDR; None if it is not a block of `NETWORK`."""
    network = ip_network(cidr, strict=False) if cidr else None
    if not isinstance(network, IPv4Network) or network.prefixlen != 32 - BLOCK_BITS:
        return None
    if not network.subnet_of(NETWORK):
        return None
    return (int(network.network_address) - int(NETWORK.network_address)) >> BLOCK_BITS
