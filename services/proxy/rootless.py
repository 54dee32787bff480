"""The proxy of a rootless cluster whose pods have their own network namespaces.

It listens on cluster IPs twice, on the host and beside the bridge, and connects to a backend from
the side that has it. Nothing routes between the two sides. Instead, DNAT sends the TCP connections
that pods open to nodes and other machines to the proxy, which opens them again from the host.
"""

import socket
import struct
from collections.abc import Collection
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.component.logs import get_logger
from pybernetes.component.rootless_network import (
    NODE_HOST_NUMBER,
    SOCKETS_MAX,
    RootlessNetwork,
    port_on_host,
)

from . import firewall as nft
from .core.outliers import Outliers
from .core.table import LOOPBACK, Backend, Front
from .engine import Engine
from .sockets import Network, Place, listening_socket

TABLE: Final = "egress"
EGRESS_PORT: Final = 15_001
"""On 127.0.0.1 beside the bridge, where nothing else listens."""
DNS_PORT: Final = 53
PRIORITY_DNAT, META_L4PROTO, TRANSPORT_HEADER, PORT_OFFSET = -100, 16, 2, 2
NAT_DNAT, PORT_REGISTER = 1, 2
SO_ORIGINAL_DST: Final = 80
SOCKADDR_IN: Final = struct.Struct(">2xH4s8x")

log = get_logger("rootless")


class BothNetworks(Network):
    """The host's network and the pod network."""

    def __init__(self, inside: RootlessNetwork) -> None:
        self._inside = inside
        self._spare: dict[int, list[socket.socket]] = {}

    def socket_for(self, address: str, kind: int) -> socket.socket:
        """Return a non-blocking socket on the side that has `address`. Raises OSError."""
        if self._inside.has(address):
            return self._socket_inside(kind)
        return super().socket_for(address, kind)

    def places(self, front: Front) -> list[Place]:
        """Return where to listen for a front."""
        if IPv4Address(front.address) not in self._inside.services:
            return super().places(front)
        on_host = super().places(front._replace(port=port_on_host(front.port)))
        return [Place(front.address, front.port, self._socket_inside), *on_host]

    def _socket_inside(self, kind: int) -> socket.socket:
        if not self._spare.get(kind):  # one request to the holder serves many connections
            self._spare[kind] = self._inside.sockets(kind, SOCKETS_MAX)
        return self._spare[kind].pop()

    def relay_egress(
        self, engine: Engine, outliers: Outliers, dns_address: str, dns_port: int
    ) -> None:
        """Carry the connections that leave the pod network; log it if the kernel cannot."""
        dns = Backend(dns_address, dns_port) if dns_address else None
        try:
            listener = listening_socket(LOOPBACK, EGRESS_PORT, self._socket_inside)
            engine.open_transparent(listener, partial(_OriginalDestination, outliers))
            (kernel,) = self._inside.sockets(
                socket.SOCK_RAW, family=socket.AF_NETLINK, protocol=nft.NETLINK_NETFILTER
            )
            nft.commit(_table(self._inside, dns), kernel)
        except OSError as error:
            log.error(
                "pods cannot reach nodes or other machines",
                error=str(error),
                hint="this needs a kernel with nf_tables and NAT",
            )


class _OriginalDestination:
    """Chooses the address that a pod connected to, before DNAT."""

    def __init__(self, outliers: Outliers, client: socket.socket) -> None:
        self._outliers = outliers
        self._client = client

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        """Return it once."""
        if tried:
            self._outliers.worked(*tried)  # forget it: a pod may try any number of addresses
            return None
        try:
            raw = self._client.getsockopt(socket.IPPROTO_IP, SO_ORIGINAL_DST, SOCKADDR_IN.size)
        except OSError:  # the connection is gone already
            return None
        port, address = SOCKADDR_IN.unpack(raw)
        return Backend(socket.inet_ntoa(address), port)


def _table(inside: RootlessNetwork, dns: Backend | None) -> list[nft.Message]:
    """Return the DNAT table. Questions to other DNS servers go to ours, which forwards them."""
    to_proxy = _protocol(socket.IPPROTO_TCP) + _dnat(Backend(LOOPBACK, EGRESS_PORT))
    last_byte = IPv4Network("0.0.0.0/24").hostmask
    to_node = nft.to_addresses(
        inside.pods.network_address + NODE_HOST_NUMBER, inside.pods.netmask + int(last_byte)
    )
    rules = [
        to_node + to_proxy,
        *(
            nft.to_network(each) + nft.verdict(nft.ACCEPT)
            for each in (inside.pods, inside.services)
        ),
        to_proxy,
    ]
    if dns is not None:
        port = nft.expression(
            "payload", {1: nft.REGISTER, 2: TRANSPORT_HEADER, 3: PORT_OFFSET, 4: 2}
        )
        is_dns = _protocol(socket.IPPROTO_UDP) + port + nft.equals(DNS_PORT.to_bytes(2))
        rules.append(is_dns + _dnat(dns))
    return [*nft.deletion(TABLE), *nft.creation(TABLE, "nat", PRIORITY_DNAT, rules)]


def _protocol(number: int) -> bytes:
    return nft.expression("meta", {1: nft.REGISTER, 2: META_L4PROTO}) + nft.equals(bytes([number]))


def _dnat(to: Backend) -> bytes:
    return (
        nft.expression("immediate", {1: nft.REGISTER, 2: {1: socket.inet_aton(to.address)}})
        + nft.expression("immediate", {1: PORT_REGISTER, 2: {1: to.port.to_bytes(2)}})
        + nft.expression("nat", {1: NAT_DNAT, 2: socket.AF_INET, 3: nft.REGISTER, 5: PORT_REGISTER})
    )
