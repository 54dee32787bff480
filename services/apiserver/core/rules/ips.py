"""Validation of IP addresses and CIDRs, in Kubernetes' wording.

Older API fields accept any unambiguous form. Newer ones are validated with `canonical=True`, and
require the canonical form. Stored values may predate these rules, so `parse` is lenient.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/validation/ip.go, as of 1.36, and
ValidateEndpointIP of pkg/apis/core/validation/validation.go.
"""

import re
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final

from pybernetes.primitives.memo import memoized

from . import checks
from .checks import Causes

Address = IPv4Address | IPv6Address


_LEADING_ZEROS: Final = re.compile(r"(^|\.)0+(?=\d)")
"""Matches the leading zeros of each part of an IPv4 address, as in `010.001.0.1`."""
_NOT_AN_IP: Final = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
_NOT_A_RANGE: Final = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
_LINK_LOCAL_MULTICAST: Final = tuple(map(ip_network, ("224.0.0.0/24", "ff02::/16")))


def parse(text: str) -> Address | None:
    """Parse an IP address leniently, or return None if it is invalid.

    Leading zeros are ignored, and an IPv4-mapped address such as `::ffff:1.2.3.4` becomes IPv4.
    """
    parsed = _parse_as_written(text)
    return getattr(parsed, "ipv4_mapped", None) or parsed


@memoized
def family(text: str) -> str:
    """Return `IPv4`, `IPv6`, or "" for an invalid address."""
    parsed = parse(text)
    return f"IPv{parsed.version}" if parsed is not None else ""


def are_dual(texts: Iterable[str]) -> bool:
    """Return whether the addresses or CIDRs are dual-stack: exactly one of each family."""
    families = [family(text.partition("/")[0]) for text in texts]
    return sorted(families) == ["IPv4", "IPv6"]


def address(field: str, text: str, *, canonical: bool = False) -> Causes:
    """Require an unambiguous IP address: no leading zeros, and not IPv4-mapped."""
    for detail in address_errors(text, canonical):
        yield checks.invalid(field, text, detail)


@memoized
def address_errors(text: str, canonical: bool) -> tuple[str, ...]:
    """Return the error messages for an IP address; none if it is valid."""
    parsed = _parse_as_written(text)
    if parsed is None:
        return (_NOT_AN_IP,)
    if _strip_leading_zeros(text) != text:
        return ("must not have leading 0s",)
    if isinstance(parsed, IPv6Address) and parsed.ipv4_mapped is not None:
        return ("must not be an IPv4-mapped IPv6 address",)
    if canonical and str(parsed) != text:
        return (f'must be in canonical form ("{parsed}")',)
    return ()


def cidr(field: str, text: str, *, canonical: bool = False) -> Causes:
    """Require a CIDR, such as 10.0.0.0/8, with no bits set beyond the prefix."""
    ip_text, _, prefix_length = text.partition("/")
    ip = _parse_as_written(ip_text)
    if ip is None or not _is_prefix_length(prefix_length, ip):
        yield checks.invalid(field, text, _NOT_A_RANGE)
        return
    network = ip_network((ip, int(prefix_length)), strict=False)
    if _strip_leading_zeros(ip_text) != ip_text or str(int(prefix_length)) != prefix_length:
        yield checks.invalid(field, text, "must not have leading 0s in IP or prefix length")
    elif ip != parse(ip_text):
        yield checks.invalid(field, text, "must not have an IPv4-mapped IPv6 address")
    elif ip != network.network_address:
        yield checks.invalid(field, text, "must not have bits set beyond the prefix length")
    elif canonical and str(network) != text:
        yield checks.invalid(field, text, f'must be in canonical form ("{network}")')


