"""Validation of IP addresses and CIDRs, and warnings about non-canonical forms."""

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from pybernetes.services.apiserver.core.rules import ips

NOT_AN_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
NOT_A_RANGE = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"


@pytest.mark.parametrize(
    ("rule", "text", "message"),
    [
        (ips.address, "10.0.0.1", ""),
        (ips.address, "2001:DB8::0:1", ""),
        (ips.address, "10.0.0", NOT_AN_IP),
        (ips.address, "fe80::1%eth0", NOT_AN_IP),
        (ips.address, "010.0.0.1", "must not have leading 0s"),
        (ips.address, "::ffff:1.2.3.4", "must not be an IPv4-mapped IPv6 address"),
        (ips.cidr, "10.0.0.0/8", ""),
        (ips.cidr, "10.0.0.0", NOT_A_RANGE),
        (ips.cidr, "10.0.0.0/33", NOT_A_RANGE),
        (ips.cidr, "10.0.0.0/08", "must not have leading 0s in IP or prefix length"),
        (ips.cidr, "::ffff:1.2.3.0/120", "must not have an IPv4-mapped IPv6 address"),
        (ips.cidr, "10.0.0.1/8", "must not have bits set beyond the prefix length"),
        (ips.reachable, "10.0.0.1", ""),
        (ips.reachable, "0.0.0.0", "may not be unspecified (0.0.0.0)"),
        (ips.reachable, "127.0.0.1", "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        (ips.reachable, "::1", "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        (
            ips.reachable,
            "224.0.0.5",
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)",
        ),
    ],
)
def test_invalid_or_ambiguous_address_is_rejected(
    rule: Callable[[str, str], Iterable[Any]], text: str, message: str
) -> None:
    expected = [f'Invalid value: "{text}": {message}'] if message else []
    assert [cause.message for cause in rule("ip", text)] == expected


@pytest.mark.parametrize(
    ("rule", "text", "message"),
    [
        (ips.warnings, "10.0.0.1", ""),
        (ips.warnings, "2001:DB8::1", "should be in RFC 5952 canonical format"),
        (ips.warnings, "010.0.0.1", "will be considered invalid in a future Kubernetes release"),
        (ips.cidr_warnings, "10.0.0.0/8", ""),
        (ips.cidr_warnings, "10.0.0.0", ""),
        (ips.cidr_warnings, "10.0.0.0/33", ""),
        (ips.cidr_warnings, "10.0.0.1/8", 'should be "10.0.0.0/8" or "10.0.0.1/32"?'),
        (ips.cidr_warnings, "2001:DB8::/64", 'IPv6 CIDR value "2001:DB8::/64" should be'),
    ],
)
def test_non_canonical_address_gets_a_warning(
    rule: Callable[[str, str], Iterable[str]], text: str, message: str
) -> None:
    actual = list(rule("ip", text))
    assert len(actual) == bool(message)
    assert all(message in warning for warning in actual)


def test_dual_stack_means_one_address_of_each_family() -> None:
    assert ips.are_dual(["10.0.0.1", "fd00::1"])
    assert ips.are_dual(["10.0.0.0/8", "fd00::/8"])
    assert not ips.are_dual(["10.0.0.1", "10.0.0.2"])
    assert not ips.are_dual(["10.0.0.1", "fd00::1", "fd00::2"])
