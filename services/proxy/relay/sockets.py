"""Creates the proxy's sockets, both for listening and for connections to backends.

The rest of the proxy asks a `Network` for them, because the right socket depends on the kind of
cluster. It may belong in another network namespace (`rootless.BothNetworks`), need another port
(`HighPorts`), or be inherited from the proxy that ran before an upgrade.
"""

import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv4Network
from typing import TYPE_CHECKING, NamedTuple, Protocol

from pybernetes.linux import high_ports
from pybernetes.linux.sockets import IP_FREEBIND

from ..core.balancer import Balancer
from ..core.table import LOOPBACK, TCP, Backend, Front, Route
from ..firewall.client_addresses import ClientAddresses
from ..firewall.nftables import Nftables
from .bound import Bound, Key
from .cuts import Judge
from .wire import CreateSocket, Wire, host_socket

if TYPE_CHECKING:
    from .node_networks import NodeSockets

BACKLOG = 4096
"""The listen backlog; the kernel caps it at net.core.somaxconn."""

_BYTES_ACKED = slice(120, 128)
"""A field of `struct tcp_info`. A SYN counts as one byte."""

Prepare = Callable[[socket.socket], None]
"""Sets an option of a listener. For a new socket, it is called before the socket listens."""

PolicyCheck = Callable[[str, Backend, str, bool], bool]
"""Takes the client IP, the backend, the protocol, and whether a gateway is in between."""


class Place(NamedTuple):
    """A listening address and port, and the network namespace to bind it in."""

    address: str
    port: int
    create: CreateSocket = host_socket
    node_ip: str = ""
    """The node in whose own network the place is; empty in any other namespace."""
    network_id: str = ""
    """The ID of that node's network."""

    @property
    def is_node_loopback(self) -> bool:
        """Whether this is on a node's 127.0.0.1, which the wire cannot tell from the host's."""
        return bool(self.node_ip) and self.address == LOOPBACK

    @property
    def fixed_client_ip(self) -> str:
        """The IP that stands for all clients: the node's on its own 127.0.0.1; otherwise ""."""
        return self.node_ip if self.is_node_loopback else ""

    def key(self, kind: int = socket.SOCK_STREAM) -> Key:
        """Return the key that identifies the socket in a handover to the next proxy."""
        # Each node has its own 127.0.0.1, and gets a new network when it boots.
        address = f"{self.address}%{self.network_id}" if self.node_ip else self.address
        return Key(int(kind), address, self.port, self.create is host_socket)


class _Steering(Protocol):
    """Listens for Service addresses with eBPF, not by binding their ports; see `steering.py`."""

    def covers(self, address: str) -> bool: ...
    def listen(
        self, address: str, port: int, sock: socket.socket | None, prepare: Prepare | None
    ) -> socket.socket: ...

    def set_refused(self, address: str, port: int, *, is_refused: bool) -> None: ...


