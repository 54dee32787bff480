"""An exchange: one request that the gateway forwards to a backend, and its response.

`dispatch.py` starts an exchange. The client's and the backend's connections then drive it by
calling its public methods. The exchange goes through these steps:

1. It picks an endpoint, and takes a pooled connection to it, or opens one.
2. It sends the request, and keeps a copy of a small body. If the connection fails before the
   response, it goes back to step 1, unless the backend may have acted on a non-idempotent request.
3. It relays the response. Whenever one side is slow, it pauses reading from the other.
4. It ends with the response, an error, a timeout, the client's departure, or an upgrade.
"""

import asyncio
from email.utils import formatdate
from functools import partial
from time import monotonic
from typing import Final

from pybernetes.formats.http1 import CONTINUE, Fields, HttpError

from ..core.gateway import warnings
from ..core.gateway.filters import changed_headers
from ..core.gateway.messages import Request, Response, error_response
from ..core.gateway.model import Rule, Target
from ..core.table import Backend
from .endpoints import TRIES_MAX
from .peers import Client, Mirror, Upstream
from .state import Gateway
from .tunnel import Tunnel

REPLAY_BYTES_MAX: Final = 64 << 10
"""Maximum body size buffered for retries; a larger request is not retried."""

CLIENT_CLOSED: Final = 499
"""nginx's status code for a client that left before the response; only in metrics."""

