"""The cluster DNS server, on UDP and TCP.

A query for a name of the cluster is answered at once, in the callback that received it. Other
queries go to `forwarder`. The server binds one specific address, so each response comes from the
address that the client asked.
"""

import asyncio
import random
import socket
import struct
from contextlib import ExitStack
from functools import partial
from typing import cast

from pybernetes.api.core_v1 import ConfigMap, Namespace
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.contracts.dns_names import COREDNS_CONFIG_MAPS, outside_dns_address
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import USE_POD_NETWORK

from ..config import Config, cluster_networks
from ..core.answers import decide
from ..core.zone import Zone
from ..relay.sockets import Network, Place, needs_root
from ..saved_files import SavedFiles
from ..tasks import first_object
from .datagram_batch import DatagramBatch
from .forwarder import RESOLVER_TIMEOUT_S, Forwarder, Resolvers, Send

RECEIVE_BYTES = 4 << 20
"""The socket's receive buffer, which queues queries while the event loop is busy."""

TCP_CLIENTS_MAX = 256
TCP_IDLE_S = 10.0
TCP_BUFFER_BYTES_MAX = 128 << 10
REBIND_S = 1.0
"""Delay between attempts to bind an address that is in use."""

SETTINGS_FILES = {"kube-dns": "dns.json"} | {name: f"{name}.json" for name in COREDNS_CONFIG_MAPS}
"""The ConfigMaps in kube-system, and the files with their last valid content."""

log = get_logger("dns")


def configure_dns(
    config: Config,
    zone: Zone,
    network: Network,
    informers: Informers,
    events: EventRecorder,
    tasks: asyncio.TaskGroup,
    files: SavedFiles,
) -> DnsServer:
    """Build the DNS server, and start applying its ConfigMaps once one exists."""
    host_resolvers = Resolvers(config.resolv_conf, own_addresses=(config.dns_address,))
    forwarder = Forwarder(host_resolvers, tasks, random.SystemRandom(), network)
    config_maps = {
        name: informers.of(
            ConfigMap, namespace="kube-system", field_selector=f"metadata.name={name}"
        )
        for name in SETTINGS_FILES
    }
    directory = config.data_dir
    saved_paths = (
        {name: directory / file for name, file in SETTINGS_FILES.items()} if directory else {}
    )

    async def configure() -> None:
        # Without saved settings, there is nothing to apply until one of the ConfigMaps exists.
        if not any(path.exists() for path in saved_paths.values()):
            await first_object(*config_maps.values())
        from .config_maps import DnsConfig

        settings = DnsConfig(
            config,
            saved_paths,
            config_maps,
            zone=zone,
            forwarder=forwarder,
            events=events,
            files=files,
        )
        await settings.run()

    # This task starts before the server, so that saved settings apply to the first queries too.
    tasks.create_task(configure(), name="dns-config")
    tasks.create_task(_follow_namespaces(informers.of(Namespace), zone), name="dns-namespaces")
    return DnsServer(config.dns_address, config.dns_port, zone, forwarder, network)


async def _follow_namespaces(namespaces: Informer[Namespace], zone: Zone) -> None:
    """Tell the zone which namespaces exist, once they are all known."""

    def has_namespace(name: str) -> bool:
        return namespaces.get("", name) is not None

    await namespaces.synced.wait()
    zone.update_namespaces(has_namespace)
    namespaces.add_handler(lambda _old, _new: zone.update_namespaces(has_namespace))


def outside_dns(config: Config, network: Network, tasks: asyncio.TaskGroup) -> DnsServer:
    """Build a server that forwards even the cluster's names to the host's resolvers.

    It stands in for the DNS servers that pods cannot reach: those on the host's loopback, and for
    rootless pods, which cannot send UDP to other machines, all others too.
    """
    address = outside_dns_address(cluster_networks(config).services)
    host_resolvers = Resolvers(config.resolv_conf, own_addresses=(config.dns_address,))
    forwarder = Forwarder(host_resolvers, tasks, random.SystemRandom(), network)
    empty_zone = Zone("invalid", address)
    empty_zone.update(())  # marks it as loaded
    return DnsServer(address, config.dns_port, empty_zone, forwarder, network)


