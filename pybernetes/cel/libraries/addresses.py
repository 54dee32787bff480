"""Parses IP addresses and CIDRs as Go does, with Go's error messages.

Source: Go's package net/netip.
"""

import json
import re
from ipaddress import AddressValueError, IPv4Address, IPv6Address
from typing import Final

Address = IPv4Address | IPv6Address

_GROUPS_MAX: Final = 8


def parse_address(text: str) -> Address:
    """Parse an IP address. Raises ValueError with Go's wording."""
    # The first separator decides the family: "." means IPv4, and ":" means IPv6.
    match = re.search("[.:%]", text)
    separator = match[0] if match else ""
    try:
        if separator == ".":
            return IPv4Address(text)
        if separator == ":":
            return IPv6Address(text)
    except AddressValueError:
        pass
    if separator == ".":
        reason = _ipv4_error(text)
    elif separator == ":":
        reason = _ipv6_error(text)
    else:
        reason = _unknown_family_error(text)
    raise ValueError(f"ParseAddr({quoted(text)}): {reason}")


def parse_network(text: str) -> tuple[Address, int]:
    """Parse a CIDR such as `10.0.0.1/8` into address and prefix length. Raises ValueError."""
    address_text, slash, bits = text.rpartition("/")
    if not slash:
        raise _network_error(text, "no '/'")
    try:
        ip = parse_address(address_text)
    except ValueError as error:
        raise _network_error(text, str(error)) from None
    if isinstance(ip, IPv6Address) and ip.scope_id:
        raise _network_error(text, "IPv6 zones cannot be present in a prefix")
    if not re.fullmatch("0|[1-9][0-9]*", bits):
        raise _network_error(text, f"bad bits after slash: {quoted(bits)}")
    if int(bits) > ip.max_prefixlen:
        raise _network_error(text, "prefix length out of range")
    return ip, int(bits)


def _network_error(text: str, reason: str) -> ValueError:
    return ValueError(f"netip.ParsePrefix({quoted(text)}): {reason}")


def _unknown_family_error(text: str) -> str:
    return "missing IPv6 address" if "%" in text else "unable to parse IP"


def _ipv4_error(text: str) -> str:
    """Return Go's reason for rejecting a text that is known to be an invalid IPv4 address."""
    parts = text.split(".")
    offset = 0
    for index, part in enumerate(parts):
        non_digit = re.search("[^0-9]", part)
        if non_digit:
            return f"unexpected character (at {quoted(text[offset + non_digit.start() :])})"
        if len(part) > 1 and part[0] == "0":
            return "IPv4 field has octet with leading zero"
        if part and int(part) > 255:
            return "IPv4 field has value >255"
        if not part:
            # Quote the text from the dot before the empty field, if there is one.
            start = max(offset - 1, 0) if index else 0
            return f"IPv4 field must have at least one digit (at {quoted(text[start:])})"
        if index > 3:
            return "IPv4 address too long"
        offset += len(part) + 1
    return "IPv4 address too short"


def _ipv6_error(text: str) -> str:
    """Return Go's reason for rejecting a text that is known to be an invalid IPv6 address."""
    text, percent, zone = text.partition("%")
    if percent and not zone:
        return "zone must be a non-empty string"
    offset = 2 if text.startswith("::") else 0
    groups = 0
    has_double_colon = offset > 0
    # Each iteration reads one group of hex digits, and the ":" or "::" after it.
    while groups < _GROUPS_MAX:
        hex_match = re.compile("[0-9A-Fa-f]*").match(text, offset)
        assert hex_match is not None
        position = f"(at {quoted(text[offset:])})"
        if len(hex_match[0]) > 4:
            return f"each group must have 4 or less digits {position}"
        if not hex_match[0]:
            return f"each colon-separated field must have at least one digit {position}"
        offset = hex_match.end()
        groups += 1
        if text[offset : offset + 1] == ".":  # the group begins an IPv4 address: ::ffff:1.2.3.4
            if not has_double_colon and groups != _GROUPS_MAX - 1:
                message = "embedded IPv4 address must replace the final 2 fields of the address"
                return f"{message} {position}"
            return _ipv4_error(text[hex_match.start() :])
        if offset == len(text):
            break
        if text[offset] != ":":
            return f"unexpected character, want colon (at {quoted(text[offset:])})"
        if offset + 1 == len(text):
            return f"colon must be followed by more characters (at {quoted(text[offset:])})"
        offset += 1
        if text[offset] == ":":
            if has_double_colon:
                return f"multiple :: in address (at {quoted(text[offset:])})"
            has_double_colon = True
            offset += 1
            if offset == len(text):
                break
    if offset < len(text):
        return f"trailing garbage after address (at {quoted(text[offset:])})"
    if groups < _GROUPS_MAX:
        return "address string too short"
    return "the :: must expand to at least one field of zeros"


def quoted(text: str) -> str:
    """Return a string as Go quotes it."""
    return json.dumps(text, ensure_ascii=False)