_IDEMPOTENT: Final = frozenset((b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE", b"TRACE"))
_HTTP1_FOR: Final = {"h2c": "http", "h2": "https"}
"""The HTTP/1 protocol that replaces each HTTP/2 one for an upgrade, which HTTP/2 lacks."""


def respond_directly(client: Client, response: Response, body: bytes = b"") -> None:
    """Send a response that the gateway generated itself."""
    response.headers.append((b"Date", formatdate(usegmt=True).encode()))
    client.respond(response, body, is_end=True)


class Exchange:
    """Forwards both messages with backpressure, and retries where that is safe."""

    __slots__ = (
        "_attempts",
        "_backend",
        "_body_bytes",
        "_client",
        "_client_ip",
        "_failed_backends",
        "_gateway",
        "_is_released",
        "_is_request_paused",
        "_is_response_paused",
        "_last_progress_s",
        "_replay_body",
        "_request",
        "_request_timer",
        "_request_trailers",
        "_response_status",
        "_rule",
        "_started_s",
        "_target",
        "_upstream",
        "is_counted",
        "mirrors",
        "owes_continue",
    )

    def __init__(
        self,
        gateway: Gateway,
        client: Client,
        client_ip: str,
        request: Request,
        rule: Rule,
        target: Target,
    ) -> None:
        """`request` is the rewritten request for the backend."""
        # The creator of the exchange may set these three attributes before it calls `start`.
        self.mirrors: tuple[Mirror, ...] = ()
        """Copies of the request that go to other backends, whose responses are discarded."""
        self.is_counted = True
        """False for a subrequest (to a mirror or an auth server), which the metrics leave out."""
        self.owes_continue = False
        """Whether the client waits for "100 Continue" before it sends the body."""
        self._gateway = gateway
        self._client = client
        self._client_ip = client_ip
        self._request = request
        self._rule = rule
        self._target = target
        self._backend: Backend | None = None
        """The endpoint of the current attempt; None once the exchange has ended."""
        self._upstream: Upstream | None = None
        self._failed_backends: tuple[Backend, ...] = ()
        """The endpoints that have failed, which a retry avoids."""
        self._attempts = 0
        self._replay_body: bytes | bytearray | None = b""
        """The body so far, buffered for retries; None once a retry is impossible."""
        self._body_bytes = 0
        self._request_trailers: Fields | None = None
        """The request's trailers; None until the request is complete."""
        self._response_status = 0  # 0 until the response has started
        self._is_released = False
        self._is_request_paused = False
        self._is_response_paused = False
        self._request_timer: asyncio.TimerHandle | None = None
        self._started_s = monotonic()
        self._last_progress_s = self._started_s  # the idle timeouts count from here
        client.exchange = self

    def start(self, body: bytes, is_end: bool) -> None:
        """Start forwarding, with the part of the body that has arrived."""
        self._gateway.exchanges.add(self)
        self._replay_body = body
        self._body_bytes = len(body)
        if is_end:
            self._request_trailers = []
        if timeout_s := self._rule.request_timeout_s:
            error = HttpError(504, "the request timed out")
            self._request_timer = asyncio.get_running_loop().call_later(timeout_s, self.fail, error)
        self._attempt(may_reuse=True)

    # --- finding a connection ---

    def _attempt(self, *, may_reuse: bool) -> None:
        """Pick an endpoint, and send the request on a pooled connection or start to connect."""
        endpoints = self._gateway.endpoints
        target = self._target
        protocol: str = target.protocol
        if self._request.upgrade:
            protocol = _HTTP1_FOR.get(protocol, protocol)
        assert target.service is not None
        try:
            backend, pool = endpoints.pick(
                target.service,
                protocol,
                self._client_ip,
                now_s=self._last_progress_s,
                tried=self._failed_backends,
                preferred=target.preferred,
            )
        except HttpError as error:
            self.fail(error)
            return
        self._backend = backend
        self._attempts += 1
        endpoints.load.opened(backend)  # the request counts as its load until `load.closed`
        upstream = pool.take() if may_reuse else None
        if upstream is not None:
            self._send(upstream)
            return
        if self._body_bytes > REPLAY_BYTES_MAX:
            self.pause_request()  # so that the buffer stops growing until there is a connection
        pool.connect(self, self._rule.connect_timeout_s)

    def connected(self, upstream: Upstream) -> None:
        """Send the request on the connection that the pool has just opened."""
        if self._backend is None:  # the exchange has ended meanwhile
            upstream.cancel()
            return
        self._gateway.endpoints.outliers.record_success(self._backend)
        self.resume_request()
        self._send(upstream)

    def _send(self, upstream: Upstream) -> None:
        """Send as much of the request as has arrived."""
        body = self._replay_body
        trailers = self._request_trailers
        assert body is not None
        self._upstream = upstream
        is_end = trailers == []  # complete, and no trailers follow
        upstream.start(self, self._request, bytes(body), is_end)
        if self._upstream is not upstream:
            return  # `upstream.start` has failed, and has already called `disconnected`
        if trailers:
            upstream.finish(trailers)
        if self._body_bytes > REPLAY_BYTES_MAX:
            self._replay_body = None
        if self._is_response_paused:
            upstream.pause_reading()
        if self.owes_continue:
            self.owes_continue = False
            self._client.inform(Response(CONTINUE, []))

    def not_connected(self, error: OSError) -> None:
        """Try another endpoint, unless the cause of the failure is on the gateway's own host."""
        if self._backend is None:  # the exchange has ended meanwhile
            return
        try:
            self._gateway.endpoints.record_connect_failure(self._backend, error, monotonic())
        except HttpError as local_error:
            self.fail(local_error)
        else:
            self._retry(is_reused=False)

    def disconnected(self, *, is_reused: bool, is_unprocessed: bool) -> None:
        """Retry, unless the backend may have acted on a request that is not idempotent.

        `is_reused` says that the lost connection was an existing one from the pool.
        `is_unprocessed` says that the backend has certainly not acted on the request.
        """
        self._upstream = None
        is_safe_to_repeat = is_unprocessed or self._request.method in _IDEMPOTENT
        if self._replay_body is not None and is_safe_to_repeat:
            self._retry(is_reused=is_reused)
        else:
            self.fail(HttpError(502, "the backend closed the connection"))

    def _retry(self, *, is_reused: bool) -> None:
        backend = self._backend
        self._backend = None
        assert backend is not None
        self._gateway.endpoints.load.closed(backend)
        if not is_reused:  # a closed pooled connection does not count against its endpoint
            self._failed_backends += (backend,)
        if self._attempts >= TRIES_MAX:
            self.fail(HttpError(502, "no endpoint of the Service responded"))
        else:
            self._last_progress_s = monotonic()
            self._attempt(may_reuse=False)

    # --- the request ---

    def request_data(self, data: bytes) -> None:
        """Forward a chunk of the body."""
        self._last_progress_s = monotonic()
        self._body_bytes += len(data)
        if 0 < self._rule.body_bytes_max < self._body_bytes:
            self._gateway.warn(warnings.body_too_large(self._rule))
            self.fail(HttpError(413, "the request body is too large"))
            return
        for mirror in self.mirrors:
            mirror.copy(data)
        upstream = self._upstream
        exceeds_replay_limit = self._body_bytes > REPLAY_BYTES_MAX
        # Without a connection, even such a body must be buffered, because none of it is sent yet.
        if upstream is not None and exceeds_replay_limit:
            self._replay_body = None
        elif self._replay_body is not None:
            if isinstance(self._replay_body, bytes):
                self._replay_body = bytearray(self._replay_body)
            self._replay_body += data
        if upstream is not None:
            upstream.send(data)
        elif exceeds_replay_limit:
            self.pause_request()

    def request_end(self, trailers: Fields) -> None:
        """Forward the end of the request."""
        self._last_progress_s = monotonic()
        self._request_trailers = trailers
        for mirror in self.mirrors:
            if mirror.exchange is not None:
                mirror.exchange.request_end(trailers)
        if self._upstream is not None:
            self._upstream.finish(trailers)

    def pause_request(self) -> None:
        self._is_request_paused = True
        self._client.pause_reading()

    def resume_request(self) -> None:
        self._last_progress_s = monotonic()
        if self._is_request_paused:
            self._is_request_paused = False
            self._client.resume_reading()

    # --- the response ---

    def response_head(self, response: Response, body: bytes, is_end: bool) -> None:
        """Forward the head of a response."""
        self._replay_body = None
        if response.status < 200:
            # An interim response is optional, so a slow client does not get it. "100 Continue" is
            # not relayed, because `_send` produces it.
            if response.status != CONTINUE and not self._is_response_paused:
                self._client.inform(response)
            return
        if self._rule.response_headers or self._target.response_headers:
            try:
                self._change_headers(response)
            except HttpError as error:
                if is_end:
                    self._upstream = None  # it is finished, and must not be cancelled
                self.fail(error)
                return
        self._response_status = response.status
        if is_end:
            self._release()
        else:
            self._last_progress_s = monotonic()
        self._client.respond(response, body, is_end)

    def _change_headers(self, response: Response) -> None:
        for changes in (self._rule.response_headers, self._target.response_headers):
            if changes is not None:
                response.headers = changed_headers(response.headers, changes)

    def response_data(self, data: bytes) -> None:
        """Forward a chunk of the body."""
        self._last_progress_s = monotonic()
        self._client.send(data)

    def response_end(self, trailers: Fields) -> None:
        """Forward the end of the response."""
        self._release()
        self._client.finish(trailers)

    def switched(self, response: Response, transport: asyncio.Transport, rest: bytes) -> None:
        """Join the client's and the backend's connections in a tunnel after a protocol upgrade.

        `transport` is the backend's connection, and `rest` is what it has sent after `response`.
        """
        try:
            if not self._request.upgrade or not response.upgrade:
                raise HttpError(502, "the backend switched protocols unexpectedly")
            self._change_headers(response)
        except HttpError as error:
            self.fail(error)
            return
        gateway = self._gateway
        backend = self._backend
        self._backend = None  # its load is released when the tunnel closes, not by `_release`
        assert backend is not None
        self._response_status = response.status
        self._release()
        tunnel = Tunnel(
            gateway.clients,
            partial(gateway.endpoints.load.closed, backend),
            idle_s=self._rule.read_timeout_s,
            stall_s=gateway.limits.stall_s,
            on_idle=partial(gateway.warn, warnings.read_timeout(self._rule)),
        )
        client_transport, client_rest = self._client.switch(response)
        tunnel.client.adopt(client_transport, client_rest)
        tunnel.backend.adopt(transport, rest)

    def pause_response(self) -> None:
        self._is_response_paused = True
        if self._upstream is not None:
            self._upstream.pause_reading()

    def resume_response(self) -> None:
        self._last_progress_s = monotonic()
        self._is_response_paused = False
        if self._upstream is not None:
            self._upstream.resume_reading()

    # --- timeouts and completion ---

    def check(self, now_s: float) -> None:
        """Fail if either side has been idle for too long. The server calls this periodically."""
        warning_of = None
        if self._is_response_paused:
            limit_s = self._gateway.limits.stall_s
            status = 408
            reason = "the client is not reading"
        elif self._upstream is None:
            return  # connecting has its own timeout
        elif self._is_request_paused:
            limit_s = self._rule.send_timeout_s
            status = 504
            reason = "the backend is not reading"
            warning_of = warnings.send_timeout
        elif (
            self._request_trailers is None
            and not self._response_status
            and not self._request.is_grpc
        ):
            # The client still owes a part of the body. Only a gRPC stream may pause like that.
            limit_s = self._gateway.limits.stall_s
            status = 408
            reason = "the body is incomplete"
        else:
            limit_s = self._rule.read_timeout_s
            status = 504
            reason = "the backend timed out"
            warning_of = warnings.read_timeout
        if limit_s and now_s - self._last_progress_s > limit_s:
            if warning_of is not None:
                self._gateway.warn(warning_of(self._rule))
            self.fail(HttpError(status, reason))

    def fail(self, error: HttpError) -> None:
        """Respond with an error, or abort a response that has started."""
        if self._is_released:
            return
        has_responded = self._response_status != 0
        self._response_status = self._response_status or error.status
        self.cancel()
        if has_responded:
            self._client.interrupt(error)
        else:
            respond_directly(self._client, *error_response(error, is_grpc=self._request.is_grpc))

    def cancel(self) -> None:
        """Cancel the request."""
        if not self._is_released:
            if self._upstream is not None:
                self._upstream.cancel()
            self._release()

    def _release(self) -> None:
        """Release everything that the exchange holds, and record it in the metrics."""
        gateway = self._gateway
        self._is_released = True
        self._upstream = None
        self._client.exchange = None
        gateway.exchanges.discard(self)
        if self._backend is not None:
            gateway.endpoints.load.closed(self._backend)
            self._backend = None
        if self._request_timer is not None:
            self._request_timer.cancel()
        if (
            self._request_trailers is None
        ):  # the mirrors would wait in vain for the rest of the request
            for mirror in self.mirrors:
                if mirror.exchange is not None:
                    mirror.exchange.cancel()
        if self.is_counted:
            status = self._response_status or CLIENT_CLOSED
            gateway.metrics.observe(self._rule.owner, status, monotonic() - self._started_s)
        else:
            gateway.subrequests -= 1  # `Subrequest` added it to this count of those in flight
