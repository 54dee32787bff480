"""One request's way through the fault proxy, from an operator under test to the API server.

A `Call` first asks which fault, if any, hits its request. Some faults act before the request is
forwarded (delay, kill_before, fail), `stale_list` rewrites it, and some act once the API server has
responded (kill_after, lose_response). Faults on watch events are left to `WatchRelay`.

A *stale list* is answered from an old revision. A stale streaming list is emulated by a list at the
old revision, whose items become the initial events, and a watch from that revision.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import ExitStack, aclosing, suppress
from dataclasses import field, replace
from typing import Final
from urllib.parse import urlencode

import orjson

from pybernetes.formats.http1 import SWITCHING_PROTOCOLS, HttpError
from pybernetes.machinery.errors import Unavailable
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import wire
from pybernetes.streaming import sockets
from pybernetes.transport import pipes
from pybernetes.transport.http import request as http
from pybernetes.transport.http.opening import HttpOpening
from pybernetes.transport.http.query import Query
from pybernetes.transport.http.reply import MessageTooBig, Reply

from ..core.faults import Faults, Injection, status_of
from ..core.requests import RequestLog
from . import messages
from .activity import Activity
from .messages import Content
from .upstream import Response, Upstream, end_to_end
from .watches import WatchRelay

BODY_BYTES_MAX: Final = 32 << 20
"""The largest request, and the largest response that is read whole; others are streamed."""
MESSAGE_CHARS_MAX: Final = 500
_DROPPED_PARAMETERS: Final = ("resourceVersion", "limit", "watch", "sendInitialEvents")
"""The prefixes of the query parameters that a stale list drops.

`limit` is among them because old revisions come from the watch cache, which does not paginate.
"""
_AS_METADATA_ONLY: Final = "as=PartialObjectMetadata"
_NO_CONTENT: Final = Content()


@dataclass(frozen=True, slots=True)
class Session:
    """What all requests of one operator process share. A restart begins a new session."""

    upstream: Upstream
    faults: Faults
    log: RequestLog
    activity: Activity
    """Tracks the requests in progress, so that a test can wait until the operator is idle."""
    kill: Callable[[], None]
    """Kills the operator, and ends this session."""
    ended: asyncio.Event
    """Set when the process has been killed: nothing more is sent on its behalf."""
    has_listed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set by the operator's first list or watch, which marks the end of its startup."""


async def refuse(reply: Reply, status: Json) -> None:
    """Respond with a Status. It is JSON, which clients that ask for protobuf accept too."""
    headers = [("Content-Type", "application/json")]
    if seconds := status.get("details", {}).get("retryAfterSeconds"):
        headers.append(("Retry-After", str(seconds)))
    await reply.respond(status["code"], headers, orjson.dumps(status))


