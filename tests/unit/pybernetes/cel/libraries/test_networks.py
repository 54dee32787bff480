import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries import networks
from pybernetes.cel.libraries.networks import cidr, ip


@pytest.mark.parametrize(
    ("network", "address", "contains"),
    [
        ("192.168.0.0/24", "192.168.0.1", True),
        ("192.168.0.0/24", "192.168.1.1", False),
        ("2001:db8::/32", "2001:db8::1", True),
        ("192.168.0.0/24", "::1", False),
        ("0.0.0.0/0", "1.2.3.4", True),
    ],
)
def test_cidr_contains_ip(network: str, address: str, contains: bool) -> None:
    assert networks.contains_ip(cidr(network), address) is contains
    assert networks.contains_ip(cidr(network), ip(address)) is contains


def test_cidr_contains_its_subnets_and_itself() -> None:
    network = cidr("192.168.0.0/16")
    assert networks.contains_cidr(network, "192.168.10.0/24")
    assert networks.contains_cidr(network, network)
    assert not networks.contains_cidr(network, "192.0.0.0/8")
    assert not networks.contains_cidr(network, cidr("10.0.0.0/24"))


def test_masked_clears_the_host_bits() -> None:
    assert networks.masked(cidr("192.168.0.1/24")) == cidr("192.168.0.0/24")
    assert cidr("192.168.0.1/24") != cidr("192.168.0.0/24")
    assert str(cidr("2001:DB8::1/64")) == "2001:db8::1/64"


def test_global_unicast_and_link_local_multicast_are_detected() -> None:
    actual = {
        text: (
            networks.is_global_unicast(ip(text).address),
            networks.is_link_local_multicast(ip(text).address),
        )
        for text in ("10.0.0.1", "224.0.0.1", "224.0.1.1", "255.255.255.255", "ff02::1", "fe80::1")
    }
    assert actual == {
        "10.0.0.1": (True, False),
        "224.0.0.1": (False, True),
        "224.0.1.1": (False, False),
        "255.255.255.255": (False, False),
        "ff02::1": (False, True),
        "fe80::1": (False, False),
    }


def test_is_canonical_accepts_only_the_shortest_form() -> None:
    assert networks.is_canonical("::1")
    assert not networks.is_canonical("0:0:0:0:0:0:0:1")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("192.168.0.1.0", 'ParseAddr("192.168.0.1.0"): IPv4 address too long'),
        ("192.168.0", 'ParseAddr("192.168.0"): IPv4 address too short'),
        ("10.0.0.256", 'ParseAddr("10.0.0.256"): IPv4 field has value >255'),
        ("10.0.0.01", 'ParseAddr("10.0.0.01"): IPv4 field has octet with leading zero'),
        ("10.0.0.x", 'ParseAddr("10.0.0.x"): unexpected character (at "x")'),
        ("localhost", 'ParseAddr("localhost"): unable to parse IP'),
        ("1:2", 'ParseAddr("1:2"): address string too short'),
        ("1::2::3", 'ParseAddr("1::2::3"): multiple :: in address (at ":3")'),
        (
            "12345::",
            'ParseAddr("12345::"): each group must have 4 or less digits (at "12345::")',
        ),
    ],
)
def test_invalid_ip_has_go_error_message(text: str, reason: str) -> None:
    with pytest.raises(EvaluationError) as raised:
        ip(text)
    expected = f'IP Address "{text}" parse error during conversion from string: {reason}'
    assert str(raised.value) == expected


def test_mapped_or_zoned_addresses_and_invalid_cidrs_are_rejected() -> None:
    with pytest.raises(EvaluationError, match="IPv4-mapped IPv6 address .* is not allowed"):
        ip("::ffff:1.2.3.4")
    with pytest.raises(EvaluationError, match="with zone value is not allowed"):
        ip("fe80::1%eth0")
    with pytest.raises(EvaluationError, match="prefix length out of range"):
        cidr("192.168.0.0/33")
    with pytest.raises(EvaluationError, match="no '/'"):
        cidr("192.168.0.0")
    with pytest.raises(EvaluationError, match="IPv4-mapped"):
        cidr("::ffff:192.168.0.0/112")
