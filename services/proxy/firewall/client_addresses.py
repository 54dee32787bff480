"""Lets a backend see the client's IP, although the proxy connects to it.

The proxy stores the client's IPv4 address in its socket's 32-bit priority (SO_PRIORITY). An
nftables rule from `core/firewall.py` makes this value the connection's source address, and
conntrack brings the replies back. Unlike IP_TRANSPARENT, this needs no policy routing, and if the
rule is missing, connections still work.
"""

import socket
import struct
from collections.abc import Callable, Collection
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

ADDRESSES_MAX: Final = 16_384


class _Address(NamedTuple):
    priority: bytes
    """The address as a socket priority.

    It is empty for the host's own addresses, which are not preserved: backends see the node's IP.
    """
    is_in_pod_network: bool
    is_remote_pod: bool


class ClientAddresses:
    """Preserves the client's source IP on connections whose replies pass through this machine."""

    def __init__(
        self, pods: IPv4Network, is_host: Callable[[str], bool], nodes: IPv4Network | None = None
    ) -> None:
        """`nodes` is the range of nodes that are on the bridge, if that is not within `pods`."""
        self._pods = pods
        self._nodes = nodes or pods
        self._is_host = is_host
        self._remote: Collection[IPv4Network] = ()
        self._classify = lru_cache(maxsize=ADDRESSES_MAX)(self._classify_uncached)

    def set_remote(self, networks: Collection[IPv4Network]) -> None:
        """Set the pod networks of other machines."""
        self._remote = networks
        self._classify.cache_clear()

    def preserve(self, sock: socket.socket, client_ip: str, backend_ip: str) -> None:
        """Mark an unconnected socket with the client's IP, if that can be preserved."""
        client = self._classify(client_ip)
        backend = self._classify(backend_ip)
        if not client.priority or not backend.is_in_pod_network or client_ip == backend_ip:
            return
        if backend.is_remote_pod and (client.is_remote_pod or not client.is_in_pod_network):
            return  # the replies would not come back through this machine
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, client.priority)
        except PermissionError:
            # Without CAP_NET_ADMIN the rule is missing too, and that failure is logged elsewhere.
            return

    def _classify_uncached(self, text: str) -> _Address:
        address = IPv4Address(text)
        return _Address(
            priority=b"" if self._is_host(text) else struct.pack("=I", int(address)),
            is_in_pod_network=address in self._pods or address in self._nodes,
            is_remote_pod=any(address in network for network in self._remote),
        )
