"""Forwards DNS queries for external names to stub domains' servers or to the upstream servers.

Identical queries share one exchange. That also ends a forwarding loop: the query that comes back
waits for the original one, which times out.
"""

import asyncio
import random
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from pybernetes.formats import resolv_conf
from pybernetes.linux.files import read_host_text
from pybernetes.logs import get_logger

from ..core import resolvers, wire
from ..core.answers import Chase, Forward, chase_response
from ..core.resolvers import DNS_PORT, Forwarding, Server
from ..relay.sockets import HOST, Network

RESOLVER_TIMEOUT_S = 2.0
"""The timeout per upstream server, before the next one is tried. Clients give up after 5 s."""

FALLBACK_TIMEOUT_S = 0.5
"""The timeout for a name that cluster DNS can also resolve itself."""

FORWARDS_MAX = 1_000
"""Maximum forwarded queries in flight; further ones get SERVFAIL."""

_ID_BYTES = 2
"""The length of the ID with which every DNS message starts."""
_LENGTH_BYTES = 2
"""Over TCP, each message is preceded by its length."""

Send = Callable[[bytes], None]
_SocketAddress = tuple[Any, ...]

log = get_logger("dns")


class _UpstreamQuery(NamedTuple):
    """What is sent upstream. Clients whose upstream queries are equal share one exchange."""

    body: bytes
    """The query without its ID."""
    by_tcp: bool
    servers: tuple[Server, ...]
    timeout_s: float


class Resolvers:
    """The name servers in the host's resolv.conf, without this proxy's `own_addresses`.

    The file is read again when it changes.
    """

    def __init__(self, path: Path, own_addresses: tuple[str, ...], port: int = DNS_PORT) -> None:
        self._path = path
        self._own_addresses = own_addresses
        self._port = port
        self._file_version: tuple[int, int] | None = None
        self._addresses: tuple[str, ...] = ()

    def addresses(self) -> list[Server]:
        """Return the servers in order of preference."""
        try:
            status = self._path.stat()
            file_version = (status.st_mtime_ns, status.st_ino)
            if file_version != self._file_version:
                self._addresses = resolvers.usable(self._read_servers(), self._own_addresses)
                self._file_version = file_version
                log.info("resolvers", addresses=",".join(self._addresses), path=str(self._path))
        except OSError as error:
            if self._addresses or self._file_version is not None:
                log.warning("no resolvers", path=str(self._path), error=str(error))
            self._addresses = ()
            self._file_version = None
        return [(address, self._port) for address in self._addresses]

    def _read_servers(self) -> list[str]:
        """Return the file's servers. Like the C library, skip what is not an IP address."""
        servers = []
        for line, server in resolv_conf.servers_by_line(read_host_text(self._path)).items():
            if _is_address(server):
                servers.append(server)
            else:
                log.warning("not an IP address", path=str(self._path), line=line, server=server)
        return servers