class Call:
    """Forwards a request, applies the fault that hits it, and records it exactly once."""

    def __init__(self, session: Session, incoming: http.Request, body: bytes, reply: Reply) -> None:
        self._session = session
        self._incoming = incoming
        self._body = body
        self._reply = reply
        now = time.monotonic()
        request = messages.describe(incoming.method, incoming.path, Query(incoming.query), body)
        # The log numbers similar requests, as in "the second update of this object". An object with
        # a generated name counts by its generateName prefix. Only the response may reveal that, so
        # both numbers are kept until `_record`.
        self._occurrence_by_name, self._occurrence_by_prefix = session.log.count(request)
        self._injection = session.faults.pick(request, now)
        """The fault that hits this request, if any."""
        self._action = self._injection.fault.action if self._injection else ""
        self.request = replace(request, time=now, fault=self._action)
        self._is_websocket_watch = request.verb == "watch" and incoming.upgrade == "websocket"
        self._revision_before = 0
        """The highest resourceVersion seen before the request was sent, which reveals a no-op."""
        self._is_recorded = False
        self._initial_events: list[bytes] = []
        self._busy_scope = ExitStack()
        """While this stack is open, the operator does not count as idle."""

    async def run(self) -> bool:
        """Serve the request. Return False if the client must be cut off without a full response."""
        try:
            if self._injection and self._action == "delay":
                await self._delay(self._injection)
            counts_as_work = not self.request.is_heartbeat  # leader election is not work
            self._busy_scope.enter_context(self._session.activity.busy(counts=counts_as_work))
            if self._session.ended.is_set():
                return False
            if self._action == "kill_before":
                self._session.kill()
                return False
            if self._injection and self._action == "fail":
                status = status_of(self._injection.fault.code, self.request)
                self._record(status["code"], Content(message=status["message"]))
                await refuse(self._reply, status)
                return True
            return await self._forward()
        except (OSError, Unavailable, HttpError) as error:  # on either side
            if self._is_recorded:
                return False
            problem = Unavailable(f"the fault proxy cannot reach the API server: {error!r}")
            self._record(problem.http_code, Content(message=problem.message))
            with suppress(OSError):
                await refuse(self._reply, problem.to_status())
            return True
        finally:
            self._record()
            self._busy_scope.close()

    async def _delay(self, injection: Injection) -> None:
        """Hold the request until its delay is over, its fault is removed, or the operator ends."""
        session = self._session
        seconds = injection.fault.seconds
        changed = asyncio.Event()
        session.faults.record_hit(injection)
        session.faults.listeners.append(changed.set)
        try:
            # A delay without a duration is not counted as work, or the operator would never be
            # idle.
            with session.activity.busy(counts=seconds is not None), suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while not injection.is_removed and not session.ended.is_set():
                        changed.clear()
                        await changed.wait()
        finally:
            session.faults.listeners.remove(changed.set)

    def _upstream_target_and_headers(self, verb: str) -> tuple[str, list[tuple[str, str]]]:
        """Return the request target and the headers to send upstream.

        `verb` is the request's own, except that a stale streaming list is sent as a list and then
        as a watch.
        """
        incoming = self._incoming
        target = http.split_target(incoming.target).decode("latin-1")
        lines = ((name, value) for name in incoming.headers for value in incoming.headers.all(name))
        headers = end_to_end(lines)
        if self._injection and self._action == "stale_list":
            path, _, _ = target.partition("?")
            target = f"{path}?{self._stale_query(verb, self._injection.revision)}"
            if self.request.verb == "watch":
                headers = [(name, value) for name, value in headers if name.lower() != "accept"]
                headers.append(("Accept", self._json_media_type(verb)))
        if incoming.upgrade and not self._is_websocket_watch:
            headers += [("Connection", "Upgrade"), ("Upgrade", incoming.header("upgrade"))]
        return target, headers

    def _stale_query(self, verb: str, revision: int) -> str:
        """Return the request's query, changed to list at an old revision or to watch from it."""
        query = [
            (name, value)
            for name, value in self._incoming.query
            if not name.startswith(_DROPPED_PARAMETERS)
        ]
        query.append(("resourceVersion", str(revision)))
        query.append(("watch", "true") if verb == "watch" else ("resourceVersionMatch", "Exact"))
        return urlencode(query)

    def _json_media_type(self, verb: str) -> str:
        """Return the JSON form of what the client accepts; protobuf clients accept JSON too."""
        if _AS_METADATA_ONLY not in self._incoming.header("accept"):
            return "application/json"
        suffix = "List" if verb == "list" else ""
        return f"application/json;{_AS_METADATA_ONLY}{suffix};g=meta.k8s.io;v=v1"

    async def _load_stale_initial_events(self) -> None:
        """Read the objects of a stale streaming list. Raises Unavailable."""
        target, headers = self._upstream_target_and_headers("list")
        async with self._session.upstream.send("GET", target, headers, b"") as response:
            body = b"".join([chunk async for chunk in response.exchange.body()])
        if response.head.status != 200:
            raise Unavailable(messages.content_of(body).message)
        self._initial_events = messages.initial_events(body)

    async def _forward(self) -> bool:
        """Send the request upstream, and relay the response. The result is that of `run`."""
        is_stale_streaming_list = self._action == "stale_list" and self.request.verb == "watch"
        if is_stale_streaming_list:
            await self._load_stale_initial_events()
        session = self._session
        target, headers = self._upstream_target_and_headers(self.request.verb)
        self._revision_before = session.log.revisions.get(self.request.group, 0)
        async with session.upstream.send(
            self._incoming.method, target, headers, self._body
        ) as response:
            head = response.head
            body = None
            is_watch = self.request.verb == "watch" and head.status == 200
            if not is_watch and head.size is not None and head.size <= BODY_BYTES_MAX:
                body = b"".join([chunk async for chunk in response.exchange.body()])
            self._record(head.status, self._parse_response(head.status, body))
            if self._action == "kill_after" and not session.ended.is_set():
                session.kill()
            if self._action == "lose_response" or session.ended.is_set():
                return False
            if body is not None and self._incoming.method != "HEAD":
                await self._reply.respond(head.status, end_to_end(head.fields), body)
                return True
            self._busy_scope.close()  # an open stream is not work: even an idle operator has some
            if is_watch:
                await self._relay_watch(response)
            elif head.status == SWITCHING_PROTOCOLS:
                await self._relay_upgraded(response)
            else:
                await self._relay_body(response)
            return True

    def _parse_response(self, code: int, body: bytes | None) -> Content:
        is_object = self.request.resource and self.request.subresource not in ("log", "proxy")
        return messages.content_of(body) if body and (is_object or code >= 400) else _NO_CONTENT

    def _record(self, code: int = 0, content: Content = _NO_CONTENT) -> None:
        """Add the request to the log, unless it is there already. Code 0 means no response."""
        if self._is_recorded:
            return
        self._is_recorded = True
        request = self.request
        is_ok = 200 <= code < 300
        if is_ok and content.generate_name and content.name:
            request = replace(request, name=content.name, generate_name=content.generate_name)
        is_change = messages.has_changed(request.verb, content, self._revision_before)
        self._session.log.note_revision(request, content.revision)
        if request.verb in ("list", "watch") and not request.is_heartbeat:
            self._session.has_listed.set()
        is_generated = bool(request.generate_name)
        self._session.log.append(
            replace(
                request,
                occurrence=self._occurrence_by_prefix if is_generated else self._occurrence_by_name,
                code=code,
                message="" if is_ok else content.message[:MESSAGE_CHARS_MAX],
                changed=request.is_write and is_ok and is_change,
            ),
            is_starting=not self._session.has_listed.is_set(),
        )
        if self._injection and self._action != "delay":  # a delay was counted when it began
            self._session.faults.record_hit(self._injection)

    async def _relay_body(self, response: Response) -> None:
        head = response.head
        if self.request.subresource == "log":
            self._reply.allow_pauses()
        self._reply.start(head.status, end_to_end(head.fields), head.size)
        async with aclosing(response.exchange.body()) as chunks:
            async for chunk in chunks:
                await self._reply.write(chunk)
        self._reply.end()

    async def _relay_watch(self, response: Response) -> None:
        session = self._session
        headers = end_to_end(response.head.fields)
        is_protobuf = any(
            name.lower() == "content-type" and "protobuf" in value for name, value in headers
        )
        relay = WatchRelay(
            self.request, session.faults, session.log, session.activity, is_protobuf=is_protobuf
        )
        chunks = response.exchange.body()
        if not self._is_websocket_watch:
            self._reply.start(response.head.status, headers)
            await relay.run(self._initial_events, chunks, self._reply.write)
            self._reply.end()
            return
        opening = HttpOpening(self._incoming, self._reply, is_secure=True)
        offered = self._incoming.header("sec-websocket-protocol").replace(",", " ").split()
        socket = opening.websocket(offered)

        async def send(event: bytes) -> None:
            # A WebSocket message has its own length, so a protobuf event loses its length prefix.
            await socket.send(event[wire.FRAME_HEAD_BYTES :] if is_protobuf else event.decode())

        with suppress(MessageTooBig):  # the close frame reports it
            await sockets.run_send_only(socket, relay.run(self._initial_events, chunks, send))
        await opening.close()

    async def _relay_upgraded(self, response: Response) -> None:
        """Copy bytes in both directions, until either side closes."""
        client = self._reply.upgrade(end_to_end(response.head.fields))
        self._reply.keep_handler()  # what a client sends just before it closes must arrive
        await client.write(response.exchange.rest)  # bytes that arrived with the response's head
        await pipes.relay(client, response.connection)
        await response.connection.finish()