class Network:
    """Creates the proxy's sockets. This base class uses the proxy's own network namespace."""

    def __init__(self, clients: ClientAddresses | None = None, bound: Bound | None = None) -> None:
        self.clients = clients
        """Lets backends see their clients' addresses. None where pods share the host's network."""
        self.steering: _Steering | None = None
        """The eBPF socket steering; set only if the proxy may load eBPF programs."""
        self.wire: Wire | None = None
        """Access to the pod network's packets; None if pods have none, or the host forbids it."""
        self.nodes: NodeSockets | None = None
        """The nodes' own networks; None if nodes share the host's."""
        self.allows: PolicyCheck | None = None
        """The NetworkPolicy check; set only while the cluster has policies."""
        self.judge: Judge | None = None
        """Says which connections are cut; set only while there are node faults."""
        self.nftables: Nftables | None = None if clients is None else Nftables()
        """The ruleset of the namespace that has the pod bridge."""
        self.bound = bound or Bound()
        """The listening sockets, including those that are inherited from the previous proxy.

        `bound.claim(key, factory)` calls `factory` with the inherited socket or None, and registers
        and returns the result.
        """

    def pick(
        self, balancer: Balancer, client_ip: str, now_s: float, protocol: str = TCP
    ) -> Backend | None:
        """Return a client's backend; None if it has none, or a NetworkPolicy denies the choice."""
        backend = balancer.pick(client_ip, now_s)
        if backend is None or self.allows is None:
            return backend
        via_gateway = False
        return backend if self.allows(client_ip, backend, protocol, via_gateway) else None

    def open_wire(self) -> Wire:
        """Return a new `Wire` for the pod network. Raises OSError."""
        if self.nodes is None:
            return Wire(self._wire_socket)
        return self.nodes.open_wire(self._wire_socket)

    def _wire_socket(self, kind: int, protocol: int) -> socket.socket:
        return host_socket(kind, protocol)

    def is_local(self, address: str) -> bool:
        """Return whether an address belongs to this machine, or to the network of a node on it."""
        is_node_ip = self.nodes is not None and self.nodes.networks.is_node_ip(address)
        return is_node_ip or is_local_address(address)

    def source_ip(self, route: Route, client_ip: str) -> str:
        """Return the address that a client's backend should see; "" for the host's own."""
        if not route.is_masqueraded:
            return client_ip
        front_ip = route.front.address
        has_own_network = self.nodes is not None and self.nodes.creator(front_ip) is not None
        return front_ip if has_own_network else ""

    def is_on_wire(self, backend_ip: str) -> bool:
        """Return whether the wire reaches the connections to a backend."""
        return self.wire is not None

    def is_wire_at(self, place: Place) -> bool:
        """Return whether the wire sees the packets to a listener."""
        return self.wire is not None and not place.is_node_loopback

    def socket_to(self, backend_ip: str, client_ip: str, kind: int) -> socket.socket:
        """Like `socket_for`, but let the backend see `client_ip`, if given and if possible."""
        sock = self.socket_for(backend_ip, kind)
        if client_ip and self.clients is not None:
            self.clients.preserve(sock, client_ip, backend_ip)
        return sock

    def socket_for(self, address: str, kind: int) -> socket.socket:
        """Return a non-blocking socket that reaches `address`. Raises OSError."""
        return host_socket(kind)

    def listen(self, place: Place, prepare: Prepare | None = None) -> socket.socket:
        """Return a non-blocking TCP listener. Raises OSError."""

        def reuse_or_create(inherited: socket.socket | None) -> socket.socket:
            if inherited is not None and prepare is not None:
                prepare(inherited)
            if self.steering is not None and self.steering.covers(place.address):
                return self.steering.listen(place.address, place.port, inherited, prepare)
            if inherited is not None:
                if inherited.getsockname() == (place.address, place.port):
                    return inherited
                inherited.close()  # the previous proxy used eBPF steering, but this one does not
            return listening_socket(place.address, place.port, place.create, prepare=prepare)

        return self.bound.claim(place.key(), reuse_or_create)

    def listen_directly(self, place: Place) -> socket.socket:
        """Like `listen`, but always bind the port, without eBPF steering. Raises OSError."""
        return self.bound.claim(
            place.key(),
            lambda inherited: (
                inherited or listening_socket(place.address, place.port, place.create)
            ),
        )

    def listen_for_datagrams(self, place: Place, receive_bytes: int) -> socket.socket:
        """Return a non-blocking UDP socket. Raises OSError."""
        return self.bound.claim(
            place.key(socket.SOCK_DGRAM),
            lambda inherited: (
                inherited
                or datagram_socket(
                    place.address, place.port, place.create, receive_bytes=receive_bytes
                )
            ),
        )

    def places(self, front: Front) -> list[Place]:
        """Return the addresses to listen on for a frontend; pods connect to the first."""
        in_node = self._node_place(front.address, front.address, front.port)
        return [in_node or Place(front.address, front.port)]

    def route_places(self, route: Route) -> list[Place]:
        """Return the places of a route's frontend, and its place on its node's own 127.0.0.1."""
        places = self.places(route.front)
        if on_loopback := self._node_place(route.node_ip, LOOPBACK, route.front.port):
            places.append(on_loopback)
        # Listening stops at the first failure, and it is the host that may refuse a port.
        return sorted(places, key=lambda place: not place.node_ip)

    def _node_place(self, node_ip: str, address: str, port: int) -> Place | None:
        """Return a place in the own network of the node with this IP; None if there is none."""
        if self.nodes is None or (create := self.nodes.creator(node_ip)) is None:
            return None
        return Place(address, port, create, node_ip, self.nodes.id_of(node_ip))


