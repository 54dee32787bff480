"""kubectl port-forward: many connections to a pod's ports, multiplexed over one.

kubectl uses SPDY, tunnelled in a websocket or, in older versions, directly. Each connection is a
pair of streams, one for data and one for errors. Other clients use a websocket with two channels
per port, which carry one connection per port. Source: Kubernetes
staging/src/k8s.io/kubelet/pkg/cri/streaming/portforward.

Either way, `_relay` copies each connection between its `ClientSide` and a `Tunnel`, which leads
through the node agent to the pod's port.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import field
from functools import partial
from typing import TYPE_CHECKING, Protocol

import grpc

from pybernetes.formats import channels
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, BadRequest, Forbidden
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.transport.http.opening import Opening, Socket
from pybernetes.transport.http.reply import Disconnected, MessageTooBig
from pybernetes.transport.pipes import Pipe
from pybernetes.transport.spdy import frames

from . import sockets
from .console import PROTOCOL_HEADER
from .idle import Idle
from .spdy import SocketPipe, SpdySession, SpdyStream
from .tunnels import Tunnel, tunnel

PROTOCOL = "portforward.k8s.io"
SPDY_OVER_WEBSOCKET = f"SPDY/3.1+{PROTOCOL}"
WEBSOCKET_PROTOCOLS = (SPDY_OVER_WEBSOCKET, channels.V4, channels.V4_BASE64)

STREAMS_MAX = 2_000
"""Two streams per open connection."""
PAIR_TIMEOUT_S = 30.0
"""Timeout for the second stream of a pair to arrive."""
PORTS_MAX = 100
QUEUED_CHUNKS_MAX = 4
"""How many input chunks may wait for one port before the whole websocket stops being read."""
DROP_OUTPUT_S = 30.0
"""How long a connection stays open once a write to its client has failed because the client left.

