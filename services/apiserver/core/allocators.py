"""ClusterIP and NodePort allocation: a pure choice among the free values.

Each range has two bands. Explicitly requested values should come from the lower, static band. The
server allocates from the upper, dynamic band until it is full, so that the two rarely collide.
Source: KEP-3070 and KEP-3668; Kubernetes pkg/registry/core/service.
"""

import ipaddress
import random
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from itertools import chain

from pybernetes.machinery.errors import ApiError, Internal

from .rules import ips

# The static band has 1/STEP of a range's values, but at least MIN and at most MAX of them.
_BAND_ADDRESSES_MIN = 16
_BAND_ADDRESSES_MAX = 256
_BAND_ADDRESSES_STEP = 16
_BAND_PORTS_MIN = 16
_BAND_PORTS_MAX = 128
_BAND_PORTS_STEP = 32
_RANDOM_TRIES = 16  # random probes suffice in a mostly free range; then scan


class RangeFullError(Exception):
    """The range has no free value."""


class ClusterIps:
    """The addresses of one service CIDR, excluding the network and broadcast addresses."""

    def __init__(self, cidr: str) -> None:
        self.network = ipaddress.ip_network(cidr)
        self._base = int(self.network.network_address)
        is_v4 = self.network.version == 4
        self._size = self.network.num_addresses - (2 if is_v4 else 1)  # IPv6 has no broadcast
        if self._size < 1:
            raise ValueError(f"expected a service CIDR with room for services, got {cidr}")
        self._static_size = static_band(
            self.network.num_addresses,
            minimum=_BAND_ADDRESSES_MIN,
            maximum=_BAND_ADDRESSES_MAX,
            step=_BAND_ADDRESSES_STEP,
        )

    def allocate(
        self, used: Container[str], rng: random.Random, avoided: Container[object] = ()
    ) -> str:
        """Return a free address. Raises RangeFullError.

        `avoided` is an IP network, such as the load balancers' CIDR. Its addresses are chosen only
        if no other is free.
        """

        def is_used(offset: int) -> bool:
            return self._address(offset) in used

        def is_used_or_avoided(offset: int) -> bool:
            address = self.network.network_address + 1 + offset
            return address in avoided or str(address) in used

        if avoided:
            with suppress(RangeFullError):
                offset = _pick_free_offset(self._size, self._static_size, is_used_or_avoided, rng)
                return self._address(offset)
        return self._address(_pick_free_offset(self._size, self._static_size, is_used, rng))

    def contains(self, address: ips.Address) -> bool:
        """Return whether the range can allocate an address."""
        is_inside = 1 <= int(address) - self._base <= self._size
        return is_inside and address.version == self.network.version

    def _address(self, offset: int) -> str:
        """Return the address at an offset. In 10.0.0.0/24, offset 0 is 10.0.0.1."""
        return str(self.network.network_address + 1 + offset)


def address_problem(address: str, ranges: Iterable[ClusterIps], used: Container[str]) -> str:
    """Return why an address cannot be allocated, or "" if it can."""
    ip = ips.parse(address)
    if ip is None or not any(service_range.contains(ip) for service_range in ranges):
        return "the provided network does not match the current range"
    return "provided IP is already allocated" if str(ip) in used else ""


class NodePorts:
    """Ports of one node port range, `first` and `last` included."""

    def __init__(self, first: int, last: int) -> None:
        if not 0 < first <= last <= 65535:
            raise ValueError(f"expected a range of ports, got {first}-{last}")
        self.first = first
        self.last = last
        self._size = last - first + 1
        self._static_size = static_band(
            self._size, minimum=_BAND_PORTS_MIN, maximum=_BAND_PORTS_MAX, step=_BAND_PORTS_STEP
        )

    def allocate(self, used: Container[int], rng: random.Random) -> int:
        """Return a free port. Raises RangeFullError."""
        return self.first + _pick_free_offset(
            self._size, self._static_size, lambda offset: self.first + offset in used, rng
        )

    def problem(self, port: int, used: Container[int]) -> str:
        """Return why the port cannot be allocated, or "" if it can."""
        if not self.first <= port <= self.last:
            return (
                "provided port is not in the valid range. The range of valid ports is "
                f"{self.first}-{self.last}"
            )
        return "provided port is already allocated" if port in used else ""


def static_band(size: int, minimum: int, maximum: int, step: int) -> int:
    """Return the size of the static band at the start of the range.

    It is 1/`step` of the range, clamped to the limits, and 0 for a tiny range.
    """
    if size <= minimum:
        return 0
    return min(max(size // step, minimum), maximum)


def allocation_error(subject: str, why: str = "range is full") -> ApiError:
    """Return the API error for a value that cannot be allocated."""
    text = f"failed to allocate {subject}: {why}"
    return Internal(f"Internal error occurred: {text}", details={"causes": [{"message": text}]})


def _pick_free_offset(
    size: int, static_size: int, is_used: Callable[[int], bool], rng: random.Random
) -> int:
    """Return a random free offset below `size`. Raises RangeFullError.

    The static band, the offsets below `static_size`, is only used if the dynamic band is full.
    """
    for _ in range(_RANDOM_TRIES):
        offset = rng.randrange(static_size, size)
        if not is_used(offset):
            return offset
    # Scan each band in turn, from a random offset and wrapping around.
    for start, end in ((static_size, size), (0, static_size)):
        if start == end:
            continue
        first = rng.randrange(start, end)
        for offset in chain(range(first, end), range(start, first)):
            if not is_used(offset):
                return offset
    raise RangeFullError