class HighPorts(Network):
    """The host's network, for a cluster that moves ports which it cannot bind to higher ones."""

    def __init__(self, ports: high_ports.Ports, services: IPv4Network, bound: Bound) -> None:
        super().__init__(None, bound)
        self._port_mapping = ports
        self._service_cidr = services

    def socket_for(self, address: str, kind: int) -> socket.socket:
        return high_ports.Socket(self._port_mapping, kind | socket.SOCK_NONBLOCK)

    def places(self, front: Front) -> list[Place]:
        """Return a frontend's address, with the higher port if its own has been moved."""
        nominal_address, port, protocol = front
        address = self._port_mapping.real_host(nominal_address)
        # A cluster IP's port may move to a spare one if it is in use. A NodePort must not.
        if protocol == TCP and IPv4Address(address) in self._service_cidr:
            host_port = self._port_mapping.divert_if_taken(address, port)
        else:
            host_port = self._port_mapping.real(address, port, is_tcp=protocol == TCP)
        return [Place(address, host_port)]


HOST = Network()


def listening_socket(
    address: str, port: int, create: CreateSocket = host_socket, *, prepare: Prepare | None = None
) -> socket.socket:
    """Return a non-blocking TCP listener; its connections inherit the stream options.

    The address may still be missing on this host. Raises OSError when the port is taken.
    """
    sock = create(socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        set_stream_options(sock)
        if prepare is not None:
            prepare(sock)
        sock.bind((address, port))
        sock.listen(BACKLOG)
    except OSError:
        sock.close()
        raise
    return sock


def datagram_socket(
    address: str, port: int, create: CreateSocket = host_socket, *, receive_bytes: int
) -> socket.socket:
    """Return a non-blocking UDP socket; like `listening_socket` otherwise."""
    sock = create(socket.SOCK_DGRAM)
    try:
        sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
        sock.bind((address, port))
    except OSError:
        sock.close()
        raise
    return sock


def connected_datagram_socket(network: Network, backend: Backend, client_ip: str) -> socket.socket:
    """Return a non-blocking UDP socket connected to a backend. Raises OSError."""
    sock = network.socket_to(backend.address, client_ip, socket.SOCK_DGRAM)
    try:
        sock.connect(backend)
    except OSError:
        sock.close()
        raise
    return sock


def needs_root(port: int, error: OSError) -> bool:
    """Return whether a bind has failed because the host reserves ports below 1024 for root."""
    return isinstance(error, PermissionError) and port < high_ports.UNPRIVILEGED_PORT_START


def is_local_address(address: str) -> bool:
    """Return whether an address is local to this machine."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        try:
            sock.bind((address, 0))
        except OSError:
            return False
    return True


def backend_socket(network: Network, address: str) -> socket.socket:
    """Return a non-blocking TCP socket to connect with."""
    sock = network.socket_for(address, socket.SOCK_STREAM)
    set_stream_options(sock)
    return sock


def has_been_connected(sock: socket.socket) -> bool:
    """Return whether a socket's SYN was acknowledged, even if the connection has ended since."""
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.stop)
    return any(info[_BYTES_ACKED])


def set_stream_options(sock: socket.socket) -> None:
    """Enable TCP_NODELAY and TCP keepalive."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    keep_alive(sock)


def keep_alive(sock: socket.socket) -> None:
    """Enable TCP keepalive, to detect a dead peer within two minutes."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 60)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 15)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 4)
