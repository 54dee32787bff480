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

Send = Callable[[bytes], None]
_Address = tuple[Any, ...]

log = get_logger("dns")


class _Request(NamedTuple):
    body: bytes
    """The query without its ID."""
    by_tcp: bool
    servers: tuple[Server, ...]
    timeout_s: float


class Resolvers:
    """The host's name servers, read again when the file changes."""

    def __init__(self, path: Path, own_addresses: tuple[str, ...], port: int = DNS_PORT) -> None:
        self._path = path
        self._own_addresses = own_addresses
        self._port = port
        self._stamp: tuple[int, int] | None = None
        self._addresses: tuple[str, ...] = ()

    def addresses(self) -> list[Server]:
        """Return the servers in order of preference."""
        try:
            status = self._path.stat()
            stamp = (status.st_mtime_ns, status.st_ino)
            if stamp != self._stamp:
                self._addresses = resolvers.parse(
                    self._path.read_text("utf-8"), self._own_addresses
                )
                self._stamp = stamp
                log.info("resolvers", addresses=",".join(self._addresses), path=str(self._path))
        except OSError as error:
            if self._addresses or self._stamp is not None:
                log.warning("no resolvers", path=str(self._path), error=str(error))
            self._addresses = ()
            self._stamp = None
        return [(address, self._port) for address in self._addresses]


class Forwarder:
    """Forwards queries; each upstream exchange is a task with a deadline."""

    def __init__(
        self, host: Resolvers, tasks: asyncio.TaskGroup, rng: random.Random, network: Network = HOST
    ) -> None:
        self.forwarding: Forwarding = {}
        """Servers by domain. Other names go to the host's servers."""
        self._host = host
        self._tasks = tasks
        self._rng = rng
        self._network = network
        self._waiting: dict[_Request, list[tuple[Forward | Chase, Send]]] = {}
        self._count = 0
        self._probes: dict[bytes, bool] = {}
        """The name of each running loop probe, and whether this server has received it."""

    def forward(self, verdict: Forward | Chase, message: bytes, send: Send) -> None:
        """Forward a query and respond through `send`, possibly asynchronously."""
        query = verdict.query
        name = query.name
        timeout_s = RESOLVER_TIMEOUT_S
        if isinstance(verdict, Chase):
            name = verdict.forwarded_as
            message = wire.build_query(query.ident, verdict.target, query.qtype)
        servers = resolvers.servers_for(self.forwarding, name) or tuple(self._host.addresses())
        if isinstance(verdict, Chase) and verdict.fallback:
            servers = servers[:1]
            timeout_s = FALLBACK_TIMEOUT_S
        if name in self._probes:
            self._probes[name] = True
            send(_response(verdict, None))
        elif not servers:
            is_refused = isinstance(verdict, Forward)
            send(wire.build_answer(query, wire.REFUSED) if is_refused else _response(verdict, None))
        elif self._count >= FORWARDS_MAX:
            log.warning("too many forwarded queries", forwards=self._count)
            send(_response(verdict, None))
        else:
            request = _Request(message[2:], query.by_tcp, servers, timeout_s)
            if request not in self._waiting:
                self._waiting[request] = []
                self._tasks.create_task(self._resolve(request), name="dns-forward")
            self._waiting[request].append((verdict, send))
            self._count += 1

    async def detects_loop(self, domain: bytes, server: Server) -> bool:
        """Return whether a server forwards a random name in `domain` back to cluster DNS."""
        name = wire.encode_name(self._rng.randbytes(8).hex())[:-1] + domain
        self._probes[name] = False
        body = wire.build_query(b"", name, wire.TXT)
        await self._exchange(server, _Request(body, False, (server,), RESOLVER_TIMEOUT_S))
        return self._probes.pop(name)

    async def _resolve(self, request: _Request) -> None:
        """Try the servers in turn, and pass on the first response."""
        response = None
        for server in request.servers:
            if response := await self._exchange(server, request):
                break
        for verdict, send in self._waiting.pop(request):
            self._count -= 1
            send(_response(verdict, response))

    async def _exchange(self, server: Server, request: _Request) -> bytes | None:
        """Send a query with a random ID from a new source port, to resist spoofing."""
        query = self._rng.randbytes(2) + request.body
        by_tcp = request.by_tcp
        kind = socket.SOCK_STREAM if by_tcp else socket.SOCK_DGRAM
        try:
            with self._socket(server[0], kind) as sock:
                async with asyncio.timeout(request.timeout_s):
                    return await (_by_tcp if by_tcp else _by_udp)(sock, _address(server), query)
        except (OSError, EOFError) as error:  # TimeoutError is an OSError
            log.debug("resolver failed", address=server[0], error=repr(error))
            return None

    def _socket(self, address: str, kind: int) -> socket.socket:
        if ":" in address:
            return socket.socket(socket.AF_INET6, kind | socket.SOCK_NONBLOCK)
        return self._network.socket_for(address, kind)


def _response(verdict: Forward | Chase, response: bytes | None) -> bytes:
    if response is not None:
        if isinstance(verdict, Forward):
            return verdict.query.ident + response[2:]
        try:
            return chase_response(verdict, response)
        except wire.Malformed as error:
            log.debug("malformed response of a resolver", error=str(error))
    if isinstance(verdict, Chase) and verdict.fallback:
        return verdict.fallback
    return wire.build_answer(verdict.query, wire.SERVER_FAILURE)


def _address(server: Server) -> _Address:
    """Return a socket address, with the scope of one such as `fe80::1%wlan0`. Raises OSError."""
    if "%" not in server[0]:
        return server
    return socket.getaddrinfo(*server, socket.AF_INET6, flags=socket.AI_NUMERICHOST)[0][4]


async def _by_udp(sock: socket.socket, server: _Address, query: bytes) -> bytes:
    sock.connect(server)
    sock.send(query)
    while True:
        response = await asyncio.get_running_loop().sock_recv(sock, wire.TCP_BYTES_MAX)
        if wire.responds_to(query, response):
            return response


async def _by_tcp(sock: socket.socket, server: _Address, query: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    received = b""
    await loop.sock_connect(sock, server)
    await loop.sock_sendall(sock, len(query).to_bytes(2) + query)
    while len(received) < (end := 2 + int.from_bytes(received[:2])):
        if not (chunk := await loop.sock_recv(sock, wire.TCP_BYTES_MAX)):
            raise EOFError("the server closed the connection")
        received += chunk
    if not wire.responds_to(query, received[2:end]):
        raise EOFError("the server sent no response to our query")
    return received[2:end]
