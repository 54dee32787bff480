"""Records each request that the audit policy selects.

`begin` or `begin_event` creates a request's audit event, and keeps it in a context variable. The
other methods add to it as the request proceeds, and do nothing if there is none. The event is
written to the backends at each stage: RequestReceived, ResponseStarted and ResponseComplete.

The policy gives each event a level, and the levels are ordered: from `REQUEST_LEVEL` on, the
request body is logged, and at `RESPONSE_LEVEL` the response body too.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/filters/{audit,authn_audit}.go.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from typing import Any, Final, Protocol

import orjson

from pybernetes.component.clock import Clock
from pybernetes.formats import yaml_values
from pybernetes.machinery.resource import Json
from pybernetes.schema import wire

from ...auth.authn import User
from ...auth.authz import Authorizers, refusal_error
from ...core.audit.event import REQUEST as REQUEST_LEVEL
from ...core.audit.event import RESPONSE as RESPONSE_LEVEL
from ...core.audit.event import Event, RequestInfo
from ...core.audit.policy import COMPLETE, RECEIVED, STARTED, Policy
from ...core.auth.grants import Access, Verdict
from ...core.request_notes import RequestNotes
from ...wire import protobuf
from ...wire.messages import Answer, Request, Response, Upgrade
from ...wire.negotiate import body_type

AUTHORIZATION = "authorization.k8s.io"
_EMPTY_USER = User("", ())
_WRITE_METHODS = ("POST", "PUT", "PATCH", "DELETE")
CURRENT: Final[ContextVar[Event | None]] = ContextVar("audit event", default=None)


class Backend(Protocol):
    """An audit backend."""

    def write(self, events: Sequence[Json]) -> None:
        """Accept events. Never raises."""
        ...

    async def wait_written(self) -> None:
        """Return once the requests of the accepted events may go on."""
        ...


class Auditor:
    """Records audit events according to the audit policy."""

    def __init__(self, policy: Policy, backends: Sequence[Backend], clock: Clock) -> None:
        self._policy = policy
        self._backends = backends
        self._clock = clock

    def begin(self, request: Request, user: User, access: Access, api_version: str) -> None:
        """Start auditing an HTTP request, if the policy selects it."""
        event = self.begin_event(_request_info(request), user, access, api_version)
        if event is not None and request.method in _WRITE_METHODS:
            request.read = _recording_reader(request, event)

    def begin_event(
        self, info: RequestInfo, user: User, access: Access, api_version: str
    ) -> Event | None:
        """Start and return a request's audit event; None if the policy does not select it."""
        event = self._new_event(info, user, access, api_version)
        if event is not None:
            CURRENT.set(event)
            self._write(event, RECEIVED)
        return event

    async def wait_written(self) -> None:
        """Wait until the events so far are in the log, if the current request is audited."""
        if CURRENT.get() is not None:
            await self._wait_for_backends()

    def record_impersonation(self, user: User, constraint: str = "") -> None:
        """Record the impersonated user and the impersonation constraint."""
        event = CURRENT.get()
        if event is not None:
            event.impersonate(user, constraint)

    async def check(self, authorizers: Authorizers, user: User, access: Access) -> None:
        """Authorize the request and record the decision. Raises Forbidden, Internal."""
        verdict = await authorizers.authorize(user, access)
        self._record_authorization(verdict)
        if not verdict.allowed:
            raise refusal_error(user, access, verdict)

    def record_rpc_body(self, body: bytes, *, is_patch: bool) -> None:
        """Record the body of an authorized gRPC call.

        Even a body that is not logged is decoded, because its metadata completes the event's
        objectRef. A patch is the exception: it is decoded only if it is logged.
        """
        event = CURRENT.get()
        if event is not None and body and (not is_patch or event.level >= REQUEST_LEVEL):
            event.record_request(decode_body(body, media_type=""))

    def record_rpc_response(self, code: int, body: bytes) -> None:
        """Record the response to a gRPC call."""
        event = CURRENT.get()
        if event is not None:
            records_body = body and event.level >= RESPONSE_LEVEL
            decoded = decode_body(body, media_type="", is_response=True) if records_body else None
            event.record_response(code, decoded)

    def _record_authorization(self, verdict: Verdict) -> None:
        """Record the authorization decision and its reason."""
        event = CURRENT.get()
        if event is None:
            return
        if verdict.error:
            event.annotations.setdefault(f"{AUTHORIZATION}/reason", "internal error")
        else:
            decision = "allow" if verdict.allowed else "forbid"
            event.annotations.setdefault(f"{AUTHORIZATION}/decision", decision)
            event.annotations.setdefault(f"{AUTHORIZATION}/reason", verdict.reason)

    def record_unauthenticated_http(
        self, request: Request, access: Access, api_version: str
    ) -> None:
        """Record an HTTP request that failed authentication."""
        self.record_unauthenticated(
            _request_info(request), access, api_version, _authentication_failure_message(request)
        )

    def record_unauthenticated(
        self, info: RequestInfo, access: Access, api_version: str, reason: str
    ) -> None:
        """Record a request that failed authentication."""
        event = self._new_event(info, None, access, api_version)
        if event is not None:
            event.record_response(401, message=reason)
            self._write(event, STARTED)

    def record_response(self, response: Answer, notes: RequestNotes | None) -> None:
        """Record the current request's response and audit annotations."""
        event = CURRENT.get()
        if event is None:
            return
        if notes is not None:
            event.annotations.update(notes.annotations)
        if isinstance(response, Response):
            # The body of an error is a Status, which is recorded at every level.
            records_body = event.level >= RESPONSE_LEVEL or response.status >= 400
            event.record_response(
                response.status, _decode_response(response) if records_body else None
            )
            return
        # Any other answer is long-running: a stream such as a watch, or an upgraded connection.
        event.record_response(101 if isinstance(response, Upgrade) else 200)
        self.record_response_started()

    def end(self) -> None:
        """Write the ResponseComplete event."""
        event = CURRENT.get()
        if event is not None:
            if not event.has_response:
                event.record_response(200, message="Connection closed early")
            self._write(event, COMPLETE)
            CURRENT.set(None)

    async def end_before_response(self) -> None:
        """Like `end`, and wait, so that a client with the response finds the event in the log."""
        if CURRENT.get() is not None:
            self.end()
            task = asyncio.current_task()
            if task is not None and not task.cancelling():  # otherwise the client has left
                await self._wait_for_backends()

    def record_response_started(self) -> None:
        """Write the ResponseStarted event of a long-running request."""
        event = CURRENT.get()
        if event is not None:
            self._write(event, STARTED)

    def _new_event(
        self, info: RequestInfo, user: User | None, access: Access, api_version: str
    ) -> Event | None:
        detail = self._policy.detail(user or _EMPTY_USER, access)
        if not detail.level:  # the audit level "None"
            return None
        return Event(detail, info, user, access, api_version, self._clock.now())

    async def _wait_for_backends(self) -> None:
        for backend in self._backends:
            await backend.wait_written()

    def _write(self, event: Event, stage: str) -> None:
        entry = event.at(stage, self._clock.now())
        if entry is not None:  # otherwise the policy omits this stage
            for backend in self._backends:
                backend.write([entry])