Without this limit, a pod that never reads the remaining input would keep it open.
"""

log = get_logger("portforward")

if TYPE_CHECKING:
    Agent = pb_grpc.NodeAgentAsyncStub


class ClientSide(Protocol):
    """The client side of one forwarded connection."""

    can_half_close: bool
    """Whether the client may still read after its EOF."""

    async def read(self) -> bytes:
        """Return the next received bytes, or b"" at EOF."""
        ...

    async def write(self, data: bytes) -> None:
        """Send bytes. Raises Disconnected."""
        ...

    async def end(self) -> None:
        """Half-close the connection. Raises Disconnected."""
        ...

    async def until_broken(self) -> None:
        """Wait until the client aborts the connection."""
        ...


class PortForward:
    """One session to one pod."""

    def __init__(self, pod: pb.ForwardStart, ports: Sequence[int], protocols: Sequence[str]):
        """`ports` and `protocols` are those that the client requested."""
        self._start_template = pod
        self._ports = ports
        self._protocols = protocols
        self._idle_timeout = Idle()

    async def run(self, agent: "Agent", opening: Opening) -> None:
        """Serve until the client disconnects. Raises ApiError if the session cannot start."""
        async with self._idle_timeout.limited():
            if opening.upgrade != "websocket":
                await self._run_spdy(agent, self._upgrade_to_spdy(opening))
                return
            if not self._ports and SPDY_OVER_WEBSOCKET not in sockets.protocols(opening.request):
                raise BadRequest("at least one port is required")
            socket = opening.websocket(
                WEBSOCKET_PROTOCOLS, message_bytes_max=channels.MESSAGE_BYTES_MAX
            )
            if socket.protocol == SPDY_OVER_WEBSOCKET:
                await self._run_spdy(agent, SocketPipe(socket))
            else:
                # Clients disconnect right after their last write. That must not cancel this task
                # before the data is forwarded.
                opening.reply.keep_handler()
                await self._run_channels(agent, socket)

    def _upgrade_to_spdy(self, opening: Opening) -> Pipe:
        if self._protocols and PROTOCOL not in self._protocols:
            raise Forbidden(f"unable to upgrade: none of {', '.join(self._protocols)} is supported")
        return opening.raw([(PROTOCOL_HEADER, PROTOCOL)])

    async def _run_spdy(self, agent: "Agent", pipe: Pipe) -> None:
        session = SpdySession(pipe, streams_max=STREAMS_MAX)
        pairs: dict[str, _StreamPair] = {}
        try:
            async with asyncio.TaskGroup() as tasks, aclosing(session.opened()) as streams:
                async for stream in streams:
                    stream_type = stream.headers.get("streamtype", "")
                    port = _parse_port(stream.headers.get("port", ""))
                    if stream_type not in ("data", "error") or port is None:
                        await stream.reset(frames.PROTOCOL_ERROR)
                        continue
                    request_id = _request_id(stream, stream_type)
                    pair = pairs.get(request_id)
                    if pair is None:
                        pair = _StreamPair(port)
                        pairs[request_id] = pair
                        serving = self._serve_pair(agent, pair)
                        pair.task = tasks.create_task(serving, name="port-forward")
                        pair.task.add_done_callback(partial(_remove_pair, pairs, request_id))
                    pair.add(stream_type, stream)
                # The session has ended, so end its connections.
                for pair in pairs.values():
                    if pair.task is not None:
                        pair.task.cancel()
        except* Disconnected as group:
            log.debug("session aborted", why=str(group.exceptions[0]))

    async def _serve_pair(self, agent: "Agent", pair: _StreamPair) -> None:
        """Forward one connection, once both of its streams are open."""
        try:
            try:
                async with asyncio.timeout(PAIR_TIMEOUT_S):
                    data_stream, error_stream = await pair.wait_for_streams()
            except TimeoutError:
                for stream in pair.streams.values():
                    await stream.reset(frames.PROTOCOL_ERROR)
                return
            error_text = await self._forward(agent, pair.port, _SpdyClientSide(data_stream))
            if error_text:
                await error_stream.write(error_text.encode())
            await data_stream.end()
            await error_stream.end()
            # Discard remaining input, which would block the whole session if left unread.
            while await data_stream.read():
                continue
        except Disconnected as error:
            log.debug("connection aborted", why=str(error))

    async def _forward(self, agent: "Agent", port: int, client_side: ClientSide) -> str:
        """Forward one connection until it ends; return an error message, or ""."""
        start = pb.ForwardStart()
        start.CopyFrom(self._start_template)
        start.port = port
        try:
            async with tunnel(agent, start) as pod_side:
                await _relay(client_side, pod_side, self._idle_timeout)
        except (ApiError, grpc.aio.AioRpcError) as error:
            text = error.message if isinstance(error, ApiError) else error.details()
            log.info("port-forward failed", pod=start.pod, port=port, why=text)
            return f"error forwarding port {port} to pod {start.pod}, uid {start.pod_uid}: {text}"
        return ""

    async def _run_channels(self, agent: "Agent", socket: Socket) -> None:
        """Serve one connection per requested port, until the last one ends."""
        framing = channels.framing(socket.protocol)
        # The i-th port has the data channel 2i and the error channel 2i + 1. The first message on
        # both is the port number.
        client_sides = [
            _ChannelClientSide(socket, framing, data_channel=2 * index)
            for index in range(len(self._ports))
        ]
        for client_side, port in zip(client_sides, self._ports, strict=True):
            for channel in (client_side.data_channel, client_side.error_channel):
                await socket.send(framing.encode(channel, port.to_bytes(2, "little")))
        serving = []
        async with asyncio.TaskGroup() as tasks:
            for client_side, port in zip(client_sides, self._ports, strict=True):
                serve_call = self._serve_channel(agent, client_side, port)
                serving.append(tasks.create_task(serve_call, name="port-forward"))
            reading = tasks.create_task(
                _read_channels(socket, framing, client_sides), name="reading"
            )
            await asyncio.wait(serving)
            reading.cancel()

    async def _serve_channel(
        self, agent: "Agent", client_side: _ChannelClientSide, port: int
    ) -> None:
        error_text = await self._forward(agent, port, client_side)
        client_side.abort()
        if error_text:
            await client_side.send_error(error_text)


@dataclass(slots=True)
class _StreamPair:
    """The data and error streams of one connection, which are opened separately."""

    port: int
    streams: dict[str, SpdyStream] = field(default_factory=dict)
    task: asyncio.Task[None] | None = None
    _changed: asyncio.Event = field(default_factory=asyncio.Event)

    def add(self, stream_type: str, stream: SpdyStream) -> None:
        """Add the data or error stream."""
        self.streams[stream_type] = stream
        self._changed.set()

    async def wait_for_streams(self) -> tuple[SpdyStream, SpdyStream]:
        """Wait for both streams and return (data, error)."""
        while len(self.streams) < 2:
            self._changed.clear()
            await self._changed.wait()
        return self.streams["data"], self.streams["error"]


async def _read_channels(
    socket: Socket, framing: channels.Framing, client_sides: Sequence[_ChannelClientSide]
) -> None:
    """Dispatch the client's messages to the connections, and EOF when it disconnects."""
    sides_by_channel = {side.data_channel: side for side in client_sides}
    try:
        async with aclosing(sockets.channel_input(socket, framing)) as chunks:
            async for channel, data in chunks:
                if channel in sides_by_channel:
                    await sides_by_channel[channel].feed(data)
    except MessageTooBig as error:
        for client_side in client_sides:
            await client_side.send_error(str(error))
            client_side.abort()
    for client_side in client_sides:
        await client_side.feed(b"")


