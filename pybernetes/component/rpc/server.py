"""The gRPC server of every service: health, reflection, identity and errors."""

import socket
import ssl
from collections.abc import Iterable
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
from pybernetes.transport.methods import Method

from ..tls import TlsFiles, rpc_server_ssl_context, server_credentials
from .health import Health
from .reflection import Files, Reflection
from .transports import Pair, chosen_pair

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
        reflected_files: Files = tuple,
    ) -> None:
        """`on_error` replaces `failure`; `reflected_files` describes services without a module."""
        on_error = on_error or failure
        self._reflected_files = reflected_files
        self.listen = listen
        self.health = Health()
        self._tls = tls
        self._services: list[str] = []
        self._h2: Server | None = None
        self._grpcio: GrpcioServer | None = None
        if (pair or chosen_pair()) is Pair.H2:
            from pybernetes.transport import server

            self._h2 = server.Server(failure=on_error, receive_max=receive_max, send_max=send_max)
            self.server = cast("grpc.aio.Server", self._h2)
        else:
            from . import grpcio_server

            self._grpcio = grpcio_server.GrpcioServer(on_error, receive_max, send_max)
            self.server = self._grpcio.server

    def add(self, service_full_name: str) -> None:
        """Register a service name for reflection and health checks."""
        self._services.append(service_full_name)

    @property
    def accept(self) -> "GrpcAccept":
        """The callback through which a front end hands over connections; read it before `start`."""
        if self._grpcio is not None:
            return self._grpcio.relay()
        return cast("Server", self._h2).accept

    def methods(self) -> Iterable[Method]:
        """Return the call statistics of each method; empty with grpc.aio, which keeps none."""
        return self._h2.methods if self._h2 is not None else ()

    async def start(self, *, is_serving: bool = True, binds: bool = True) -> int:
        """Bind and serve; return the port. Raises OSError if the address cannot be bound.

        `is_serving` only sets the initial health status; see `set_serving`. With `binds=False` a
        front end does the listening, and the port is 0.
        """
        if binds and not activation.is_inherited(self.listen):
            _check_bindable(self.listen)
        health_pb2_grpc.add_HealthServicer_to_server(self.health, self.server)
        names = (*self._services, health_pb2.DESCRIPTOR.services_by_name["Health"].full_name)
        Reflection(names, self._reflected_files).add_to(self.server)
        port = await self._bind() if binds else 0
        await self.server.start()
        self.set_serving(is_serving)
        if binds:
            log.info("serving gRPC", listen=self.listen, port=port, tls=self._tls is not None)
        return port

    async def _bind(self) -> int:
        if self._h2 is not None:
            tls = self._tls
            context = None if tls is None else rpc_server_ssl_context(tls)
            return await self._h2.listen(self.listen, context)
        try:
            if self._tls is None:
                return self.server.add_insecure_port(self.listen)
            port = self.server.add_secure_port(self.listen, server_credentials(self._tls))
        except RuntimeError as error:
            raise OSError(f"cannot listen on {self.listen}: {error}") from error
        cast("GrpcioServer", self._grpcio).follow_ca(self._tls)
        return port

    def set_serving(self, is_serving: bool) -> None:
        """Set the health status of the process and all its services."""
        self.health.set(serving=is_serving, services=("", *self._services))

    async def drain(self, grace_s: float) -> None:
        """Report NOT_SERVING, let calls in flight finish for `grace_s` seconds, then cancel
        them.
        """
        self.health.end()
        await (self._grpcio or self.server).stop(grace_s)


def _check_bindable(listen: str) -> None:
    """Raise a clear OSError if `listen` cannot be bound; gRPC's own error is vague."""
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
