"""Applies a rule's policy to a request: CORS, authentication, canaries and cookie affinity.

These steps may have to wait, for an auth server or for DNS, so they run in a task. Meanwhile a
`HeldRequest` stands in for the client's exchange. Then the request is dispatched again, with a copy
of the rule that has no policy.
"""

import asyncio
from dataclasses import replace
from time import monotonic

from pybernetes.component.clock import SystemClock
from pybernetes.formats.http1 import Fields, HttpError
from pybernetes.logs import get_logger

from ..core.gateway import access, cors, sessions
from ..core.gateway.access import Denied
from ..core.gateway.messages import Response, error_response
from ..core.gateway.model import ExternalRef, Policy, Rule, Target
from ..core.gateway.routing import Router
from ..core.gateway.variables import Routed
from .authentication import Authentication, Dispatch
from .exchange import CLIENT_CLOSED, REPLAY_BYTES_MAX, respond_directly
from .peers import Client, RequestSink
from .state import Gateway

log = get_logger("gateway")


class HeldRequest:
    """A request that waits for its policy. Its body is buffered meanwhile."""

    def __init__(
        self,
        gateway: Gateway,
        router: Router,
        dispatch: Dispatch,
        client: Client,
        rule: Rule,
        routed: Routed,
    ) -> None:
        self._gateway = gateway
        self._router = router
        self._dispatch = dispatch
        self._client = _HeaderAddingClient(client)
        self._rule = rule
        self._routed = routed
        self._body = bytearray()
        self._trailers: Fields | None = None  # None until the request is complete
        self._is_response_paused = False
        self._task: asyncio.Task[None] | None = None
        self._started_s = monotonic()

    def start(self, policy: Policy, body: bytes, is_end: bool) -> None:
        """Start with the part of the body that has arrived."""
        self._client.exchange = self
        self._trailers = [] if is_end else None
        self.request_data(body)
        self._gateway.endpoints.dialer.spawn(self._run, policy)

    async def _run(self, policy: Policy) -> None:
        if self._client.exchange is not self:
            return  # the request has ended before this task started
        self._task = asyncio.current_task()
        request = self._routed.request
        try:
            if policy.cors is not None:
                self._client.added_headers += cors.response_headers(policy.cors, request)
                if cors.is_preflight(policy.cors, request):
                    self._respond(204, Response(204, []))
                    return
            await self._authenticate(policy)
            rule = replace(self._rule, policy=None, targets=await self._choose_targets(policy))
        except HttpError as error:
            self.fail(error)
        except Exception:
            log.exception("cannot route a request", route=self._rule.owner)
            self.fail(HttpError(500, "internal error"))
        else:
            self._forward(rule)

    async def _authenticate(self, policy: Policy) -> None:
        """Run the access checks, and pass on the auth server's cookies and headers.

        Raises HttpError if access is denied.
        """
        if (spec := policy.access) is None:
            return
        checks = Authentication(
            self._gateway, self._router, self._dispatch, self._rule, self._routed
        )
        try:
            auth_headers = await checks.check(spec)
        finally:
            if spec.external is not None and spec.external.always_sets_cookie:
                self._client.added_headers.extend(checks.cookies)
            elif spec.external is not None:
                self._client.success_headers.extend(checks.cookies)
        request = self._routed.request
        request.headers = access.backend_headers(spec, request.headers, auth_headers)

    async def _choose_targets(self, policy: Policy) -> tuple[Target, ...]:
        """Resolve external names, and choose the canary or the endpoint of a session."""
        endpoints = self._gateway.endpoints
        request = self._routed.request
        origin = self._routed.origin
        canary = policy.canary
        affinity = policy.affinity
        targets = self._rule.targets

        # An existing session stays with its endpoint, also if that belongs to the canary.
        candidates = (*targets, canary.target) if canary else targets
        for target in candidates:
            if affinity and target.service:
                healthy = endpoints.healthy(target.service, monotonic())
                if backend := sessions.pinned_backend(affinity, request, healthy):
                    await self._resolve(target)
                    return (replace(target, preferred=backend),)

        if canary and sessions.selects_canary(canary, request, self._gateway.rng):
            service = canary.target.service
            # A canary Service without endpoints is passed over.
            if isinstance(service, ExternalRef) or (service and endpoints.backends(service)):
                targets = (canary.target,)
        for target in targets:
            await self._resolve(target)

        if not affinity:
            return targets
        target = targets[0]
        if not target.service:
            return targets
        # A new session gets its endpoint here, so that the cookie can name it.
        backend, _ = endpoints.pick(
            target.service, target.protocol, origin.client_ip, monotonic(), tried=()
        )
        now_s = SystemClock().now().timestamp()
        self._client.added_headers.append(sessions.set_cookie(affinity, backend, origin, now_s))
        return (replace(target, preferred=backend),)

    async def _resolve(self, target: Target) -> None:
        if isinstance(target.service, ExternalRef):
            await self._gateway.resolve(target.service, self._rule.owner)

    def _forward(self, rule: Rule) -> None:
        """Dispatch the request again, and pass on what has happened while it was held."""
        client = self._client
        request, origin, path, query = self._routed
        client.exchange = None
        if len(self._body) > REPLAY_BYTES_MAX:
            client.resume_reading()  # `request_data` has paused it
        body = bytes(self._body)
        # With trailers, the body is not the end of the request: `request_end` follows below.
        is_end = self._trailers == []
        route = (rule, path, query)
        self._dispatch(self._gateway, self._router, client, origin, request, body, is_end, route)
        # Dispatching has set `client.exchange` to the real exchange. But if it has already
        # responded, that attribute may belong to the next pipelined request.
        if self._trailers and not client.has_responded and client.exchange is not None:
            client.exchange.request_end(self._trailers)
        if self._is_response_paused and not client.has_responded and client.exchange is not None:
            client.exchange.pause_response()

    def _respond(self, status: int, response: Response, body: bytes = b"") -> None:
        self._release(status)
        respond_directly(self._client, response, body)

    def _release(self, status: int) -> None:
        self._client.exchange = None
        self._gateway.metrics.observe(self._rule.owner, status, monotonic() - self._started_s)
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()

    # --- RequestSink: the client's connection calls these methods on its exchange ---

    def request_data(self, data: bytes) -> None:
        self._body += data
        if len(self._body) > REPLAY_BYTES_MAX:
            self._client.pause_reading()

    def request_end(self, trailers: Fields) -> None:
        self._trailers = trailers

    def pause_response(self) -> None:
        self._is_response_paused = True

    def resume_response(self) -> None:
        self._is_response_paused = False

    def fail(self, error: HttpError) -> None:
        response, body = error_response(error, is_grpc=self._routed.request.is_grpc)
        if isinstance(error, Denied):
            response.headers += error.headers
        self._respond(error.status, response, body)

    def cancel(self) -> None:
        self._release(CLIENT_CLOSED)  # status 499, which appears only in the metrics