def _request_info(request: Request) -> RequestInfo:
    agent = request.header("user-agent")
    return RequestInfo(request.target, request.audit_id, agent, _source_ips(request))


def _recording_reader(request: Request, event: Event) -> Callable[[], Awaitable[bytes]]:
    """Wrap the request's body reader so that it records the body in the event."""
    read = request.read

    async def read_and_record() -> bytes:
        body = await read()
        # `Auditor.record_rpc_body` explains why patches differ.
        if body and (request.method != "PATCH" or event.level >= REQUEST_LEVEL):
            event.record_request(decode_body(body, body_type(request.header("content-type"))))
        return body

    return read_and_record


def _decode_response(response: Response) -> Any:
    body = response.body
    raw = body if isinstance(body, bytes) else body.whole()
    return decode_body(raw, response.content_type.partition(";")[0], is_response=True)


def decode_body(body: bytes, media_type: str, *, is_response: bool = False) -> Any:
    """Decode a JSON, YAML or protobuf body; None if that fails."""
    try:
        if body.startswith(protobuf.MAGIC):
            return protobuf.decode_any(body, is_response=is_response)
        if "yaml" in media_type:
            return yaml_values.load(body)
        return orjson.loads(body)
    except ValueError, wire.WireError:
        return None


def _source_ips(request: Request) -> tuple[str, ...]:
    """Return the source IPs: those from proxy headers, then the peer's address."""
    forwarded = [ip.strip() for ip in request.header("x-forwarded-for").split(",")]
    real_ip = request.header("x-real-ip").strip()
    if real_ip and real_ip not in forwarded:
        forwarded.append(real_ip)
    source_ips = [ip for ip in forwarded if ip]
    peer_ip = request.peer.address.rpartition(":")[0].strip("[]")
    if peer_ip and source_ips[-1:] != [peer_ip]:
        source_ips.append(peer_ip)
    return tuple(source_ips)


def _authentication_failure_message(request: Request) -> str:
    scheme, _, token = request.header("authorization").strip().partition(" ")
    attempted = [scheme.lower()] if token and scheme.lower() in ("basic", "bearer") else []
    if request.peer.certificate or request.peer.refused:
        attempted.append("x509")
    if not attempted:
        return "Authentication failed, no credentials provided"
    return f"Authentication failed, attempted: {', '.join(attempted)}"
