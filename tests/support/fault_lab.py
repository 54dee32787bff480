"""A cluster with one pod on each of three nodes, and every path between them. Needs root.

The pods only sleep. The test's own sockets, created in their network namespaces, are the clients
and servers. A message is an HTTP request, so that it passes the Ingress controller too.
"""

import asyncio
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from itertools import cycle, pairwise
from pathlib import Path
from typing import Any, NamedTuple

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, NodeFaults
from pybernetes.linux import namespaces
from pybernetes.linux.files import socket_address
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.rootless_network import port_on_host
from pybernetes.operations.faults.node_faults import _networks_of
from pybernetes.pytest import Pyb
from pybernetes.testing.ports import free_port
from pybernetes.uninterrupted import in_own_thread

from .routes import ingress, ingress_path

NODES = ("node-1", "node-2", "node-3")
IMAGE = "localhost:1/busybox:1"
PORT = 8000
BROADCAST_PORT = 8001
CLIENT_PORTS = range(61_000, 64_000)
"""For UDP, above the ephemeral ports: the relay's idle flows have those, with the same IPs."""
TCP = socket.SOCK_STREAM
UDP = socket.SOCK_DGRAM
PATIENCE_S = 60.0
RESEND_S = 0.2
CONNECT_ONLY = ("API", "health check")
"""The names of the ways whose servers do not understand our requests."""
RESPONSE = b"HTTP/1.1 204 No Content\r\n\r\n"
DNS_QUERY = b"\1\0\0\1\0\0\0\0\0\0\x0akubernetes\7default\3svc\7cluster\5local\0\0\1\0\1"
"""Without its ID."""

Address = tuple[str, int]


class Way(NamedTuple):
    """One way from a client to a server."""

    name: str
    kind: socket.SocketKind
    address: Address
    sides: tuple[str, ...]
    """The sides that its packets pass, from the client's to the server's."""
    is_from_node: bool = False
    """Whether the client is a hostNetwork pod, in the own network of its node."""

    def is_cut(self, faults: NodeFaults) -> bool:
        return any(faults.is_cut(*hop) for hop in pairwise(self.sides))

    def __str__(self) -> str:
        origin = "hostNetwork on " if self.is_from_node else ""
        return f"{self.name} {self.kind.name}: {origin}{' > '.join(self.sides)}"


class Connection:
    """A client's socket."""

    def __init__(self, way: Way, sock: socket.socket) -> None:
        self.way = way
        self.sock = sock
        self.is_connected = False
        self.token = ""
        """Identifies the latest request in `Lab.received`."""

    async def ask(self) -> None:
        """Connect if necessary, send a request, and wait for any response. Raises OSError."""
        loop = asyncio.get_running_loop()
        self.token = secrets.token_hex(8)
        request = f"GET /{self.token} HTTP/1.1\r\nHost: {self.way.sides[-1]}\r\n\r\n".encode()
        if not self.is_connected:
            await loop.sock_connect(self.sock, self.way.address)
            self.is_connected = True
        if self.way.name in CONNECT_ONLY:
            return
        if self.way.kind == TCP:
            await loop.sock_sendall(self.sock, request)
            response = await loop.sock_recv(self.sock, 4096)
            assert b" 204 " in response, response
        elif self.way.name == "DNS":
            await self._exchange_datagram(secrets.token_bytes(2) + DNS_QUERY, echoed_bytes=2)
        else:
            await self._exchange_datagram(request, echoed_bytes=len(request))

    async def _exchange_datagram(self, request: bytes, echoed_bytes: int) -> None:
        """Resend a request until its own response arrives; earlier ones may have got several."""
        loop = asyncio.get_running_loop()
        response = b""
        while not response.startswith(request[:echoed_bytes]):
            await loop.sock_sendall(self.sock, request)
            with suppress(TimeoutError):
                async with asyncio.timeout(RESEND_S):
                    response = await loop.sock_recv(self.sock, 4096)


