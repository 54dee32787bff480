"""Exec and attach over SPDY, for older clients: one stream each for stdin, stdout and so on.

Source: Kubernetes staging/src/k8s.io/kubelet/pkg/cri/streaming/remotecommand/httpstream.go.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress

from pybernetes.formats.channels import (
    CLOSE,
    OUTCOME,
    RESIZE,
    STDERR,
    STDIN,
    STDOUT,
    outcome_bytes,
)
from pybernetes.machinery.errors import Forbidden
from pybernetes.machinery.resource import Json
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.spdy import frames

from .console import PROTOCOL_HEADER, Input
from .spdy import SpdySession, SpdyStream

V4 = "v4.channel.k8s.io"
"""The first protocol that reports the outcome as a Status object."""
V3 = "v3.channel.k8s.io"
"""The first protocol that can resize a terminal."""
PROTOCOLS = (V4, V3, "v2.channel.k8s.io", "channel.k8s.io")
STREAMS_MAX = 8
STREAM_CREATION_TIMEOUT_S = 30.0
"""Timeout for the client to open all of its streams."""
CLOSE_TIMEOUT_S = 5.0
"""How long to wait for the client to disconnect after the exit status."""
QUEUED_INPUTS_MAX = 16

_CHANNEL_BY_STREAM_TYPE = {
    "stdin": STDIN,
    "stdout": STDOUT,
    "stderr": STDERR,
    "error": OUTCOME,
    "resize": RESIZE,
}
"""The channel number for each value of a stream's `streamtype` header.

The stream that the protocol calls "error" carries the command's outcome, even a successful one.
"""


class SpdyConsole:
    """The connection to the client of an exec or attach session. Implements `Console`.

    `run` must be running in another task while the other methods are used.
    """

    def __init__(self, opening: Opening, start: pb.ExecStart, offered: Sequence[str]) -> None:
        """Accept the upgrade request `opening`. Raises Forbidden if there is no common protocol.

        `start` says which streams the session needs. `offered` lists the client's protocols.
        """
        protocol = next((name for name in PROTOCOLS if name in offered), "")
        if offered and not protocol:
            raise Forbidden(
                f"unable to upgrade: unable to negotiate protocol: client supports "
                f"[{' '.join(offered)}], server accepts [{' '.join(PROTOCOLS)}]"
            )
        self._sends_status_object = protocol == V4
        self._required_channels = {OUTCOME}
        for channel, is_requested in (
            (STDIN, start.stdin),
            (STDOUT, start.stdout),
            (STDERR, start.stderr),
            (RESIZE, start.tty and protocol in (V3, V4)),
        ):
            if is_requested:
                self._required_channels.add(channel)
        headers = [(PROTOCOL_HEADER, protocol)] if protocol else []
        self._session = SpdySession(opening.raw(headers), streams_max=STREAMS_MAX)
        self._streams: dict[int, SpdyStream] = {}
        self._inputs: asyncio.Queue[Input | None] = asyncio.Queue(QUEUED_INPUTS_MAX)
        """The client's input. None follows the last item, once the client has disconnected."""
        self._opened_or_disconnected = asyncio.Event()
        self._disconnected = asyncio.Event()

    async def run(self) -> None:
        """Accept streams, and read all the input that the client sends until it disconnects."""
        async with asyncio.TaskGroup() as tasks:
            async for stream in self._session.opened():
                channel = _CHANNEL_BY_STREAM_TYPE.get(stream.headers.get("streamtype", ""))
                if channel is None or channel in self._streams:
                    await stream.reset(frames.PROTOCOL_ERROR)
                    continue
                self._streams[channel] = stream
                self._opened_or_disconnected.set()
                if channel in (STDIN, RESIZE):
                    tasks.create_task(self._queue_input(channel, stream))
            self._disconnected.set()
            self._opened_or_disconnected.set()
        await self._inputs.put(None)

    async def wait_for_streams(self) -> None:
        """Wait until the client has opened all required streams. Raises Disconnected."""
        try:
            async with asyncio.timeout(STREAM_CREATION_TIMEOUT_S):
                while not self._required_channels <= self._streams.keys():
                    if self._disconnected.is_set():
                        raise Disconnected("the client disconnected")
                    self._opened_or_disconnected.clear()
                    await self._opened_or_disconnected.wait()
        except TimeoutError:
            raise Disconnected("timed out waiting for client streams") from None

    async def inputs(self) -> AsyncGenerator[Input]:
        while (item := await self._inputs.get()) is not None:
            yield item

    async def send(self, channel: int, data: bytes) -> None:
        stream = self._streams.get(channel)
        if stream is not None:
            await stream.write(data)

    async def finish(self, status: Json) -> None:
        """Send the exit status, then wait for the client to disconnect. Raises Disconnected."""
        payload = outcome_bytes(status, has_status=self._sends_status_object)
        for channel in (STDOUT, STDERR, OUTCOME):
            stream = self._streams.get(channel)
            if stream is not None:
                if channel == OUTCOME and payload:
                    await stream.write(payload)
                await stream.end()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._disconnected.wait()

    async def _queue_input(self, channel: int, stream: SpdyStream) -> None:
        while data := await stream.read():
            await self._inputs.put(Input(channel, data))
        # CLOSE reports a clean end of stdin. A stream is `broken` after a reset or a disconnect.
        if channel == STDIN and not stream.broken.is_set():
            await self._inputs.put(Input(CLOSE))
