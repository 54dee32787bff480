"""The gRPC server of every service: health, reflection, identity and errors.

A port that serves only gRPC uses the transport that the process has selected. A port that also
serves HTTP belongs to `transport/http/front.py`, which hands its gRPC calls to h2, since grpc.aio
cannot share a connection with REST. h2 also serves the third parties on a port that has an
`own_client_name`. See ADR 47.
"""

import asyncio
import socket
import ssl
from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Any, cast

import grpc
import orjson
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.formats.x509 import names_of
from pybernetes.linux import activation
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Internal
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.transport.methods import Method, Methods
from pybernetes.transport.peer import Peer

from ..tls import TlsFiles, rpc_server_ssl_context
from .health import Health
from .reflection import Files, Reflection
from .transports import Pair, has_ngh2, pair_for

if TYPE_CHECKING:
    from pybernetes.transport.http.front import GrpcAccept
    from pybernetes.transport.server import Failure, Server

    from .grpcio_server import GrpcioServer

STATUS_METADATA_KEY = "pybernetes-status-bin"
"""Trailing metadata that carries the whole meta/v1 Status of a failed call, as JSON."""

MESSAGE_BYTES_MAX = 64 << 20
"""The size limit of a message; see docs/limits.md."""

log = get_logger("rpc")

Context = grpc.aio.ServicerContext[Any, Any]
Metadata = tuple[tuple[str, str | bytes], ...]


@dataclass(frozen=True, slots=True)
class Identity:
    """A client's identity: the subject of its certificate."""

    user: str
    groups: tuple[str, ...] = ()


def peer_identity(context: Context) -> Identity | None:
    """Return the user (CN) and groups (O) of the client's certificate; None without one."""
    pem = context.auth_context().get("x509_pem_cert")
    return _identity_of_certificate(next(iter(pem))) if pem else None


@memoized
def _identity_of_certificate(pem: bytes) -> Identity:
    names = names_of(ssl.PEM_cert_to_DER_cert(pem.decode()))
    return Identity(names.common_name, names.organizations)