class _HeaderAddingClient:
    """Wraps a `Client` to add headers to its response. All other calls are passed through."""

    def __init__(self, client: Client) -> None:
        self.added_headers: Fields = []
        self.success_headers: Fields = []
        """Headers only for a status below 400."""
        self.has_responded = False
        self._client = client

    @property
    def exchange(self) -> RequestSink | None:
        return self._client.exchange

    @exchange.setter
    def exchange(self, exchange: RequestSink | None) -> None:
        self._client.exchange = exchange

    def _add_headers(self, response: Response) -> Response:
        """Add our headers to a response. Our CORS headers replace the backend's."""
        self.has_responded = True
        cors_names = (name for name, _ in self.added_headers if name.startswith(b"Access-Control-"))
        response.headers = access.without(response.headers, cors_names) + self.added_headers
        if response.status < 400:
            response.headers += self.success_headers
        return response

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        self._client.respond(self._add_headers(response), body, is_end)

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        return self._client.switch(self._add_headers(response))

    def inform(self, response: Response) -> None:
        self._client.inform(response)

    def send(self, data: bytes) -> None:
        self._client.send(data)

    def finish(self, trailers: Fields) -> None:
        self._client.finish(trailers)

    def interrupt(self, error: HttpError) -> None:
        self._client.interrupt(error)

    def pause_reading(self) -> None:
        self._client.pause_reading()

    def resume_reading(self) -> None:
        self._client.resume_reading()
