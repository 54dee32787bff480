"""The filters that every gRPC call passes, in the same order as a REST request.

They are authentication, audit, impersonation, API Priority and Fairness (APF) and authorization. A
servicer runs each handler inside `Gate.call`, which afterwards also sends the warnings.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from pybernetes.component.ids import Ids
from pybernetes.component.rpc.server import Context
from pybernetes.machinery.errors import ApiError, Internal, Unauthorized
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.transport.http.request import Headers
from pybernetes.transport.limits import HEADER_OVERHEAD_BYTES
from pybernetes.transport.metadata import to_headers
from pybernetes.transport.peer import Peer

from ..auth.authn import User
from ..auth.authz import Authorizers
from ..auth.callers import Callers
from ..core import request_notes
from ..core.audit.event import Event, RequestInfo
from ..core.auth.accesses import with_selectors
from ..core.auth.grants import Access
from ..core.served_resources import STREAMED
from ..filters.authorization import Filters
from ..filters.flow_control import FlowControl
from ..http.recording import CallRecording, Recorder
from ..wire.messages import limited_warnings

if TYPE_CHECKING:
    from ..filters.audit.auditor import Auditor

WARNING_OVERHEAD_BYTES = len("warning") + HEADER_OVERHEAD_BYTES
"""What HTTP/2 counts for a `warning` header besides its value.

Clients accept only 8 KiB of headers, so the warnings are limited to fit.
"""


class Call:
    """The state of one gRPC call: its user, audit event, metrics and response headers."""

    def __init__(
        self, context: Context, auditor: "Auditor | None", recording: CallRecording
    ) -> None:
        self.user: User
        """The user after impersonation. `Gate.call` sets it before the handler runs."""
        self.recording = recording
        self.event: Event | None = None
        """The audit event, if the audit policy requires one."""
        self.notes = request_notes.begin()
        """The warnings and audit annotations, which any code in this task may add to."""
        self.headers: list[tuple[str, str]] = []
        self.seat_releaser: Callable[[], None] | None = None
        self._context = context
        self._auditor = auditor
        self._has_sent_headers = False

    def record_request(self, body: bytes, *, is_patch: bool) -> None:
        """Record the request body in the audit event."""
        if self._auditor is not None:
            self._auditor.record_rpc_body(body, is_patch=is_patch)

    def record_response(self, code: int, body: bytes = b"") -> None:
        """Record the response, with the status code that REST would have."""
        self.recording.record_response(code)
        if self._auditor is not None:
            self._auditor.record_rpc_response(code, body)

    async def start_stream(self, code: int = 200) -> None:
        """Begin a long-running response: release the APF seats and send the response headers."""
        self.release_seats()
        self.recording.record_stream_start()
        if self._auditor is not None:
            self._auditor.record_rpc_response(code, b"")
            self._auditor.record_response_started()
        await self.send_headers(even_if_empty=True)

    def release_seats(self) -> None:
        """Release the call's APF seats, if it still holds any."""
        release = self.seat_releaser
        self.seat_releaser = None
        if release is not None:
            release()

    async def send_headers(self, *, even_if_empty: bool = False) -> None:
        """Send the audit ID and the warnings, at most once."""
        warnings = self.notes.warnings
        if self._has_sent_headers or not (even_if_empty or warnings or self.headers):
            return
        self._has_sent_headers = True
        fitting_warnings = limited_warnings(
            map(_printable, warnings), overhead=WARNING_OVERHEAD_BYTES
        )
        pairs = (*self.headers, *(("warning", text) for text in fitting_warnings))
        await self._context.send_initial_metadata(pairs)