def _remove_pair(pairs: dict[str, _StreamPair], request_id: str, _: object) -> None:
    pairs.pop(request_id, None)


class _SpdyClientSide:
    """A `ClientSide` over a SPDY stream."""

    can_half_close = True

    def __init__(self, stream: SpdyStream) -> None:
        self._stream = stream
        self.read = stream.read
        self.write = stream.write
        self.end = stream.end

    async def until_broken(self) -> None:
        await self._stream.broken.wait()


class _ChannelClientSide:
    """A `ClientSide` over a pair of websocket channels, which cannot be half-closed."""

    can_half_close = False

    def __init__(self, socket: Socket, framing: channels.Framing, data_channel: int) -> None:
        self.data_channel = data_channel
        self.error_channel = data_channel + 1
        self._input: asyncio.Queue[bytes] = asyncio.Queue(QUEUED_CHUNKS_MAX)
        self._broken = asyncio.Event()
        self._socket = socket
        self._framing = framing
        self._abort_timer: asyncio.TimerHandle | None = None

    async def feed(self, data: bytes) -> None:
        """Queue the client's input, waiting while the queue is full; b"" means EOF."""
        if not self._broken.is_set():
            await self._input.put(data)

    def abort(self) -> None:
        """End the connection, and discard its input, which would block the other ports."""
        self._broken.set()
        if self._abort_timer is not None:
            self._abort_timer.cancel()
        while not self._input.empty():
            self._input.get_nowait()

    async def read(self) -> bytes:
        return await self._input.get()

    async def write(self, data: bytes) -> None:
        """Send output, or drop it if the client has left: its input may still be on the way."""
        try:
            for message in self._framing.messages(self.data_channel, data):
                await self._socket.send(message)
        except Disconnected:
            if self._abort_timer is None:
                self._abort_timer = asyncio.get_running_loop().call_later(DROP_OUTPUT_S, self.abort)

    async def send_error(self, text: str) -> None:
        with suppress(Disconnected):  # nobody is left to tell
            await self._socket.send(self._framing.encode(self.error_channel, text.encode()))

    async def end(self) -> None:
        """Abort the connection: the client can only see EOF when the websocket closes."""
        self.abort()

    async def until_broken(self) -> None:
        await self._broken.wait()


async def _relay(client_side: ClientSide, pod_side: Tunnel, idle: Idle) -> None:
    """Relay both ways until both sides reach EOF or either aborts."""
    try:
        async with asyncio.TaskGroup() as tasks:
            abort_watcher = tasks.create_task(
                _raise_on_abort(client_side), name="port-forward-watch"
            )
            sending = tasks.create_task(
                _copy_to_pod(client_side, pod_side, idle), name="port-forward-send"
            )
            while data := await pod_side.read():
                idle.touch()
                await client_side.write(data)
            await client_side.end()
            await sending
            abort_watcher.cancel()
    except* Disconnected as group:
        log.debug("connection aborted", why=str(group.exceptions[0]))


async def _copy_to_pod(client_side: ClientSide, pod_side: Tunnel, idle: Idle) -> None:
    while data := await client_side.read():
        idle.touch()
        await pod_side.write(data)
    await pod_side.end()
    if not client_side.can_half_close:
        await pod_side.close()


async def _raise_on_abort(client_side: ClientSide) -> None:
    await client_side.until_broken()
    raise Disconnected("the client aborted the connection")


def ports_of(texts: Sequence[str]) -> list[int]:
    """Parse the comma-separated ports of a query. Raises BadRequest."""
    if not texts:
        return []
    port_numbers = []
    for text in ",".join(texts).split(","):
        port = _parse_port(text)
        if port is None:
            raise BadRequest(f'unable to parse "{text}" as a port')
        port_numbers.append(port)
    if len(port_numbers) > PORTS_MAX:
        raise BadRequest(f"at most {PORTS_MAX} ports may be forwarded")
    return port_numbers


def _parse_port(text: str) -> int | None:
    if not (text.isascii() and text.isdigit() and len(text) <= len("65535")):
        return None
    port = int(text)
    return port if 0 < port <= 65535 else None


def _request_id(stream: SpdyStream, stream_type: str) -> str:
    """Return the request ID that both streams of a pair share."""
    request_id = stream.headers.get("requestid")
    if request_id:
        return request_id
    # Old clients send no request ID, so use the error stream's number. The data stream directly
    # follows it, and a client's stream numbers go up in steps of 2.
    return str(stream.number if stream_type == "error" else stream.number - 2)
