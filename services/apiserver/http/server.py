"""The REST server: receives requests from the HTTP transport, and sends the handler's answers.

It converts between the transport's types and those of `wire/messages.py`. It also does what every
request needs: an audit ID, metrics, a Status for an error, and gzip.

`http.Request` is the transport's request, and `Request` is the handler's.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids, SystemIds
from pybernetes.component.tls import TlsFiles, lenient_ssl_context
from pybernetes.formats.http1 import HttpError
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Internal, RequestEntityTooLarge
from pybernetes.transport.http import request as http
from pybernetes.transport.http.front import Front, GrpcAccept
from pybernetes.transport.http.limits import HttpLimits
from pybernetes.transport.http.opening import HttpOpening
from pybernetes.transport.http.query import NO_QUERY, Query
from pybernetes.transport.http.reply import Disconnected, Reply
from pybernetes.transport.peer import Check

from ..core import request_notes
from ..core.watching import deflate
from ..wire.messages import (
    Answer,
    Events,
    Headers,
    Request,
    Response,
    Stream,
    Upgrade,
    with_warnings,
)
from ..wire.negotiate import accepts_gzip, error_form
from .broadcast import Broadcast, FanOut
from .handler import Handler
from .recording import Recorder
from .render import error_response

if TYPE_CHECKING:
    from ..filters.audit.auditor import Auditor

AUDIT_ID_HEADER = "Audit-Id"

BODY_BYTES_MAX = 3 << 20
"""Maximum request body size: twice etcd's request size limit, as in Kubernetes."""

GZIP_BYTES_MIN = 128 << 10
"""Minimum response size for gzip; smaller responses cost more to compress than to send."""

JOINED_BYTES_MAX = 256 << 10
"""A body that comes in pieces, such as a list of objects, is sent in one write up to this size."""

LIMITS = HttpLimits(body_bytes_max=BODY_BYTES_MAX, headers_max=2048)
"""Many headers are allowed, because each group of a user may have its own."""

log = get_logger("http")


class HttpServer:
    """Runs one listener (`Front`) for each address in `listen`.

    If `grpc` is given, the listeners also serve gRPC, and `grpc_check` authenticates those calls.
    """

    def __init__(
        self,
        listen: Sequence[str],
        tls: TlsFiles | None,
        handler: Handler,
        recorder: Recorder,
        tasks: asyncio.TaskGroup,
        clock: Clock,
        grpc: GrpcAccept | None = None,
        auditor: "Auditor | None" = None,
        ids: Ids | None = None,
        grpc_check: Check | None = None,
    ) -> None:
        self._auditor = auditor
        self._audit_id_prefix = (ids or SystemIds()).uid()[:24]
        """A UUID without its last 12 digits, which the request count fills in."""
        self._request_count = 0
        self._handler = handler
        self._recorder = recorder
        self._is_secure = tls is not None
        self._fan_out = FanOut()
        context = lenient_ssl_context(tls) if tls is not None else None
        self._listeners = {
            address: Front(
                self._serve,
                tasks,
                clock,
                context=context,
                grpc=grpc,
                grpc_check=grpc_check,
                limits=LIMITS,
            )
            for address in listen
        }

    async def start(self) -> None:
        """Bind and serve. Raises OSError if an address cannot be bound."""
        for address, listener in self._listeners.items():
            port = await listener.start(address)
            log.info("serving REST", listen=address, port=port, tls=self._is_secure)

    async def drain(self, grace_s: float) -> None:
        """Stop accepting, let requests in flight finish for `grace_s` seconds, then end them."""
        async with asyncio.TaskGroup() as draining:
            for listener in self._listeners.values():
                draining.create_task(listener.drain(grace_s), name="http-drain")

    async def _serve(self, request: http.Request, reply: Reply) -> None:
        """Serve one request and record its metrics."""
        recording = self._recorder.begin(request)
        audit_id = self._audit_id(request)
        extra_headers = [(AUDIT_ID_HEADER, audit_id)]  # the handler may add more
        # Code that handles a write adds warnings to these notes, through a context variable.
        notes = request_notes.begin() if request.method != "GET" else None
        try:
            answer = await self._handle(request, audit_id, extra_headers)
            if notes is not None and notes.warnings:
                answer = with_warnings(answer, notes.warnings)
            recording.record_response(answer)
            if self._auditor is not None:
                self._auditor.record_response(answer, notes)
                if isinstance(answer, Response):  # a stream ends later
                    await self._auditor.end_before_response()
            await self._send(request, reply, answer, extra_headers)
        finally:
            recording.end()
            if self._auditor is not None:
                self._auditor.end()

    def _audit_id(self, request: http.Request) -> str:
        """Return the request's audit ID: the client's, or a generated one."""
        sent_audit_id = request.headers.fields.get(b"audit-id")
        if sent_audit_id:
            return sent_audit_id.decode("latin-1")
        self._request_count += 1
        return f"{self._audit_id_prefix}{self._request_count:012x}"

    async def _handle(self, request: http.Request, audit_id: str, extra_headers: Headers) -> Answer:
        """Handle a request, converting every error into an error response."""
        try:
            return await self._handler.handle(_handler_request(request, audit_id, extra_headers))
        except ApiError as error:
            return _status_response(error, request)
        except HttpError as error:
            if error.status != 413:
                raise
            return _status_response(
                RequestEntityTooLarge(f"Request entity too large: limit is {BODY_BYTES_MAX}"),
                request,
            )
        except Exception:
            log.exception("request failed", method=request.method, path=request.path)
            return _status_response(
                Internal("an error on the server prevented the request from succeeding"), request
            )

    async def _send(
        self, request: http.Request, reply: Reply, answer: Answer, extra_headers: Headers
    ) -> None:
        match answer:
            case Response():
                await _send_response(request, reply, answer, extra_headers)
            case Stream():
                reply.allow_pauses()  # the client may stop reading for a while, as a pager does
                await _send_stream(reply, answer, extra_headers)
            case Events():
                headers = (*answer.headers, *extra_headers)
                await Broadcast(reply, replace(answer, headers=headers), self._fan_out).run()
            case Upgrade():
                opening = HttpOpening(request, reply, is_secure=self._is_secure)
                await _run_upgrade(opening, answer, extra_headers)


