"""The HTTP server for Ingresses and Gateways: binds their addresses, and accepts connections.

`routes/publisher.py` calls `apply` with the ports of each Gateway, and of the Ingress controller:
their *owners*. Each address of a port becomes a `Site`. One task checks the timeouts of all
connections, and retries the addresses that could not be bound.

A client connection is first a bare socket, and then in its handshake. Once established, it adds
itself to `Gateway.clients` and, if it speaks HTTP, to its site's `connections`.
"""

import asyncio
import random
import resource
import socket
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer
from pybernetes.component.metrics import gauge
from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.logs import get_logger

from ..core.gateway.client_hello import MalformedHello
from ..core.gateway.messages import Origin
from ..core.gateway.model import Port
from ..core.gateway.routing import Router
from ..core.gateway.warnings import RequestWarning
from ..core.load import Load
from ..core.table import Front
from ..relay.sockets import Network
from . import tls
from .client_http1 import Http1Client
from .endpoints import Endpoints
from .limits import GatewayLimits
from .pools import Dialer
from .state import Gateway, Site

if TYPE_CHECKING:
    from prometheus_client.core import Metric

Address = tuple[str, int]
Report = Callable[[str, Address, OSError | None], None]
"""Called with an owner, an address and its bind error; with None once it is bound again."""

ACCEPTS_MAX: Final = 64
"""Maximum connections accepted per event loop iteration."""
ACCEPT_PAUSE_S: Final = 0.1
"""The pause when out of file descriptors or memory; clients wait in the backlog."""
DESCRIPTOR_SHARE: Final = 4
"""Client connections may use a quarter of the file descriptors, and so may those to backends."""
DRAIN_POLL_S: Final = 0.02
PRUNE_MIN: Final = 16
"""The number of route metrics and SSL contexts at which unused ones are first dropped."""


log = get_logger("gateway")