def interface_address(field: str, text: str) -> Causes:
    """Require an address with the prefix length of its network, in canonical form."""
    ip_text, _, prefix_length = text.partition("/")
    parsed = _parse_as_written(ip_text)
    if parsed is None or not _is_prefix_length(prefix_length, parsed):
        detail = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"
        yield checks.invalid(field, text, detail)
    elif (canonical := f"{parse(ip_text)}/{int(prefix_length)}") != text:
        yield checks.invalid(field, text, f'must be in canonical form ("{canonical}")')


def not_an_address(field: str, host: str) -> Causes:
    """Require a host to be a DNS name, not an IP address."""
    if parse(host) is not None:
        yield checks.invalid(field, host, "must be a DNS name, not an IP address")


@memoized
def is_loopback(text: str) -> bool:
    """Return whether a string is a loopback address."""
    parsed = parse(text)
    return parsed is not None and parsed.is_loopback


def reachable(field: str, text: str, *, loopback: bool = False) -> Causes:
    """Forbid unspecified, loopback and link-local addresses.

    `loopback` allows 127.0.0.0/8, for clusters whose nodes all run on one machine.
    """
    for detail in _reachability_errors(text, loopback):
        yield checks.invalid(field, text, detail)


@memoized
def _reachability_errors(text: str, allows_loopback: bool) -> tuple[str, ...]:
    parsed = parse(text)
    if parsed is None:
        return ("must be a valid IP address",)
    details = []
    if parsed.is_unspecified:
        details.append(f"may not be unspecified ({text})")
    if parsed.is_loopback and not (allows_loopback and parsed.version == 4):
        details.append("may not be in the loopback range (127.0.0.0/8, ::1/128)")
    if parsed.is_link_local:
        details.append("may not be in the link-local range (169.254.0.0/16, fe80::/10)")
    if any(parsed in network for network in _LINK_LOCAL_MULTICAST):
        details.append("may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)")
    return tuple(details)


def warnings(field: str, text: str) -> Iterator[str]:
    """Warn about an IP address that is not in canonical form."""
    requires_canonical = True
    if not address_errors(text, requires_canonical):  # memoized, so cheaper than parsing
        return
    parsed = parse(text)
    if parsed is not None:
        yield from _canonical_form_warnings(field, text, str(parsed), parsed.version, "IP address")


def cidr_warnings(field: str, text: str) -> Iterator[str]:
    """Warn about a CIDR that is ambiguous or not in canonical form."""
    ip_text, _, prefix_length = text.partition("/")
    ip = parse(ip_text)
    if ip is None or not _is_prefix_length(prefix_length, ip):
        return
    network = ip_network((ip, int(prefix_length)), strict=False)
    if ip != network.network_address:
        yield (
            f'{field}: CIDR value "{text}" is ambiguous in this context '
            f'(should be "{network}" or "{ip}/{ip.max_prefixlen}"?)'
        )
    else:
        yield from _canonical_form_warnings(field, text, str(network), ip.version, "CIDR value")


def _canonical_form_warnings(
    field: str, text: str, canonical: str, version: int, subject: str
) -> Iterator[str]:
    if text == canonical:
        return
    if version == 6:
        form = "should be in RFC 5952 canonical format"
        yield f'{field}: IPv6 {subject.removeprefix("IP ")} "{text}" {form} ("{canonical}")'
    else:
        yield (
            f'{field}: non-standard {subject} "{text}" will be considered invalid in a future '
            f'Kubernetes release: use "{canonical}"'
        )


def _parse_as_written(text: str) -> Address | None:
    """Parse an address without unwrapping IPv4-mapped IPv6 addresses."""
    if "%" in text:
        return None  # zone IDs are local to one machine
    try:
        return ip_address(_strip_leading_zeros(text))
    except ValueError:
        return None


def _is_prefix_length(text: str, ip: Address) -> bool:
    """Return whether a string is a valid prefix length for the address's family."""
    return re.fullmatch("[0-9]{1,3}", text) is not None and int(text) <= ip.max_prefixlen


def _strip_leading_zeros(text: str) -> str:
    return text if ":" in text else _LEADING_ZEROS.sub(r"\1", text)
