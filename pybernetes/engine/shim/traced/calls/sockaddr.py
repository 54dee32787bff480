"""Reads and changes a struct sockaddr, given as the bytes that a traced program has passed.

An address may be too short for its family. The kernel reports that, so nothing here raises.
Source: ip(7), ipv6(7), unix(7).
"""

import sys
from socket import AF_INET, AF_INET6, inet_aton, inet_ntoa

FAMILY_FIELD = slice(0, 2)
PORT_FIELD = slice(2, 4)
IP_FIELDS: dict[int, slice] = {AF_INET: slice(4, 8), AF_INET6: slice(8, 24)}
IP_FAMILIES = frozenset(IP_FIELDS)
PORT_BYTES = 2
FLOW_LABEL_BYTES = 4
IPV4_BYTES = 4
IPV6_BYTES = 16

IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
"""The prefix with which an IPv6 socket uses an IPv4 address."""
ANY_IPV4 = bytes(IPV4_BYTES)
ANY_IPV6 = bytes(IPV6_BYTES)
LOCALHOST_IPV4 = inet_aton("127.0.0.1")
LOCALHOST_IPV6 = (1).to_bytes(IPV6_BYTES)
ANY_IPS = (ANY_IPV4, ANY_IPV6, IPV4_MAPPED_PREFIX + ANY_IPV4)
LOCALHOST_IPS = (LOCALHOST_IPV4, LOCALHOST_IPV6, IPV4_MAPPED_PREFIX + LOCALHOST_IPV4)


def family(address: bytes) -> int:
    return int.from_bytes(address[FAMILY_FIELD], sys.byteorder)


def port(address: bytes) -> int:
    return int.from_bytes(address[PORT_FIELD])


def ip(address: bytes) -> bytes:
    """Return the packed IP; empty for a family that has none."""
    field = IP_FIELDS.get(family(address))
    return address[field] if field else b""


def ipv4_text(address: bytes) -> str:
    """Return the IPv4 address, even a mapped one, in dotted form; empty if there is none."""
    packed = ip(address).removeprefix(IPV4_MAPPED_PREFIX)
    return inet_ntoa(packed) if len(packed) == IPV4_BYTES else ""


def endpoint(address: bytes) -> bytes:
    """Return the port and the IP, without the padding in which equal addresses may differ."""
    return address[PORT_FIELD] + ip(address)


def unix_path(address: bytes) -> bytes:
    """Return the path of a Unix socket; empty for an abstract or unnamed one."""
    return address[FAMILY_FIELD.stop :].partition(b"\0")[0]


def with_port(address: bytes, new_port: int) -> bytes:
    return address[FAMILY_FIELD] + new_port.to_bytes(PORT_BYTES) + address[PORT_FIELD.stop :]


def with_ipv4(address: bytes, new_ip: bytes) -> bytes:
    """Replace the IP. An IPv6 address gets the mapped form."""
    address_family = family(address)
    if address_family == AF_INET6:
        new_ip = IPV4_MAPPED_PREFIX + new_ip
    field = IP_FIELDS[address_family]
    return address[: field.start] + new_ip + address[field.stop :]


def with_ipv6(address: bytes, new_ip: bytes) -> bytes:
    """Replace the IP of an IPv6 address, and clear its flow label."""
    scope = address[IP_FIELDS[AF_INET6].stop :]
    return address[: PORT_FIELD.stop] + bytes(FLOW_LABEL_BYTES) + new_ip + scope


def with_unix_path(address: bytes, new_path: bytes) -> bytes:
    return address[FAMILY_FIELD] + new_path + b"\0"
