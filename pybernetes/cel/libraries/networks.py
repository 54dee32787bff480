"""The CEL IP and CIDR libraries: `cidr('10.0.0.0/8').containsIP(self.address)`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library, ip.go and cidr.go.
"""

from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address
from typing import Any, ClassVar, Final

from pybernetes.primitives.dataclass import dataclass

from ..errors import EvaluationError
from ..overloads import (
    COST_PER_CHARACTER,
    Argument,
    Estimate,
    Library,
    Overload,
    bounded,
    ceil_multiply,
    traversal_cost,
)
from ..types import BOOL, INT, STRING, CelType, opaque
from . import addresses
from .costs import read_cost, read_estimate

IP: Final = opaque("net.IP")
CIDR: Final = opaque("net.CIDR")

_LIMITED_BROADCAST: Final = IPv4Address("255.255.255.255")
_ADDRESS_BYTES_MAX: Final = 16
"""The size of the longest address, which is IPv6."""


@dataclass(frozen=True, slots=True)
class Ip:
    """An IP address."""

    cel_type: ClassVar[CelType] = IP

    address: addresses.Address


@dataclass(frozen=True, slots=True)
class Cidr:
    """An IP address with a prefix length."""

    cel_type: ClassVar[CelType] = CIDR

    address: addresses.Address
    prefix_bits: int

    @property
    def prefix_bytes(self) -> int:
        """The prefix length in bytes, which determines the comparison cost."""
        return -(-self.prefix_bits // 8)  # rounds up

    def __str__(self) -> str:
        return f"{self.address}/{self.prefix_bits}"


def ip(text: str) -> Ip:
    """Parse an IP address."""
    try:
        address = addresses.parse_address(text)
    except ValueError as error:
        quoted_text = addresses.quoted(text)
        detail = f"IP Address {quoted_text} parse error during conversion from string: {error}"
        raise EvaluationError(detail) from None
    if isinstance(address, IPv6Address):
        if address.scope_id:
            quoted_text = addresses.quoted(text)
            raise EvaluationError(f"IP address {quoted_text} with zone value is not allowed")
        _reject_mapped(address, text)
    return Ip(address)


def cidr(text: str) -> Cidr:
    """Parse a CIDR."""
    try:
        address, bits = addresses.parse_network(text)
        _reject_mapped(address, text)
    except (ValueError, EvaluationError) as error:
        reason = "network address parse error during conversion from string"
        # Kubernetes wraps a parse error twice, so its message has the reason twice.
        inner = "" if isinstance(error, EvaluationError) else f"{reason}: "
        raise EvaluationError(f"{reason}: {inner}{error}") from None
    return Cidr(address, bits)


def _reject_mapped(address: addresses.Address, text: str) -> None:
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        quoted_text = addresses.quoted(text)
        raise EvaluationError(f"IPv4-mapped IPv6 address {quoted_text} is not allowed")


def _validator(parse: Callable[[str], object]) -> Callable[[str], bool]:
    def is_valid(text: str) -> bool:
        try:
            parse(text)
        except EvaluationError:
            return False
        return True

    return is_valid


def is_canonical(text: str) -> bool:
    """Return whether an IP address is in canonical form."""
    return str(ip(text).address) == text


def is_link_local_multicast(address: addresses.Address) -> bool:
    """Return whether an address is in 224.0.0.0/24 or ff02::/16."""
    if isinstance(address, IPv4Address):
        return address.packed[:3] == b"\xe0\0\0"
    # The second byte has four bits of flags, which are ignored, and then the scope: 2 is the link.
    return address.packed[0] == 0xFF and address.packed[1] & 0x0F == 0x02


def is_global_unicast(address: addresses.Address) -> bool:
    """Return whether an address is global unicast, which includes private addresses."""
    return not (
        address.is_unspecified
        or address.is_loopback
        or address.is_multicast
        or address.is_link_local
        or address == _LIMITED_BROADCAST
    )


def contains_ip(network: Cidr, other: Ip | str) -> bool:
    """Return whether an address belongs to a network."""
    address = ip(other) if isinstance(other, str) else other
    return _contains(network, address.address)


def contains_cidr(network: Cidr, other: Cidr | str) -> bool:
    """Return whether a CIDR fully contains another."""
    inner = cidr(other) if isinstance(other, str) else other
    return network.prefix_bits <= inner.prefix_bits and _contains(network, inner.address)


def masked(network: Cidr) -> Cidr:
    """Return a CIDR with its host bits zeroed."""
    host_bits = network.address.max_prefixlen - network.prefix_bits
    prefix = (int(network.address) >> host_bits) << host_bits
    return Cidr(type(network.address)(prefix), network.prefix_bits)


def _contains(network: Cidr, address: addresses.Address) -> bool:
    host_bits = network.address.max_prefixlen - network.prefix_bits
    return (
        network.address.version == address.version
        and int(network.address) >> host_bits == int(address) >> host_bits
    )


def _canonical_cost(_result: Any, text: str) -> int:
    return traversal_cost(text, 2 * COST_PER_CHARACTER)


def _canonical_estimate(text: Argument) -> Estimate:
    return Estimate(text.size.worst_cost(2 * COST_PER_CHARACTER))


def _contains_ip_cost(_result: Any, network: Cidr, other: Any) -> int:
    """Charge for comparing two prefixes, and for parsing the argument if it is a string."""
    parse_cost = traversal_cost(other) if isinstance(other, str) else 0
    return ceil_multiply(2 * network.prefix_bytes, COST_PER_CHARACTER) + parse_cost


def _contains_cidr_cost(result: Any, network: Cidr, other: Any) -> int:
    return (
        _contains_ip_cost(result, network, other)
        + ceil_multiply(network.prefix_bytes, COST_PER_CHARACTER)
        + 1
    )


def _contains_ip_estimate(_network: Argument, other: Argument) -> Estimate:
    parse_cost = other.size.worst_cost(COST_PER_CHARACTER) if other.type == STRING else 0
    return Estimate(bounded(ceil_multiply(2 * _ADDRESS_BYTES_MAX, COST_PER_CHARACTER) + parse_cost))


def _contains_cidr_estimate(network: Argument, other: Argument) -> Estimate:
    extra_cost = ceil_multiply(_ADDRESS_BYTES_MAX, COST_PER_CHARACTER) + 1
    return Estimate(bounded(_contains_ip_estimate(network, other).cost + extra_cost))


def _string_function(name: str, result: CelType, function: Callable[[str], Any]) -> Overload:
    return Overload(name, (STRING,), result, function, cost=read_cost, estimate=read_estimate)


def _predicate(name: str, test: Callable[[addresses.Address], bool]) -> Overload:
    return Overload(name, (IP,), BOOL, lambda address: test(address.address), member=True)


IPS: Final = Library(
    (
        _string_function("ip", IP, ip),
        _string_function("isIP", BOOL, _validator(ip)),
        Overload(
            "ip.isCanonical",
            (STRING,),
            BOOL,
            is_canonical,
            cost=_canonical_cost,
            estimate=_canonical_estimate,
        ),
        Overload("string", (IP,), STRING, lambda value: str(value.address)),
        Overload("family", (IP,), INT, lambda value: value.address.version, member=True),
        _predicate("isUnspecified", lambda address: address.is_unspecified),
        _predicate("isLoopback", lambda address: address.is_loopback),
        _predicate("isLinkLocalMulticast", is_link_local_multicast),
        _predicate("isLinkLocalUnicast", lambda address: address.is_link_local),
        _predicate("isGlobalUnicast", is_global_unicast),
    ),
    types=(IP,),
)

CIDRS: Final = Library(
    (
        _string_function("cidr", CIDR, cidr),
        _string_function("isCIDR", BOOL, _validator(cidr)),
        Overload("string", (CIDR,), STRING, str),
        Overload("ip", (CIDR,), IP, lambda network: Ip(network.address), member=True),
        Overload("masked", (CIDR,), CIDR, masked, member=True),
        Overload("prefixLength", (CIDR,), INT, lambda network: network.prefix_bits, member=True),
        *(
            Overload(
                "containsIP",
                (CIDR, type_),
                BOOL,
                contains_ip,
                member=True,
                cost=_contains_ip_cost,
                estimate=_contains_ip_estimate,
            )
            for type_ in (STRING, IP)
        ),
        *(
            Overload(
                "containsCIDR",
                (CIDR, type_),
                BOOL,
                contains_cidr,
                member=True,
                cost=_contains_cidr_cost,
                estimate=_contains_cidr_estimate,
            )
            for type_ in (STRING, CIDR)
        ),
    ),
    types=(CIDR,),
)
