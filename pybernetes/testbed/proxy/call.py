"""One request's way through the proxy."""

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

from ..core.faults import Faults, SetFault, status_of
from ..core.requests import RequestLog
from . import messages
from .activity import Activity
from .messages import Content
from .upstream import Response, Upstream, end_to_end
from .watches import WatchRelay

BODY_BYTES_MAX: Final = 32 << 20
"""The largest request, and the largest response that is read whole; others are streamed."""
MESSAGE_CHARS_MAX: Final = 500
_REPLACED: Final = ("resourceVersion", "limit", "watch", "sendInitialEvents")
"""The parameters of a stale list that are not passed on: the watch cache returns no pages."""
_METADATA: Final = "as=PartialObjectMetadata"
_NOTHING: Final = Content()


@dataclass(frozen=True, slots=True)
class Session:
    """What the requests of one process share."""

    upstream: Upstream
    faults: Faults
    log: RequestLog
    activity: Activity
    kill: Callable[[], None]
    ended: asyncio.Event
    """Set when the process has been killed: nothing more is sent on its behalf."""
    has_listed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set by its first list or watch, with which its work begins."""


async def refuse(reply: Reply, status: Json) -> None:
    """Respond with a Status. It is JSON, which clients that ask for protobuf accept too."""
    fields = [("Content-Type", "application/json")]
    if seconds := status.get("details", {}).get("retryAfterSeconds"):
        fields.append(("Retry-After", str(seconds)))
    await reply.respond(status["code"], fields, orjson.dumps(status))


class Call:
    """Forwards a request, applies the fault that hits it, and records it exactly once."""

    def __init__(self, session: Session, asked: http.Request, body: bytes, reply: Reply) -> None:
        self._session = session
        self._asked = asked
        self._body = body
        self._reply = reply
        now = time.monotonic()
        request = messages.describe(asked.method, asked.path, Query(asked.query), body)
        self._occurrences = session.log.count(request)
        self._hit = session.faults.pick(request, now)
        self._action = self._hit.fault.action if self._hit else ""
        self.request = replace(request, time=now, fault=self._action)
        self._is_socket_watch = request.verb == "watch" and asked.upgrade == "websocket"
        self._revision_before = 0
        self._is_recorded = False
        self._initial_events: list[bytes] = []
        self._in_flight = ExitStack()

    async def run(self) -> bool:
        """Return whether the client got a complete response; if not, it must be cut off."""
        try:
            if self._hit and self._action == "delay":
                await self._delay(self._hit)
            counts = not self.request.is_heartbeat
            self._in_flight.enter_context(self._session.activity.busy(counts=counts))
            if self._session.ended.is_set():
                return False
            if self._action == "kill_before":
                self._session.kill()
                return False
            if self._hit and self._action == "fail":
                status = status_of(self._hit.fault.code, self.request)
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
            self._in_flight.close()

    async def _delay(self, hit: SetFault) -> None:
        session = self._session
        seconds = hit.fault.seconds
        changed = asyncio.Event()
        session.faults.hit(hit)
        session.faults.listeners.append(changed.set)
        try:
            with session.activity.busy(counts=seconds is not None), suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while not hit.is_removed and not session.ended.is_set():
                        changed.clear()
                        await changed.wait()
        finally:
            session.faults.listeners.remove(changed.set)

    def _target_and_fields(self, verb: str) -> tuple[str, list[tuple[str, str]]]:
        asked = self._asked
        target = http.split_target(asked.target).decode("latin-1")
        lines = ((name, value) for name in asked.headers for value in asked.headers.all(name))
        fields = end_to_end(lines)
        if self._hit and self._action == "stale_list":
            query = [pair for pair in asked.query if not pair[0].startswith(_REPLACED)]
            query += [("resourceVersion", str(self._hit.revision))]
            query += [("watch", "true") if verb == "watch" else ("resourceVersionMatch", "Exact")]
            target = f"{target.partition('?')[0]}?{urlencode(query)}"
            if self.request.verb == "watch":  # clients that prefer protobuf accept JSON too
                form = f";{_METADATA}{'List' if verb == 'list' else ''};g=meta.k8s.io;v=v1"
                accept = "application/json" + (form if _METADATA in asked.header("accept") else "")
                fields = [*(e for e in fields if e[0].lower() != "accept"), ("Accept", accept)]
        if asked.upgrade and not self._is_socket_watch:
            fields += [("Connection", "Upgrade"), ("Upgrade", asked.header("upgrade"))]
        return target, fields

    async def _list_stale(self) -> None:
        """Read the objects of a stale streaming list. Raises Unavailable."""
        sending = self._session.upstream.send("GET", *self._target_and_fields("list"), b"")
        async with sending as answer:
            body = b"".join([chunk async for chunk in answer.exchange.body()])
        if answer.head.status != 200:
            raise Unavailable(messages.content_of(body).message)
        self._initial_events = messages.initial_events(body)

    async def _forward(self) -> bool:
        if (self._action, self.request.verb) == ("stale_list", "watch"):
            await self._list_stale()
        session = self._session
        target, fields = self._target_and_fields(self.request.verb)
        self._revision_before = session.log.revisions.get(self.request.group, 0)
        async with session.upstream.send(self._asked.method, target, fields, self._body) as answer:
            head = answer.head
            body = None
            is_watch = self.request.verb == "watch" and head.status == 200
            if not is_watch and head.size is not None and head.size <= BODY_BYTES_MAX:
                body = b"".join([chunk async for chunk in answer.exchange.body()])
            self._record(head.status, self._content(head.status, body))
            if self._action == "kill_after" and not session.ended.is_set():
                session.kill()
            if self._action == "lose_response" or session.ended.is_set():
                return False
            if body is not None and self._asked.method != "HEAD":
                await self._reply.respond(head.status, end_to_end(head.fields), body)
                return True
            self._in_flight.close()  # an idle operator has open streams
            if is_watch:
                await self._relay_watch(answer)
            elif head.status == SWITCHING_PROTOCOLS:
                await self._relay_upgraded(answer)
            else:
                await self._relay_body(answer)
            return True

    def _content(self, code: int, body: bytes | None) -> Content:
        is_object = self.request.resource and self.request.subresource not in ("log", "proxy")
        return messages.content_of(body) if body and (is_object or code >= 400) else _NOTHING

    def _record(self, code: int = 0, content: Content = _NOTHING) -> None:
        if self._is_recorded:
            return
        self._is_recorded = True
        request = self.request
        is_ok = 200 <= code < 300
        if is_ok and content.generate_name and content.name:
            request = replace(request, name=content.name, generate_name=content.generate_name)
        is_change = messages.has_changed(request.verb, content, self._revision_before)
        self._session.log.saw(request, content.revision)
        if request.verb in ("list", "watch") and not request.is_heartbeat:
            self._session.has_listed.set()
        self._session.log.append(
            replace(
                request,
                occurrence=self._occurrences[bool(request.generate_name)],
                code=code,
                message="" if is_ok else content.message[:MESSAGE_CHARS_MAX],
                changed=request.is_write and is_ok and is_change,
            ),
            is_starting=not self._session.has_listed.is_set(),
        )
        if self._hit and self._action != "delay":
            self._session.faults.hit(self._hit)

    async def _relay_body(self, answer: Response) -> None:
        head = answer.head
        if self.request.subresource == "log":
            self._reply.allow_pauses()
        self._reply.start(head.status, end_to_end(head.fields), head.size)
        async with aclosing(answer.exchange.body()) as chunks:
            async for chunk in chunks:
                await self._reply.write(chunk)
        self._reply.end()

    async def _relay_watch(self, answer: Response) -> None:
        session = self._session
        fields = end_to_end(answer.head.fields)
        is_protobuf = any(n.lower() == "content-type" and "protobuf" in v for n, v in fields)
        relay = WatchRelay(
            self.request, session.faults, session.log, session.activity, is_protobuf=is_protobuf
        )
        chunks = answer.exchange.body()
        if not self._is_socket_watch:
            self._reply.start(answer.head.status, fields)
            await relay.run(self._initial_events, chunks, self._reply.write)
            self._reply.end()
            return
        opening = HttpOpening(self._asked, self._reply, is_secure=True)
        offered = self._asked.header("sec-websocket-protocol").replace(",", " ").split()
        socket = opening.websocket(offered)

        async def send(event: bytes) -> None:
            await socket.send(event[wire.FRAME_HEAD_BYTES :] if is_protobuf else event.decode())

        with suppress(MessageTooBig):  # the close frame reports it
            await sockets.run_send_only(socket, relay.run(self._initial_events, chunks, send))
        await opening.close()

    async def _relay_upgraded(self, answer: Response) -> None:
        """Copy bytes in both directions, until either side closes."""
        client = self._reply.upgrade(end_to_end(answer.head.fields))
        self._reply.keep_handler()  # what a client sends just before it closes must arrive
        await client.write(answer.exchange.rest)
        await pipes.relay(client, answer.connection)
        await answer.connection.finish()