class Gate:
    """Runs the request filters for gRPC calls."""

    def __init__(
        self,
        callers: Callers,
        authorizers: Authorizers,
        flow_control: FlowControl,
        auditor: "Auditor | None",
        ids: Ids,
        recorder: Recorder,
    ) -> None:
        self._recorder = recorder
        self._callers = callers
        self._filters = Filters(authorizers, auditor)
        self._flow_control = flow_control
        self._auditor = auditor
        self._ids = ids

    async def authenticate(
        self, peer: Peer, method: str, headers: Sequence[tuple[bytes, bytes]]
    ) -> Peer | None:
        """Authenticate a call that has no client certificate.

        Returns the peer with its user, or None if the credentials are missing or invalid.
        """
        access = Access(verb="post", path=method)
        try:
            user = await self._identify(peer, Headers(headers), access, lambda: method)
        except Unauthorized:
            return None
        return replace(peer, user=user)

    @asynccontextmanager
    async def call(
        self,
        context: Context,
        access: Access,
        rest_uri: Callable[[], str],
        selection: pb.Selection | None = None,
        *,
        is_open_to_all: bool = False,
        is_dry_run: bool = False,
    ) -> AsyncIterator[Call]:
        """Authorize a call, and record it until it ends. Raises ApiError.

        `rest_uri` is called only for the audit log. A call that `is_open_to_all` needs
        authentication only.
        """
        peer, headers = _credentials(context)
        if isinstance(peer.user, User):  # `authenticate` has already run
            user = peer.user
        else:
            user = await self._identify(peer, headers, access, rest_uri)
        recording = CallRecording(self._recorder, access, is_dry_run=is_dry_run)
        auditor = self._auditor
        call = Call(context, auditor, recording)
        try:
            if auditor is not None:
                info = self._request_info(peer, headers, rest_uri())
                call.event = auditor.begin_event(info, user, access, access.version)
                call.headers.append(("audit-id", _printable(info.audit_id)))
                await auditor.wait_written()
            # `accounts_first` is a shortcut for the controllers, which impersonate a ServiceAccount
            # in every call.
            user = await self._filters.impersonate(user, headers, access, accounts_first=True)
            call.user = user
            if access.subresource not in STREAMED:  # streams such as exec and log take no seats
                call.seat_releaser = await self._take_seats(user, access)
            if selection is not None:
                access = with_selectors(access, selection.label_selector, selection.field_selector)
            if not is_open_to_all:
                await self._filters.authorize(user, access)
            yield call
            await call.send_headers()
        except ApiError as error:
            recording.record_response(error.http_code)
            if call.event is not None:
                call.event.record_response(error.http_code, error.to_status())
            await call.send_headers()
            raise
        except Exception:
            recording.record_response(Internal.http_code)
            raise
        finally:
            recording.end()
            call.release_seats()
            if auditor is not None and call.event is not None:
                call.event.annotations.update(call.notes.annotations)
                await auditor.end_before_response()

    async def _identify(
        self, peer: Peer, headers: Headers, access: Access, rest_uri: Callable[[], str]
    ) -> User:
        """Return the authenticated user. A failure is audited, and raises Unauthorized."""
        try:
            return await self._callers.identify(peer, headers, path=None)
        except Unauthorized:
            if self._auditor is not None:
                info = self._request_info(peer, headers, rest_uri())
                reason = "Authentication failed"
                self._auditor.record_unauthenticated(info, access, access.version, reason)
            raise

    async def _take_seats(self, user: User, access: Access) -> Callable[[], None]:
        """Wait for the call's APF seats; return the function that releases them."""
        flow_control = self._flow_control
        flow = flow_control.flow_of(user, access)
        seats = flow_control.width(flow, access)
        await flow_control.begin(flow, user, access, seats)
        return partial(flow_control.end, flow, seats)

    def _request_info(self, peer: Peer, headers: Headers, rest_uri: str) -> RequestInfo:
        address = peer.address.rpartition(":")[0].strip("[]")  # "[::1]:443" becomes "::1"
        audit_id = headers.get("audit-id") or self._ids.uid()
        return RequestInfo(
            rest_uri, audit_id, headers.get("user-agent", ""), (address,) if address else ()
        )


def _credentials(context: Context) -> tuple[Peer, Headers]:
    """Return a call's connection and metadata as the REST authenticators expect them."""
    # The context comes from our own gRPC transport or from grpcio, and may lack raw headers.
    raw = getattr(context, "raw_headers", None) or to_headers(context.invocation_metadata())
    peer: Peer = cast("Any", context).tls_peer  # both transports add it
    return peer, Headers(raw)


def _printable(text: str) -> str:
    """Escape all but printable ASCII, which is all that gRPC metadata can carry."""
    return "".join(
        char if " " <= char <= "~" else char.encode("unicode_escape").decode() for char in text
    )
