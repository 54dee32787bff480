"""Parses and builds the IPv4 packets that the relay handles itself, through raw sockets.

Source: RFC 791 (IP), RFC 792 (ICMP) and RFC 9293 (TCP).
"""

import socket
import struct
from typing import Final, NamedTuple

from ..core.firewall import RELEASED, URGENT_POINTER_OFFSET

SYN: Final = 0x02
RST: Final = 0x04
ACK: Final = 0x10

# Offsets in the IP header.
SOURCE_OFFSET: Final = 12
DESTINATION_OFFSET: Final = 16

# Offsets in the TCP header.
DESTINATION_PORT_OFFSET: Final = 2
_HEADER_LENGTH_OFFSET: Final = 12
FLAGS_OFFSET: Final = 13
_CHECKSUM_OFFSET: Final = 16

HEADERS_BYTES_MAX: Final = 120
"""An IP header and a TCP header, both with the longest options."""

# The codes of ICMP's "destination unreachable".
NETWORK_UNREACHABLE: Final = 0
HOST_UNREACHABLE: Final = 1
PORT_UNREACHABLE: Final = 3
_DESTINATION_UNREACHABLE: Final = 3

_IP_HEADER: Final = struct.Struct("!BxH4xBB2x4s4s")
_IP_VERSION_AND_LENGTH: Final = 0x45
_TTL: Final = 64
_TCP_HEADER: Final = struct.Struct("!HHIIBB6x")
_TCP_HEADER_LENGTH: Final = (_TCP_HEADER.size // 4) << 4
_PORTS: Final = struct.Struct("!HH")
_UDP_HEADER: Final = struct.Struct("!HH4x")
_ICMP_HEADER: Final = struct.Struct("!BBH4x")
_QUOTED_BYTES: Final = 8
"""An ICMP error quotes this much of the failed packet, after its IP header."""

Address = tuple[str, int]


class Syn(NamedTuple):
    """A client's request for a TCP connection."""

    client: Address
    server: Address
    header: bytes
    """The TCP header with its options."""


def parse_syn(packet: bytes) -> Syn | None:
    """Return the SYN in an IP packet, or None if its TCP header is malformed."""
    start = (packet[0] & 0x0F) * 4
    if len(packet) < start + _TCP_HEADER.size:
        return None
    header_bytes = (packet[start + _HEADER_LENGTH_OFFSET] >> 4) * 4
    if not _TCP_HEADER.size <= header_bytes <= len(packet) - start:
        return None
    client_port, server_port = _PORTS.unpack_from(packet, start)
    client = (socket.inet_ntoa(packet[SOURCE_OFFSET : SOURCE_OFFSET + 4]), client_port)
    server = (socket.inet_ntoa(packet[DESTINATION_OFFSET : DESTINATION_OFFSET + 4]), server_port)
    return Syn(client, server, packet[start : start + header_bytes])


def released(syn: Syn) -> bytes:
    """Return a copy of a SYN that is marked as RELEASED."""
    options = syn.header[_TCP_HEADER.size :]
    header = syn.header[:URGENT_POINTER_OFFSET] + RELEASED.to_bytes(2) + options
    return _tcp_packet(syn.client[0], syn.server[0], header)


def refusal(syn: Syn) -> bytes:
    """Return the reset with which a closed port answers a SYN."""
    sequence = _TCP_HEADER.unpack_from(syn.header)[2]
    header = _tcp_header(syn.server, syn.client, sequence=0, ack=sequence + 1, flags=RST | ACK)
    return _tcp_packet(syn.server[0], syn.client[0], header)


def syn_unreachable(syn: Syn, code: int) -> bytes:
    """Return the ICMP error for a SYN that has not reached its server."""
    return _unreachable(syn.client[0], syn.server[0], socket.IPPROTO_TCP, syn.header, code)


def datagram_refusal(client: Address, server: Address) -> bytes:
    """Return the ICMP error with which a closed port answers a UDP datagram."""
    header = _UDP_HEADER.pack(client[1], server[1])
    return _unreachable(client[0], server[0], socket.IPPROTO_UDP, header, PORT_UNREACHABLE)


def probe(local: Address, remote: Address, *, acknowledged: int, received: int) -> bytes:
    """Return a segment that makes the remote end of a connection send an ACK at once.

    `acknowledged` is the next sequence number that the remote end has to acknowledge, and
    `received` the next one that the local end expects.

    The segment repeats an old byte, because Linux answers only two empty probes per second. It is
    not the last old byte: that one would count as activity, and restart the keepalive timer.
    """
    header = _tcp_header(local, remote, sequence=acknowledged - 2, ack=received, flags=ACK)
    return _tcp_packet(local[0], remote[0], header + b"\0")


def _tcp_header(
    source: Address, destination: Address, *, sequence: int, ack: int, flags: int
) -> bytes:
    return _TCP_HEADER.pack(
        source[1], destination[1], sequence % 2**32, ack % 2**32, _TCP_HEADER_LENGTH, flags
    )


def _tcp_packet(source_ip: str, destination_ip: str, segment: bytes) -> bytes:
    """Return an IP packet with a segment, whose checksum is replaced."""
    source = socket.inet_aton(source_ip)
    destination = socket.inet_aton(destination_ip)
    before = segment[:_CHECKSUM_OFFSET]
    after = segment[_CHECKSUM_OFFSET + 2 :]
    pseudo_header = source + destination + struct.pack("!HH", socket.IPPROTO_TCP, len(segment))
    checksum = _checksum(pseudo_header + before + after)
    header = _ip_header(source, destination, socket.IPPROTO_TCP, len(segment))
    return header + before + checksum.to_bytes(2) + after


def _unreachable(client_ip: str, server_ip: str, protocol: int, header: bytes, code: int) -> bytes:
    client = socket.inet_aton(client_ip)
    server = socket.inet_aton(server_ip)
    quoted = _ip_header(client, server, protocol, len(header)) + header[:_QUOTED_BYTES]
    checksum = _checksum(_ICMP_HEADER.pack(_DESTINATION_UNREACHABLE, code, 0) + quoted)
    message = _ICMP_HEADER.pack(_DESTINATION_UNREACHABLE, code, checksum) + quoted
    return _ip_header(server, client, socket.IPPROTO_ICMP, len(message)) + message


def _ip_header(source: bytes, destination: bytes, protocol: int, payload_bytes: int) -> bytes:
    """Return an IP header without a checksum. The kernel adds that to a packet that it sends."""
    length = _IP_HEADER.size + payload_bytes
    return _IP_HEADER.pack(_IP_VERSION_AND_LENGTH, length, _TTL, protocol, source, destination)


def _checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071)."""
    padded = data + bytes(len(data) % 2)
    # 0x10000 is 1 modulo 0xFFFF, so the remainder is the one's complement sum of the 16-bit words.
    return -int.from_bytes(padded) % 0xFFFF