class RpcServer:
    """One listening gRPC server; servicers are added to `.server` before `start`."""

    def __init__(
        self,
        listen: str,
        tls: TlsFiles | None,
        *,
        pair: Pair | None = None,
        receive_max: int = MESSAGE_BYTES_MAX,
        send_max: int = MESSAGE_BYTES_MAX,
        on_error: "Failure | None" = None,
        reflected_files: Files = tuple,  # calling `tuple` returns no files
        own_client_name: str | None = None,
    ) -> None:
        """Prepare a server for the address `listen`; `start` binds it.

        `on_error` maps a handler's exception to a status, in place of `failure`. `reflected_files`
        returns the descriptors of services that have no generated module.

        `own_client_name` is for a port that third parties use too. Only a client whose certificate
        has this common name then counts as one of our services.
        """
        self.on_error = on_error or failure
        self._reflected_files = reflected_files
        self.listen = listen
        self.health = Health()
        self._tls = tls
        self._own_client_name = own_client_name
        # None of our services calls through a Unix socket, or can prove its name without TLS.
        cannot_identify = own_client_name is not None and tls is None
        has_only_third_parties = listen.startswith("unix:") or cannot_identify
        self._implementation = pair or pair_for(is_third_party=has_only_third_parties)
        self._receive_max = receive_max
        self._send_max = send_max
        self._service_names: list[str] = []
        self._methods = Methods()
        # Generated `add_..._to_server` functions take this method table for a grpc.aio server. Both
        # implementations serve from it, and each is created only when it is first needed.
        self.server = cast("grpc.aio.Server", self._methods)
        self._servers_in_use: list[Server | GrpcioServer] = []

    @cached_property
    def _h2(self) -> "Server":
        from pybernetes.transport.server import Server

        server = Server(
            methods=self._methods,
            failure=self.on_error,
            receive_max=self._receive_max,
            send_max=self._send_max,
        )
        self._servers_in_use.append(server)
        return server

    @cached_property
    def _grpcio(self) -> "GrpcioServer":
        from .grpcio_server import GrpcioServer

        server = GrpcioServer(self._methods, self.on_error, self._receive_max, self._send_max)
        self._servers_in_use.append(server)
        return server

    def add(self, service_full_name: str) -> None:
        """Register a service name for reflection and health checks."""
        self._service_names.append(service_full_name)

    @property
    def accept(self) -> "GrpcAccept":
        """The callback through which a front end hands over connections.

        Read this property before `start`: reading it creates the server, and `start` starts only
        the servers that exist. Without ngh2, the connections are relayed to grpcio.
        """
        return self._h2.accept if has_ngh2() else self._grpcio.relay

    def methods(self) -> Iterable[Method]:
        """Return the methods, with their call statistics."""
        return self._methods

    async def start(self, *, is_serving: bool = True, binds: bool = True) -> int:
        """Bind and serve; return the port. Raises OSError if the address cannot be bound.

        `is_serving` only sets the initial health status; see `set_serving`. With `binds=False` a
        front end does the listening, and the port is 0.
        """
        # A listening socket that the parent process has passed to us is already bound.
        if binds and not activation.is_inherited(self.listen):
            _check_bindable(self.listen)
        health_pb2_grpc.add_HealthServicer_to_server(self.health, self.server)
        names = (*self._service_names, health_pb2.DESCRIPTOR.services_by_name["Health"].full_name)
        Reflection(names, self._reflected_files).add_to(self.server)
        port = await self._bind() if binds else 0
        for server in self._servers_in_use:
            await server.start()
        self.set_serving(is_serving)
        if binds:
            log.info("serving gRPC", listen=self.listen, port=port, tls=self._tls is not None)
        return port

    async def _bind(self) -> int:
        context = None if self._tls is None else rpc_server_ssl_context(self._tls)
        if self._implementation is Pair.H2:
            return await self._h2.listen(self.listen, context)
        if self._own_client_name is None or not has_ngh2():
            return await self._grpcio.listen(self.listen, context)
        return await self._grpcio.listen(self.listen, context, self._divert_third_party)

    def _divert_third_party(self, peer: Peer) -> asyncio.Protocol | None:
        """Return h2's protocol for a new connection, unless it is from one of our services."""
        name = None if peer.certificate is None else names_of(peer.certificate).common_name
        return None if name == self._own_client_name else self._h2.connection()

    def set_serving(self, is_serving: bool) -> None:
        """Set the health status of the process and all its services."""
        # In gRPC's health protocol, the name "" stands for the whole server.
        self.health.set(serving=is_serving, services=("", *self._service_names))

    async def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, give calls in flight `grace_s` to finish, then cancel them."""
        self.health.end()
        async with asyncio.TaskGroup() as tasks:
            for server in self._servers_in_use:
                tasks.create_task(server.stop(grace_s))


def _check_bindable(listen: str) -> None:
    """Raise a clear OSError if `listen` cannot be bound, with the address in its message."""
    if listen.startswith("unix:"):
        return
    host, _, port = listen.rpartition(":")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host.strip("[]"), int(port)))
        except OSError as error:
            raise OSError(f"cannot listen on {listen}: {error.strerror or error}") from error


def failure(error: Exception, method: str) -> tuple[grpc.StatusCode, str, Metadata]:
    """Map a handler's exception to a gRPC status: an ApiError's own, otherwise INTERNAL.

    This is the error boundary of both gRPC implementations.
    """
    if not isinstance(error, ApiError):
        log.error("call failed", method=method, exc_info=error)
        error = Internal("internal error")
    code = cast("grpc.StatusCode", getattr(grpc.StatusCode, error.grpc_code))
    return code, error.message, ((STATUS_METADATA_KEY, orjson.dumps(error.to_status())),)