class GatewayServer:
    """The data plane of all Ingresses and Gateways. It stops when its task group does."""

    def __init__(
        self,
        network: Network,
        slices: Informer[EndpointSlice],
        load: Load,
        rng: random.Random,
        tasks: asyncio.TaskGroup,
        report: Report,
        limits: GatewayLimits | None = None,
    ) -> None:
        limits = limits or GatewayLimits()
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._connections_max = min(limits.connections_max, descriptors // DESCRIPTOR_SHARE)
        rng = random.Random(rng.random())  # a SystemRandom would cost system calls per request
        self._dialer = Dialer(network, limits, self._spawn, self._connections_max)
        endpoints = Endpoints(network, slices, load, rng, self._dialer)
        self._gateway = Gateway(endpoints, limits, rng)
        # The dialer must not connect back to this server.
        self._dialer.own_addresses = self._gateway.sites
        self._loop = asyncio.get_running_loop()
        self._network = network
        self._tasks = tasks
        self._report_bind_error = report
        self._sites_by_owner: dict[str, dict[Address, Site]] = {}
        self._unbound: set[tuple[str, Address]] = set()
        self._ssl_contexts = tls.Contexts()
        self._bare_sockets: set[socket.socket] = set()
        """Sockets that have no transport yet."""
        self._handshake_count = 0
        self._refused_count = 0
        self._prune_threshold = PRUNE_MIN
        self._has_work = asyncio.Event()
        self._accepts_changes = True
        tasks.create_task(self._run(), name="gateway")

    def on_warning(self, report: Callable[[RequestWarning], None]) -> None:
        """Register a callback for the warnings about the requests of Ingresses."""
        self._gateway.warn = report

    def apply(self, owner: str, ports: Sequence[Port]) -> None:
        """Replace an owner's ports. Open connections use the new rules from their next request."""
        if not self._accepts_changes:
            return
        old_sites = self._sites_by_owner.pop(owner, {})
        new_sites = dict[Address, Site]()
        for port in ports:
            router = Router(port)
            new_addresses = [address for address in port.addresses if address not in new_sites]
            for address in new_addresses:
                site = old_sites.pop(address) if address in old_sites else Site(router)
                new_sites[address] = site
                if site.router.port.is_tls != port.is_tls:
                    self._drain_connections(site)
                site.router = router
        for address, site in old_sites.items():
            self._close_site(site)
            self._unbound.discard((owner, address))
        if new_sites:
            self._sites_by_owner[owner] = new_sites
        for address, site in new_sites.items():
            if not site.sockets or site.error is not None:
                self._bind(owner, address)
        if len(self._ssl_contexts) + len(self._gateway.metrics) >= self._prune_threshold:
            self._prune()

    def addresses(self) -> Iterator[Address]:
        """Yield the addresses of all sites."""
        for sites in self._sites_by_owner.values():
            yield from sites

    def freeze(self) -> None:
        """Ignore further port changes, and stop retrying failed binds."""
        self._accepts_changes = False
        self._unbound.clear()

    async def drain(self, *, keeps_idle: bool = False) -> None:
        """Stop listening, and return when the last client connection has closed.

        With `keeps_idle`, an idle HTTP/1 connection is closed only after its next response: the
        client may be sending that request right now.
        """
        self._stop_listening(keeps_idle=keeps_idle)
        while self._has_clients():  # noqa: ASYNC110  (events cost more)
            await asyncio.sleep(DRAIN_POLL_S)

    def _has_clients(self) -> bool:
        return bool(self._gateway.clients or self._bare_sockets or self._handshake_count)

    def metrics(self) -> "Iterator[Metric]":
        """Yield the Prometheus metrics."""
        self._prune()
        yield from self._gateway.metrics.collect()
        name = "pybernetes_gateway_connections"
        clients = len(self._gateway.clients)
        yield gauge(name, "Open client connections of Ingresses and Gateways.", clients)

    def _prune(self) -> None:
        """Drop the SSL contexts and metrics that no served route uses any more."""
        routers = {
            site.router for sites in self._sites_by_owner.values() for site in sites.values()
        }
        listeners = [listener for router in routers for listener in router.port.listeners]
        self._ssl_contexts.retain(
            {certificate for listener in listeners for _, certificate in listener.certificates}
        )
        hosts = (host for listener in listeners for host in listener.hosts)
        self._gateway.metrics.retain({rule.owner for host in hosts for rule in host.rules})
        # Prune again when the number has doubled, which keeps the average cost low.
        self._prune_threshold = (
            2 * (len(self._ssl_contexts) + len(self._gateway.metrics)) + PRUNE_MIN
        )

    # --- listening ---

    def _bind(self, owner: str, address: Address) -> None:
        """Open the sockets that a site lacks, and report it if the site's error changes."""
        site = self._sites_by_owner[owner][address]
        previous_error = site.error
        site.error = None
        try:
            places = self._network.places(Front(*address))
            if site.router.port.is_for_pods:
                places = places[:1]  # the one that pods connect to
            for place in places:
                if place not in site.sockets:
                    sock = self._network.listen(place)
                    site.sockets[place] = sock
                    self._gateway.sites[place.address, place.port] = site
                    self._start_accepting(sock, site)
        except OSError as error:
            site.error = error.with_traceback(None)
            self._unbound.add((owner, address))
            self._has_work.set()
        else:
            self._unbound.discard((owner, address))
        if str(site.error) != str(previous_error):
            self._report_bind_error(owner, address, site.error)

    def _start_accepting(self, sock: socket.socket, site: Site) -> None:
        if site.is_open:
            self._loop.add_reader(sock.fileno(), self._accept, sock, site)

    def _close_site(self, site: Site, *, keeps_idle: bool = False) -> None:
        site.is_open = False
        for place, sock in site.sockets.items():
            self._gateway.sites.pop((place.address, place.port), None)
            self._loop.remove_reader(sock.fileno())
            sock.close()
        self._drain_connections(site, keeps_idle=keeps_idle)

    def _drain_connections(self, site: Site, *, keeps_idle: bool = False) -> None:
        for connection in list(site.connections):
            if not (keeps_idle and isinstance(connection, Http1Client)):
                connection.drain()

    def _stop_listening(self, *, keeps_idle: bool = False) -> None:
        self.freeze()
        while self._sites_by_owner:
            _, sites = self._sites_by_owner.popitem()
            for site in sites.values():
                self._close_site(site, keeps_idle=keeps_idle)

    # --- accepting ---

    def _accept(self, listener: socket.socket, site: Site) -> None:
        self._has_work.set()
        for _ in range(ACCEPTS_MAX):
            try:
                sock, address = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in EXHAUSTION_ERRNOS:
                    self._loop.remove_reader(listener.fileno())
                    self._loop.call_later(ACCEPT_PAUSE_S, self._start_accepting, listener, site)
                    return
                continue  # this client has already disconnected
            connection_count = (
                len(self._gateway.clients) + len(self._bare_sockets) + self._handshake_count
            )
            if connection_count >= self._connections_max:
                self._refused_count += 1
                sock.close()
                continue
            sock.setblocking(False)
            self._bare_sockets.add(sock)
            self._spawn(self._serve, sock, site, address[0])

    async def _serve(self, sock: socket.socket, site: Site, client_ip: str) -> None:
        try:
            if site.router.port.is_tls:
                await self._serve_tls(sock, site, client_ip)
            else:
                await self._attach(
                    sock, partial(Http1Client, self._gateway, site, Origin(client_ip))
                )
        except (OSError, MalformedHello) as error:
            log.debug("handshake failed", client=client_ip, error=repr(error))
        finally:
            if sock in self._bare_sockets:
                self._bare_sockets.remove(sock)
                sock.close()

    async def _serve_tls(self, sock: socket.socket, site: Site, client_ip: str) -> None:
        """Serve HTTPS, or tunnel the connection to a backend, as its SNI name decides."""
        gateway = self._gateway
        async with asyncio.timeout(gateway.limits.handshake_s):
            server_name = await tls.peek_server_name(sock)
        # Without a certificate, a tunnel passes TLS through, and an HTTPS connection is closed.
        certificate, tunnel_targets = site.router.for_handshake(server_name)
        options: dict[str, Any] = {}
        if certificate is not None:
            options["ssl"] = self._ssl_contexts.get(certificate, is_http=tunnel_targets is None)
            options["ssl_handshake_timeout"] = gateway.limits.handshake_s
        if tunnel_targets is None:
            if certificate is not None:
                client = partial(Http1Client, gateway, site, Origin(client_ip, server_name))
                await self._attach(sock, client, **options)
        elif (tunnel := await tls.open_tunnel(gateway, tunnel_targets, client_ip)) is not None:
            try:
                await self._attach(sock, lambda: tunnel.client, **options)
            except OSError:
                tunnel.abort()
                raise

    async def _attach(
        self, sock: socket.socket, protocol: Callable[[], asyncio.Protocol], **options: Any
    ) -> None:
        """Give an accepted socket its protocol, after a TLS handshake if `options` ask for one."""
        self._bare_sockets.remove(sock)  # the event loop now owns the socket
        self._handshake_count += 1
        try:
            await self._loop.connect_accepted_socket(protocol, sock, **options)
        finally:
            self._handshake_count -= 1

    def _spawn(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        coroutine = _logging_failure(function, arguments)
        try:
            self._tasks.create_task(coroutine, name="gateway-connection")
        except RuntimeError:  # the task group is stopping, and `_run` closes everything
            coroutine.close()

    # --- timeouts and shutdown ---

    async def _run(self) -> None:
        """Sweep periodically while there is anything to check; close everything when cancelled."""
        gateway = self._gateway
        try:
            while True:
                is_busy = gateway.exchanges or self._dialer.connections or self._has_clients()
                if not is_busy and not self._unbound:
                    self._has_work.clear()
                    await self._has_work.wait()
                await asyncio.sleep(gateway.limits.sweep_s)
                self._sweep()
        finally:
            self._stop_listening()
            for connection in (*gateway.clients, *self._dialer.connections):
                connection.abort()
            while self._bare_sockets:
                sock = self._bare_sockets.pop()
                self._loop.remove_reader(sock.fileno())
                sock.close()

    def _sweep(self) -> None:
        gateway = self._gateway
        now_s = monotonic()
        for participant in (*gateway.exchanges, *gateway.clients, *self._dialer.connections):
            try:
                participant.check(now_s)
            except Exception:
                log.exception("cannot check a connection's timeouts")
        for owner, address in list(self._unbound):
            if (owner, address) in self._unbound:  # the report callback may have called `apply`
                self._bind(owner, address)
        if self._refused_count:
            log.warning(
                "too many client connections",
                limit=self._connections_max,
                refused=self._refused_count,
            )
            self._refused_count = 0


async def _logging_failure(function: Callable[..., Awaitable[None]], arguments: Any) -> None:
    """Run a connection's coroutine. Unlike in other tasks, a failure must not stop the proxy."""
    try:
        await function(*arguments)
    except Exception:
        log.exception("connection failed")