def _is_address(server: str) -> bool:
    without_interface = server.partition("%")[0]  # that interface may appear later
    try:
        socket.getaddrinfo(without_interface.encode(), None, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return False
    return True


class Forwarder:
    """Forwards queries; each upstream exchange is a task with a deadline."""

    def __init__(
        self, host: Resolvers, tasks: asyncio.TaskGroup, rng: random.Random, network: Network = HOST
    ) -> None:
        self.forwarding: Forwarding = {}
        """Servers by domain. Other names go to the host's servers."""
        self._host_resolvers = host
        self._tasks = tasks
        self._rng = rng
        self._network = network
        self._waiting: dict[_UpstreamQuery, list[tuple[Forward | Chase, Send]]] = {}
        """For each running exchange, the client queries that wait for its response."""
        self._in_flight = 0
        self._has_probe_returned: dict[bytes, bool] = {}
        """The keys are the random names that `detects_loop` is querying."""

    def forward(self, verdict: Forward | Chase, message: bytes, send: Send) -> None:
        """Forward a query, and respond through `send`, either at once or from a task."""
        query = verdict.query
        name = query.name
        timeout_s = RESOLVER_TIMEOUT_S
        if isinstance(verdict, Chase):
            name = verdict.forwarded_as
            message = wire.build_query(query.ident, verdict.target, query.qtype)
        domain_servers = resolvers.servers_for(self.forwarding, name)
        servers = domain_servers or tuple(self._host_resolvers.addresses())
        if isinstance(verdict, Chase) and verdict.fallback:
            servers = servers[:1]
            timeout_s = FALLBACK_TIMEOUT_S
        if name in self._has_probe_returned:  # our own query has come back, so there is a loop
            self._has_probe_returned[name] = True
            send(_client_response(verdict, response=None))
        elif not servers and isinstance(verdict, Forward):
            send(wire.build_answer(query, wire.REFUSED))
        elif not servers:
            send(_client_response(verdict, response=None))
        elif self._in_flight >= FORWARDS_MAX:
            log.warning("too many forwarded queries", forwards=self._in_flight)
            send(_client_response(verdict, response=None))
        else:
            upstream_query = _UpstreamQuery(message[_ID_BYTES:], query.by_tcp, servers, timeout_s)
            if upstream_query not in self._waiting:
                self._waiting[upstream_query] = []
                self._tasks.create_task(self._resolve(upstream_query), name="dns-forward")
            self._waiting[upstream_query].append((verdict, send))
            self._in_flight += 1

    async def detects_loop(self, domain: bytes, server: Server) -> bool:
        """Return whether a server forwards a random name in `domain` back to cluster DNS."""
        random_label = wire.encode_name(self._rng.randbytes(8).hex()).removesuffix(resolvers.ROOT)
        name = random_label + domain
        self._has_probe_returned[name] = False
        body = wire.build_query(b"", name, wire.TXT)  # without an ID, which `_exchange` adds
        upstream_query = _UpstreamQuery(
            body, by_tcp=False, servers=(server,), timeout_s=RESOLVER_TIMEOUT_S
        )
        # The response does not matter: `forward` notes it if the query comes back.
        await self._exchange(server, upstream_query)
        return self._has_probe_returned.pop(name)

    async def _resolve(self, upstream_query: _UpstreamQuery) -> None:
        """Try the servers in turn, and pass on the first response."""
        response = None
        for server in upstream_query.servers:
            if response := await self._exchange(server, upstream_query):
                break
        for verdict, send in self._waiting.pop(upstream_query):
            self._in_flight -= 1
            send(_client_response(verdict, response))

    async def _exchange(self, server: Server, upstream_query: _UpstreamQuery) -> bytes | None:
        """Query one server; return None if that fails.

        The query has a random ID and a new source port, to resist spoofing.
        """
        query = self._rng.randbytes(_ID_BYTES) + upstream_query.body
        server_ip, _ = server
        kind = socket.SOCK_STREAM if upstream_query.by_tcp else socket.SOCK_DGRAM
        ask = _query_by_tcp if upstream_query.by_tcp else _query_by_udp
        try:
            with self._socket(server_ip, kind) as sock:
                async with asyncio.timeout(upstream_query.timeout_s):
                    return await ask(sock, _socket_address(server), query)
        except (OSError, EOFError) as error:  # TimeoutError is an OSError
            log.debug("resolver failed", address=server_ip, error=repr(error))
            return None

    def _socket(self, address: str, kind: int) -> socket.socket:
        if ":" in address:
            return socket.socket(socket.AF_INET6, kind | socket.SOCK_NONBLOCK)
        return self._network.socket_for(address, kind)


def _client_response(verdict: Forward | Chase, response: bytes | None) -> bytes:
    """Return what the client gets for an upstream response, which is None after a failure."""
    if response is not None:
        if isinstance(verdict, Forward):
            return verdict.query.ident + response[_ID_BYTES:]
        try:
            return chase_response(verdict, response)
        except wire.Malformed as error:
            log.debug("malformed response of a resolver", error=str(error))
    if isinstance(verdict, Chase) and verdict.fallback:
        return verdict.fallback
    return wire.build_answer(verdict.query, wire.SERVER_FAILURE)


def _socket_address(server: Server) -> _SocketAddress:
    """Return a server's socket address. Raises OSError.

    In a link-local address such as `fe80::1%wlan0`, the interface is resolved to its scope ID.
    """
    ip, port = server
    if "%" not in ip:
        return server
    *_, address = socket.getaddrinfo(ip, port, socket.AF_INET6, flags=socket.AI_NUMERICHOST)[0]
    return address


async def _query_by_udp(sock: socket.socket, server: _SocketAddress, query: bytes) -> bytes:
    sock.connect(server)
    sock.send(query)
    while True:
        response = await asyncio.get_running_loop().sock_recv(sock, wire.TCP_BYTES_MAX)
        if wire.responds_to(query, response):
            return response


async def _query_by_tcp(sock: socket.socket, server: _SocketAddress, query: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    received = b""
    await loop.sock_connect(sock, server)
    await loop.sock_sendall(sock, len(query).to_bytes(_LENGTH_BYTES) + query)
    end = _LENGTH_BYTES
    while len(received) < end:
        chunk = await loop.sock_recv(sock, wire.TCP_BYTES_MAX)
        if not chunk:
            raise EOFError("the server closed the connection")
        received += chunk
        end = _LENGTH_BYTES + int.from_bytes(received[:_LENGTH_BYTES])
    response = received[_LENGTH_BYTES:end]
    if not wire.responds_to(query, response):
        raise EOFError("the server sent no response to our query")
    return response
