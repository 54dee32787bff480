"""A client's requests to a `Server`, and to cluster DNS."""

import asyncio
import socket

import dnslib

from pybernetes.primitives.dataclass import dataclass

from . import outcomes
from .network import Address, Network
from .servers import MESSAGE_BYTES_MAX, Greeting
from .steps import Protocol

REQUEST = b"hello"
TIMEOUT_S = 5.0
"""For the connection, and again for the response. A SYN is retransmitted at least twice in it."""

Reply = Greeting | str
"""A string is the outcome of a request that has failed."""


@dataclass(frozen=True, slots=True)
class DnsAnswer:
    code: str
    """Such as NOERROR or NXDOMAIN."""
    addresses: tuple[str, ...] = ()
    has_alias: bool = False


async def request(sock: socket.socket, address: Address) -> Reply:
    """Connect, send a request, and read the response."""
    return await connect(sock, address) or await ask(sock)


async def connect(sock: socket.socket, address: Address, timeout_s: float = TIMEOUT_S) -> str:
    """Return the outcome if the connection fails; otherwise an empty string."""
    try:
        async with asyncio.timeout(timeout_s) as deadline:
            await asyncio.get_running_loop().sock_connect(sock, address)
    except OSError as error:
        return outcomes.NO_CONNECTION if deadline.expired() else outcomes.of_error(error)
    return ""


async def ask(sock: socket.socket) -> Reply:
    try:
        sock.send(REQUEST)
    except OSError as error:
        return outcomes.of_error(error)
    return await read_greeting(sock)


async def read_greeting(sock: socket.socket) -> Reply:
    message = await _read(sock)
    return Greeting.decode(message) if isinstance(message, bytes) else message


async def resolve(network: Network, server_ip: str, name: str) -> DnsAnswer:
    """Query the A records of a full name."""
    with network.client_socket(Protocol.UDP) as sock:
        sock.connect((server_ip, 53))
        sock.send(dnslib.DNSRecord.question(name).pack())
        message = await _read(sock)
    if isinstance(message, str):
        return DnsAnswer(message)
    response = dnslib.DNSRecord.parse(message)
    addresses = [str(record.rdata) for record in response.rr if record.rtype == dnslib.QTYPE.A]
    return DnsAnswer(
        code=dnslib.RCODE[response.header.rcode],
        addresses=tuple(addresses),
        has_alias=any(record.rtype == dnslib.QTYPE.CNAME for record in response.rr),
    )


async def _read(sock: socket.socket) -> bytes | str:
    """Return a message, or the outcome if none comes."""
    try:
        async with asyncio.timeout(TIMEOUT_S) as deadline:
            message = await asyncio.get_running_loop().sock_recv(sock, MESSAGE_BYTES_MAX)
    except OSError as error:
        return outcomes.NO_RESPONSE if deadline.expired() else outcomes.of_error(error)
    return message or outcomes.EOF
