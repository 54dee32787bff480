"""The single port of scheduler, controller and proxy: gRPC, health checks and metrics.

`/healthz`, `/livez` and `/readyz` are public. `/metrics` and `/metrics/slis` need authorization by
the API server, and gRPC needs a client certificate. Without TLS there is no authentication, and
every client may read everything. Source: Kubernetes
staging/src/k8s.io/apiserver/pkg/server/healthz, cmd/kube-scheduler/app.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Final

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, MethodNotAllowed, NotFound
from pybernetes.transport.http.front import Front, require_client_certificate
from pybernetes.transport.http.query import Query
from pybernetes.transport.http.reply import Handler, Reply
from pybernetes.transport.http.request import Request

from ..clock import Clock
from ..health_checks import HealthChecks
from ..metrics import CONTENT_TYPE, Metrics, exposition
from ..tls import TlsFiles, status_ssl_context
from .server import RpcServer

if TYPE_CHECKING:
    from prometheus_client.core import Metric

TEXT_TYPE: Final = "text/plain; charset=utf-8"

Admit = Callable[[Request], Awaitable[None]]
"""Authorizes a request. Raises ApiError if it is denied."""

log = get_logger("http")


def _check_ping() -> str:
    """Return no failure: a process that responds is alive."""
    return ""


class StatusServer:
    """One listener of HTTPS and gRPC; on a Unix socket, of gRPC only."""

    def __init__(
        self,
        rpc: RpcServer,
        tls: TlsFiles | None,
        admit: Admit,
        collect: "Callable[[], Iterable[Metric]]",
        tasks: asyncio.TaskGroup,
        clock: Clock,
    ) -> None:
        self._rpc = rpc
        self._authorize = None if tls is None else admit
        self._metrics = Metrics(collect)
        self._liveness = HealthChecks({"ping": _check_ping})
        self._readiness = HealthChecks(
            {"ping": _check_ping, "serving": self._check_serving},
            readyz_checks={"watches": lambda: rpc.health.stale_reason},
        )
        self._health_checks = {
            "healthz": self._readiness,
            "readyz": self._readiness,
            "livez": self._liveness,
        }
        self._handlers: dict[str, Handler] = {}
        self._front: Front | None = None
        """The TCP listener, which passes gRPC calls to `rpc` and other requests to `_serve`."""
        if not rpc.listen.startswith("unix:"):
            self._front = Front(
                self._serve,
                tasks,
                clock,
                context=None if tls is None else status_ssl_context(tls),
                grpc=rpc.accept if tls is None else require_client_certificate(rpc.accept),
            )

    def add_path(self, path: str, handler: Handler) -> None:
        """Serve GET and HEAD of another path, to callers who are authorized for it.

        The handler may raise ApiError until it begins its response.
        """
        self._handlers[path] = handler

    async def start(self, *, is_serving: bool = True) -> None:
        """Bind and serve. Raises OSError if the address cannot be bound."""
        if self._front is None:
            await self._rpc.start(is_serving=is_serving)
            return
        await self._front.start(self._rpc.listen)
        await self._rpc.start(is_serving=is_serving, binds=False)
        log.info("serving HTTP and gRPC", listen=self._rpc.listen)

    async def drain(self, grace_s: float) -> None:
        """Let requests in flight finish for `grace_s` seconds, then cancel them."""
        self._rpc.health.end()  # first, because health watches keep connections open
        if self._front is not None:
            await self._front.drain(grace_s)
        await self._rpc.drain(grace_s)

    def _check_serving(self) -> str:
        return "" if self._rpc.health.is_serving else "not ready yet"

    async def _serve(self, request: Request, reply: Reply) -> None:
        try:
            await self._require_allowed(request)
            if handler := self._handlers.get(request.path):
                await handler(request, reply)
                return
            status, content_type, body = self._build_response(request)
        except ApiError as error:
            log.info("request rejected", path=request.path, why=error.message)
            status = error.http_code
            content_type = TEXT_TYPE
            body = f"{error.message}\n".encode()
        headers = (("Content-Type", content_type), ("X-Content-Type-Options", "nosniff"))
        await reply.respond(status, headers, body)

    async def _require_allowed(self, request: Request) -> None:
        """Authorize the caller, except for health checks, and check the method. Raises ApiError."""
        endpoint, _, _subpath = request.path.strip("/").partition("/")
        if endpoint not in self._health_checks and self._authorize is not None:
            await self._authorize(request)
        if request.method not in ("GET", "HEAD"):
            raise MethodNotAllowed("Method Not Allowed")

    def _build_response(self, request: Request) -> tuple[int, str, bytes]:
        """Return the status, content type and body. Raises ApiError."""
        endpoint, *subpath = request.path.strip("/").split("/")
        checks = self._health_checks.get(endpoint)
        if checks is not None:
            result = checks.respond(endpoint, subpath, Query(request.query))
            if result is not None:  # None if `subpath` names an unknown check
                status, text = result
                return status, TEXT_TYPE, text.encode()
        match endpoint, *subpath:
            case ["metrics"]:
                return 200, CONTENT_TYPE, self._metrics.text()
            case ["metrics", "slis"]:
                return 200, CONTENT_TYPE, exposition(self._readiness.metrics())
        raise NotFound("404 page not found")