class DnsServer:
    """Responds from a zone, and forwards queries for other names."""

    def __init__(
        self,
        address: str,
        port: int,
        zone: Zone,
        forwarder: Forwarder,
        network: Network | None = None,
    ) -> None:
        self.address = address
        self.port = port
        self.bound = asyncio.Event()
        """Set once both sockets are serving."""
        self._zone = zone
        self._forwarder = forwarder
        self._network = network or Network()
        self._replaced = asyncio.Event()
        self._rotation = 0  # counts queries, to vary the order of the addresses in responses
        self._tcp_clients: set[_TcpClient] = set()

    async def run(self) -> None:
        """Bind, retrying indefinitely, and serve until cancelled or handed over."""
        loop = asyncio.get_running_loop()
        udp_sock, tcp_sock = await self._bind()
        with udp_sock, tcp_sock, ExitStack() as resources:
            loop.add_reader(
                udp_sock.fileno(), self._read_datagrams, udp_sock, DatagramBatch(udp_sock)
            )
            resources.callback(loop.remove_reader, udp_sock.fileno())
            server = await loop.create_server(lambda: _TcpClient(self), sock=tcp_sock)
            resources.callback(server.close)
            log.info("serving DNS", address=self.address, port=self.port)
            self.bound.set()
            try:
                await self._replaced.wait()
                loop.remove_reader(udp_sock.fileno())
                server.close()
                await asyncio.sleep(RESOLVER_TIMEOUT_S)  # let forwarded and TCP queries finish
            finally:
                for client in list(self._tcp_clients):
                    client.abort()

    def stop_receiving(self) -> None:
        """Stop receiving queries, so that the successor proxy handles them."""
        self._replaced.set()

    def _read_datagrams(self, sock: socket.socket, batch: DatagramBatch) -> None:
        """Handle the waiting UDP queries. Cached responses are sent together, others one by one."""
        cached_response_to = self._zone.responses.get  # `decide` fills this cache
        responses: list[bytes | None] = []
        for number, message in enumerate(batch.receive()):
            response = cached_response_to(message[2:])  # the first two bytes are the query ID
            if response is None:
                send = partial(_send_datagram, sock, batch.sender(number))
                self.receive(message, send, by_tcp=False)
                responses.append(None)  # `batch.reply` skips this query
            else:
                responses.append(message[:2] + response)
        batch.reply(responses)

    async def _bind(self) -> tuple[socket.socket, socket.socket]:
        """Return a UDP and a TCP socket on the same port, retrying until both can be bound."""
        last_error = ""
        network = self._network
        create_socket = partial(network.socket_for, self.address)  # in the right network namespace
        place = Place(self.address, self.port, create_socket)
        while True:
            try:
                tcp_sock = network.listen_directly(place)
                try:
                    _, port = tcp_sock.getsockname()  # the kernel chooses it if `self.port` is 0
                    udp_sock = network.listen_for_datagrams(
                        place._replace(port=port), RECEIVE_BYTES
                    )
                except OSError:
                    tcp_sock.close()
                    raise
                self.port = port
                return udp_sock, tcp_sock
            except OSError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    self._report_bind_error(error)
            await asyncio.sleep(REBIND_S)

    def _report_bind_error(self, error: OSError) -> None:
        if needs_root(self.port, error):  # expected in a rootless cluster on the host's network
            log.warning("no cluster DNS: its port needs root", port=self.port, fix=USE_POD_NETWORK)
        else:
            log.error(
                "cannot serve DNS, will retry",
                address=self.address,
                port=self.port,
                error=str(error),
            )

    def receive(self, message: bytes, send: Send, *, by_tcp: bool) -> None:
        """Handle a query and respond through `send`, possibly asynchronously."""
        self._rotation += 1
        verdict = decide(self._zone, message, by_tcp=by_tcp, rotation=self._rotation)
        if isinstance(verdict, bytes):
            send(verdict)
        elif verdict is not None:
            self._forwarder.forward(verdict, message, send)

    def add_client(self, client: _TcpClient) -> bool:
        """Register a TCP client; return False if there are too many."""
        if len(self._tcp_clients) >= TCP_CLIENTS_MAX:
            return False
        self._tcp_clients.add(client)
        return True

    def remove_client(self, client: _TcpClient) -> None:
        """Unregister a TCP client."""
        self._tcp_clients.discard(client)


def _send_datagram(sock: socket.socket, client: tuple[str, int], response: bytes) -> None:
    try:
        sock.sendto(response, client)
    except OSError as error:  # the client retries
        log.debug("response dropped", error=str(error))


class _TcpClient(asyncio.Protocol):
    """A DNS-over-TCP connection: length-prefixed messages, with an idle timeout."""

    def __init__(self, server: DnsServer) -> None:
        self._server = server
        self._buffer = b""
        self._loop = asyncio.get_running_loop()
        self._idle_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if not self._server.add_client(self):
            self._transport.abort()
            return
        self._reset_idle_timer()

    def data_received(self, data: bytes) -> None:
        self._reset_idle_timer()
        self._buffer += data
        while len(self._buffer) >= 2:
            end = 2 + int.from_bytes(self._buffer[:2], "big")
            if len(self._buffer) < end:
                break
            message = self._buffer[2:end]
            self._buffer = self._buffer[end:]
            self._server.receive(message, self._send, by_tcp=True)
        if len(self._buffer) > TCP_BUFFER_BYTES_MAX:
            self.abort()

    def pause_writing(self) -> None:
        """Apply backpressure: stop reading queries while the client is not reading responses."""
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        self._transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._server.remove_client(self)

    def abort(self) -> None:
        self._transport.abort()

    def _send(self, response: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(struct.pack(">H", len(response)) + response)

    def _reset_idle_timer(self) -> None:
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = self._loop.call_later(TCP_IDLE_S, self.abort)