def _handler_request(request: http.Request, audit_id: str, extra_headers: Headers) -> Request:
    parameters = request.query
    return Request(
        method=request.method,
        path=request.path,
        query=Query(parameters) if parameters else NO_QUERY,
        headers=request.headers,
        read=request.read,
        peer=request.peer,
        target=request.target.decode("latin-1"),
        audit_id=audit_id,
        response_headers=extra_headers,
        upgrade=request.upgrade,
    )


def _status_response(error: ApiError, request: http.Request) -> Response:
    headers = [("Cache-Control", "no-cache, private")]
    if wait_s := error.details.get("retryAfterSeconds"):
        headers.append(("Retry-After", str(wait_s)))
    if error.http_code == 401:
        headers.append(("WWW-Authenticate", 'Bearer realm="pybernetes"'))
    response = error_response(error, error_form(request.header("accept")))
    return replace(response, headers=headers)


async def _send_response(
    request: http.Request, reply: Reply, response: Response, extra_headers: Headers
) -> None:
    body = response.body
    # Not a tuple: the transport would cache a tuple of headers, which is useless here because each
    # Audit-Id is different.
    headers = [*extra_headers, *response.headers, ("Content-Type", response.content_type)]
    size = len(body) if isinstance(body, bytes) else body.size
    if size >= GZIP_BYTES_MIN and _wants_gzip(request, response):
        headers += (("Content-Encoding", "gzip"), ("Vary", "Accept-Encoding"))
        if isinstance(body, bytes):
            body = await asyncio.to_thread(deflate.compress, body)
        else:
            parts = await body.gzipped()
            return await reply.respond_in_pieces(
                response.status, headers, sum(map(len, parts)), parts
            )
    if isinstance(body, bytes):
        await reply.respond(response.status, headers, body)
    elif size <= JOINED_BYTES_MAX:
        await reply.respond(response.status, headers, body.whole())
    else:
        await reply.respond_in_pieces(response.status, headers, size, body.pieces())


def _wants_gzip(request: http.Request, response: Response) -> bool:
    """Return whether the client accepts gzip and the response is not yet compressed."""
    is_uncompressed = all(name != "Content-Encoding" for name, _ in response.headers)
    return is_uncompressed and accepts_gzip(request.header("accept-encoding"))


async def _send_stream(reply: Reply, stream: Stream, extra_headers: Headers) -> None:
    async with aclosing(stream.chunks) as chunks:
        headers = [*extra_headers, *stream.headers, ("Content-Type", stream.content_type)]
        reply.start(stream.status, headers)
        try:
            async for chunk in chunks:
                await reply.write(chunk)
        except ApiError as error:  # such as a node agent that stops during a log stream
            log.warning("stream failed", error=error.message)
            raise HttpError(error.http_code, error.message) from error  # aborts the response
        reply.end()


async def _run_upgrade(opening: HttpOpening, upgrade: Upgrade, extra_headers: Headers) -> None:
    request = opening.request
    reply = opening.reply
    try:
        await upgrade.run(opening)
    except ApiError as error:
        if reply.is_started:
            raise
        await _send_response(request, reply, _status_response(error, request), extra_headers)
    except Disconnected:
        log.debug("client disconnected", path=request.path)
    await opening.close()
