"""Serves one logged-in page of the web console over its WebSocket.

The page opens numbered channels on that socket; see `channels.py`.

A request is `{"id": 1, "open": NAME, "params": {...}}` or `{"close": 1}`. Each reply has the
channel's `id`, and one of `data`, `done` and `error`.

A view's generator is advanced only after its last value has been sent and a pause has passed. That
coalesces changes, and a slow page holds up only its own views.
"""

import asyncio
import time
from contextlib import aclosing, suppress
from typing import Any

import msgspec
from aiohttp import WSCloseCode, WSMsgType, web

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, BadRequest, NotFound, TooManyRequests
from pybernetes.machinery.resource import Json

from .channels import CHANNELS, Call, View
from .cluster import Cluster
from .core import params

CHANNELS_MAX = 32
PAUSE_MIN_S = 0.25
PAUSE_MAX_S = 2.0
CPU_SHARE = 0.25
"""A view pauses longer while the process uses more than this share of a core."""

_REQUEST_DECODER = msgspec.json.Decoder(params.Request)
_log = get_logger("console")


class Page:
    """The server's side of one page's WebSocket, after the page has logged in."""

    def __init__(self, ws: web.WebSocketResponse, cluster: Cluster) -> None:
        self._ws = ws
        self._cluster = cluster
        self._channels: dict[int, asyncio.Task[None]] = {}
        self._send_lock = asyncio.Lock()

    async def run(self, session: str) -> None:
        """Serve the page until its socket closes."""
        cluster = self._cluster
        welcome = {"user": cluster.user, "server": cluster.server, "namespace": cluster.namespace}
        await self._send({"session": session, **welcome})
        async with asyncio.TaskGroup() as tasks:
            reporting = tasks.create_task(self._report_connection())
            violation = await self._receive(tasks)
            for task in (reporting, *self._channels.values()):
                task.cancel()
        if violation:
            await self._ws.close(code=WSCloseCode.POLICY_VIOLATION, message=violation.encode())

    async def _receive(self, tasks: asyncio.TaskGroup) -> str:
        """Handle requests until the socket closes; return "", or how the protocol was violated."""
        async for message in self._ws:
            if message.type is not WSMsgType.TEXT:
                return "expected a text message"
            try:
                request = _REQUEST_DECODER.decode(message.data)
            except msgspec.DecodeError, RecursionError:
                return "malformed request"
            if request.close is not None:
                if task := self._channels.pop(request.close, None):
                    task.cancel()
            elif request.id is None or request.id in self._channels:
                return "a request needs an id that is not in use"
            elif len(self._channels) >= CHANNELS_MAX:
                error = TooManyRequests(f"a page may have at most {CHANNELS_MAX} open channels")
                await self._send({"id": request.id, **_error_reply(error)})
            else:
                self._channels[request.id] = tasks.create_task(
                    self._run_channel(request.id, request)
                )
        return ""

    async def _report_connection(self) -> None:
        """Keep the page informed of whether the console is connected to the API server."""
        async with aclosing(self._cluster.connection.states()) as states:
            async for connected, message in states:
                await self._send({"connected": connected, "message": message})

    async def _run_channel(self, id: int, request: params.Request) -> None:
        final_reply: Json = {"done": True}
        try:
            channel = CHANNELS.get(request.open)
            if channel is None:
                raise NotFound(f'there is no view or call "{request.open}"')
            if not isinstance(request.params, dict):
                raise BadRequest("invalid parameters: expected an object")
            arguments = params.parse(request.params, channel.params)
            if isinstance(channel, Call):
                await self._send({"id": id, "data": await channel.run(self._cluster, arguments)})
            else:
                await self._stream_view(id, channel, arguments)
        except ApiError as error:
            final_reply = _error_reply(error)
        except Exception as error:
            _log.exception("channel failed", channel=request.open)
            text = f"internal error ({type(error).__name__}); see the console's terminal"
            final_reply = _error_reply(ApiError(text))
        await self._send({"id": id, **final_reply})
        self._channels.pop(id, None)

    async def _stream_view(self, id: int, view: View, arguments: Any) -> None:
        last_sent = b""
        async with aclosing(view.run(self._cluster, arguments)) as values:
            start_s = time.monotonic()
            start_cpu_s = time.process_time()
            async for value in values:
                encoded = msgspec.json.encode(value)
                # Skip a repeated value, unless the view yields increments, each of which counts.
                if view.is_incremental or encoded != last_sent:
                    last_sent = encoded
                    await self._send({"id": id, "data": msgspec.Raw(encoded)})
                used_cpu_s = time.process_time() - start_cpu_s
                # With a share of 0.25, a round that used 0.1 s of CPU should last 0.4 s in all.
                due_s = start_s + used_cpu_s / CPU_SHARE
                pause_s = min(max(due_s - time.monotonic(), PAUSE_MIN_S), PAUSE_MAX_S)
                await asyncio.sleep(pause_s)
                start_s = time.monotonic()
                start_cpu_s = time.process_time()

    async def _send(self, reply: Json) -> None:
        encoded = msgspec.json.encode(reply)
        async with self._send_lock:
            with suppress(ConnectionError):  # `_receive` sees the closed socket too
                await self._ws.send_frame(encoded, WSMsgType.TEXT)


def _error_reply(error: ApiError) -> Json:
    return {"error": {"code": error.http_code, "message": error.message}}