class Lab:
    """The cluster. Each node has a pod, a Service and an Ingress host with the node's name."""

    def __init__(self, spec: ClusterSpec, pyb: Pyb, run: Callable[..., str]) -> None:
        self.run = run
        """Runs `pybernetes` as the cluster's owner."""
        self.spec = spec
        self.pyb = pyb
        self.received: set[str] = set()
        """The tokens of the requests that have reached a server."""
        self._accepted: dict[str, asyncio.StreamWriter] = {}
        """The server's end of each request's connection, by token."""
        self._host_server_port = free_port()
        self._host_ports = {node: free_port() for node in NODES}
        self.pods = [*NODES, *(map(_host_pod, NODES) if spec.has_node_networks else ())]
        self._sleep_s = {pod: str(10**8 + secrets.randbelow(10**8)) for pod in self.pods}
        self._resources = AsyncExitStack()
        self._client_ports = cycle(CLIENT_PORTS)
        with_health_check = self._service("local")
        with_health_check["spec"]["externalTrafficPolicy"] = "Local"
        pyb.apply(with_health_check)
        for node in NODES:
            pyb.apply(self._pod(node), self._service(node))
            if spec.has_node_networks:
                pyb.apply(self._pod(node, has_host_network=True))
            pyb.apply(ingress(node, node, ingress_path(service=node)))

    def wait_ready(self) -> None:
        for node in NODES:
            self.pyb.wait("node", node, "Ready", timeout_s=PATIENCE_S)
            self.pyb.wait("ingress", node, lambda current: current["status"]["loadBalancer"])
        for pod in self.pods:
            self.pyb.wait("pod", pod, "Ready", timeout_s=PATIENCE_S)
        self.pyb.settle()

    def ways(self) -> list[Way]:
        """Return the ways from the host and from each pod to everything."""
        ways = [way for node in NODES for way in self._ways_to(node)]
        spec = self.spec
        for client in NODES:
            to_control_plane = (client, CONTROL_PLANE)
            host_server = (spec.api_endpoint, self._host_server_port)
            ways += [
                Way("API", TCP, (spec.kubernetes_address, 443), to_control_plane),
                Way("API", TCP, (spec.api_endpoint, spec.api_port), to_control_plane),
                Way("DNS", UDP, (spec.dns_address, 53), to_control_plane),
                Way("host", TCP, host_server, (client, OUTSIDE)),
            ]
        health_port = self.pyb.get("service", "local")["spec"]["healthCheckNodePort"]
        for number, node in enumerate(NODES, 1):
            address = (spec.node_ip(number), health_port)
            ways.append(Way("health check", TCP, address, (OUTSIDE, node)))
        if spec.has_node_networks:
            ways += self._ways_of_node_networks(ways)
        return ways

    def _ways_of_node_networks(self, ways: list[Way]) -> list[Way]:
        """Return the ways from and to hostNetwork pods, given those of the other pods."""
        from_nodes = [way._replace(is_from_node=True) for way in ways if way.sides[0] != OUTSIDE]
        to_localhost = [
            way._replace(name="localhost", address=("127.0.0.1", way.address[1]))
            for way in from_nodes
            if way.name == "NodePort" and way.sides[0] == way.sides[1]
        ]
        to_nodes = [
            way._replace(name="hostNetwork", address=(way.address[0], PORT))
            for way in ways
            if way.name == "hostPort" and (self.spec.privileged or way.sides[0] != OUTSIDE)
        ]
        return [*from_nodes, *to_localhost, *to_nodes]

    def _ways_to(self, server: str) -> Iterator[Way]:
        pod_ip = self.pyb.get("pod", server)["status"]["podIP"]
        service = self.pyb.get("service", server)
        (balancer,) = service["status"]["loadBalancer"]["ingress"]
        (gateway,) = self.pyb.get("ingress", server)["status"]["loadBalancer"]["ingress"]
        node_ips = {node: self.spec.node_ip(number) for number, node in enumerate(NODES, 1)}
        for client in (*NODES, OUTSIDE):
            is_rootless_host = client == OUTSIDE and not self.spec.privileged
            direct = (client, server)
            for kind, port in zip((TCP, UDP), service["spec"]["ports"], strict=True):
                if client != server and not is_rootless_host:
                    yield Way("pod IP", kind, (pod_ip, PORT), direct)
                for ip in (service["spec"]["clusterIP"], balancer["ip"]):
                    yield Way("Service", kind, _web_address(ip, is_rootless_host), direct)
                for entry, ip in node_ips.items():
                    yield Way("NodePort", kind, (ip, port["nodePort"]), (client, entry, server))
                yield Way("hostPort", kind, (node_ips[server], self._host_ports[server]), direct)
            address = _web_address(gateway["ip"], is_rootless_host)
            yield Way("Ingress", TCP, address, (client, OUTSIDE, server))

    def record(self, *faults: Fault) -> NodeFaults:
        """Record faults, and have only the proxy enforce them. So the nodes stay Ready."""
        nodes = NodeFaults(faults).sides()
        recorded = NodeFaults(faults, _networks_of(self.spec, nodes))
        fault_directory.write(self.spec.faults, recorded)
        if recorded:
            (self.spec.faults / fault_directory.RECORD).chmod(0o644)  # for a rootless cluster
        path = fault_directory.socket_of(self.spec.faults, fault_directory.PROXY)
        with socket.socket(socket.AF_UNIX) as proxy, socket_address(path) as address:
            proxy.settimeout(PATIENCE_S)
            proxy.connect(address)
            proxy.sendall(fault_directory.APPLY + b"\n")
            assert proxy.recv(4096) == b"\n"
        return recorded

    def serve_during(self, scenario: Callable[[], Awaitable[None]]) -> None:
        """Run a scenario beside the servers. Afterwards, all sockets are closed."""
        asyncio.run(self._serve_during(scenario))

    async def _serve_during(self, scenario: Callable[[], Awaitable[None]]) -> None:
        loop = asyncio.get_running_loop()
        self._namespaces = {pod: self._namespace_of(pod) for pod in self.pods}
        async with self._resources:
            for place in (*self.pods, OUTSIDE):
                listener = self._socket(place, TCP)
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                on_host = (self.spec.api_endpoint, self._host_server_port)
                listener.bind(on_host if place == OUTSIDE else ("", PORT))
                server = await asyncio.start_server(self._respond, sock=listener, backlog=1024)
                self._resources.callback(server.close)
            for pod in self.pods:
                sock = self._socket(pod, UDP)
                sock.bind(("", PORT))
                loop.add_reader(sock, self._respond_to_datagram, sock)
                self._resources.callback(loop.remove_reader, sock)
            await scenario()

    def connection(self, way: Way) -> Connection:
        """Return a client that has not connected yet."""
        place = _host_pod(way.sides[0]) if way.is_from_node else way.sides[0]
        sock = self._socket(place, way.kind)
        if place != OUTSIDE and way.kind == UDP:
            sock.bind(("", next(self._client_ports)))
        return Connection(way, sock)

    def broadcast_socket(self, node: str) -> socket.socket:
        """Return a UDP socket in a node's own network that sends and receives broadcasts."""
        sock = self._socket(_host_pod(node), UDP)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.bind(("", BROADCAST_PORT))
        return sock

    def reset_server_of(self, connection: Connection) -> None:
        """Close the server's end of a connection with a reset, as the kill of its process may."""
        transport = self._accepted[connection.token].transport
        sock = transport.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        transport.abort()

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # This also keeps the writer, which would close its connection if it were collected.
        self._resources.callback(lambda: writer.transport.abort())
        with suppress(asyncio.IncompleteReadError, OSError):
            while True:
                token = _token_of(await reader.readuntil(b"\r\n\r\n"))
                self.received.add(token)
                self._accepted[token] = writer
                writer.write(RESPONSE)

    def _respond_to_datagram(self, sock: socket.socket) -> None:
        request, client = sock.recvfrom(4096)
        self.received.add(_token_of(request))
        sock.sendto(request, client)

    def _socket(self, place: str, kind: socket.SocketKind) -> socket.socket:
        """Return a socket in a pod or, for OUTSIDE, on the host."""

        def create() -> socket.socket:
            if place != OUTSIDE:
                namespaces.enter(self._namespaces[place])
            return socket.socket(type=kind | socket.SOCK_NONBLOCK)

        return self._resources.enter_context(in_own_thread(create))

    def _namespace_of(self, pod: str) -> Path:
        command = f"busybox\0sleep\0{self._sleep_s[pod]}\0".encode()
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "cmdline").read_bytes() == command:
                    return process / "ns/net"
        raise AssertionError(f"pod {pod} does not run")

    def _pod(self, node: str, *, has_host_network: bool = False) -> dict[str, Any]:
        name = node
        ports = _for_both_protocols(containerPort=PORT, hostPort=self._host_ports[node])
        if has_host_network:
            name = _host_pod(node)
            ports = []
        command = ["busybox", "sleep", self._sleep_s[name]]
        return {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {"node": name}},
            "spec": {
                "nodeName": node,
                "hostNetwork": has_host_network,
                "terminationGracePeriodSeconds": 0,
                "tolerations": [{"operator": "Exists"}],
                "containers": [{"name": "a", "image": IMAGE, "command": command, "ports": ports}],
            },
        }

    def _service(self, node: str) -> dict[str, Any]:
        ports = _for_both_protocols(port=80, targetPort=PORT)
        spec = {"type": "LoadBalancer", "selector": {"node": node}, "ports": ports}
        return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": node}, "spec": spec}


def _host_pod(node: str) -> str:
    return f"host-{node}"


def _for_both_protocols(**fields: int) -> list[dict[str, Any]]:
    return [{"name": name.lower(), "protocol": name, **fields} for name in ("TCP", "UDP")]


def _web_address(ip: str, is_rootless_host: bool) -> Address:
    return (on_loopback(ip), port_on_host(80)) if is_rootless_host else (ip, 80)


def _token_of(request: bytes) -> str:
    return request.split()[1].decode().removeprefix("/")
