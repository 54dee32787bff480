"""Both ends of an open TCP connection, and the steps that use them."""

import asyncio
import random
import select
import socket
import time

from . import outcomes
from .network import abort
from .outcomes import Observation, once
from .steps import (
    AwaitFailure,
    Close,
    End,
    Fill,
    HalfClose,
    Receive,
    Send,
    SetKeepalive,
    SetUserTimeout,
    TcpCall,
)

CHUNK_BYTES = 65_521
"""A prime, so that a lost or repeated buffer shifts the stream's pattern."""
PATTERN = random.Random(0).randbytes(CHUNK_BYTES) * 2
FILL_BYTES_MAX = 128 << 20
BLOCKED_S = 1.5
"""A sender counts as blocked once the connection has taken nothing for so long."""
POLL_S = 0.1


class Connection:
    def __init__(self, client: socket.socket, server: socket.socket) -> None:
        self._sockets = {End.CLIENT: client, End.SERVER: server}
        for sock in self._sockets.values():  # or a reset could overtake data that awaits an ACK
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._sent_bytes = dict.fromkeys(End, 0)
        self._received_bytes = dict.fromkeys(End, 0)

    def abort(self) -> None:
        for sock in self._sockets.values():
            abort(sock)

    async def play(self, step: TcpCall) -> Observation:
        sock = self._sockets[step.end]
        try:
            match step:
                case Send():
                    self._send(step.end, step.size_bytes)
                    return once("sent")
                case Fill():
                    return once(await self._fill(step.end))
                case Receive():
                    return once(await self._receive(step.end, step.timeout_s))
                case AwaitFailure():
                    return await _await_failure(sock, step.timeout_s)
                case _:
                    _control(sock, step)
                    return Observation()
        except OSError as error:
            return once(outcomes.of_error(error))

    def _send(self, end: End, size_bytes: int) -> None:
        chunk = _stream_at(self._sent_bytes[end], size_bytes)
        self._sent_bytes[end] += self._sockets[end].send(chunk)

    async def _fill(self, end: End) -> str:
        progress_s = time.monotonic()
        while self._sent_bytes[end] < FILL_BYTES_MAX:
            try:
                self._send(end, CHUNK_BYTES)
                progress_s = time.monotonic()
            except BlockingIOError:
                if time.monotonic() - progress_s > BLOCKED_S:
                    return "blocks"
                await asyncio.sleep(POLL_S)
        return "never blocks"

    async def _receive(self, end: End, timeout_s: float) -> str:
        loop = asyncio.get_running_loop()
        while True:
            try:
                async with asyncio.timeout(timeout_s) as deadline:
                    chunk = await loop.sock_recv(self._sockets[end], CHUNK_BYTES)
            except TimeoutError:
                return "nothing" if deadline.expired() else outcomes.TIMED_OUT
            if not chunk:
                return outcomes.EOF
            if chunk != _stream_at(self._received_bytes[end], len(chunk)):
                return "wrong data"
            self._received_bytes[end] += len(chunk)
            if self._received_bytes[end] == self._sent_bytes[end.other]:
                return "all data"


def _stream_at(position: int, size_bytes: int) -> bytes:
    start = position % CHUNK_BYTES
    return PATTERN[start : start + size_bytes]


def _control(sock: socket.socket, step: HalfClose | Close | SetKeepalive | SetUserTimeout) -> None:
    match step:
        case HalfClose():
            sock.shutdown(socket.SHUT_WR)
        case Close(resets=True):
            abort(sock)
        case Close():
            sock.close()
        case SetKeepalive():
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, step.idle_s)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, step.interval_s)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, step.probes)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        case SetUserTimeout():
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, step.timeout_s * 1000)


async def _await_failure(sock: socket.socket, timeout_s: float) -> Observation:
    """Poll, as asyncio cannot wait for an error without also waiting for data."""
    started_s = time.monotonic()
    errors = select.poll()
    errors.register(sock, select.POLLERR)
    while not errors.poll(0):
        if time.monotonic() - started_s > timeout_s:
            return once(outcomes.STAYS_OPEN)
        await asyncio.sleep(POLL_S)
    error = OSError(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), "")
    return Observation({outcomes.of_error(error): 1}, elapsed_s=time.monotonic() - started_s)
