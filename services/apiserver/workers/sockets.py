"""The control and inbox sockets between the workers (see `pool`).

Connections are passed as file descriptors, which arrive in an `Inbox`.

A control socket carries two kinds of messages: a worker's state, and questions. Each question comes
with a new socket for its answer, so that concurrent answers need no IDs.
"""

import asyncio
import errno
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from pybernetes.logs import get_logger

from ..storage.coordination import Answer

ANSWER_TIMEOUT_S: Final = 4.0
"""How long a worker may take to answer; longer than a cache waits for a revision."""
MESSAGE_BYTES_MAX: Final = 256
CHUNK_BYTES: Final = 1 << 16

log = get_logger("workers")


def pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected, non-blocking sockets that keep message boundaries."""
    return socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)


class CountedConnection(socket.socket):
    """A client's connection that adds 1 to an eventfd when it ends."""

    def __init__(self, descriptor: int, closed_eventfd: int) -> None:
        super().__init__(fileno=descriptor)
        self._closed_eventfd = closed_eventfd

    def close(self) -> None:
        self._count_as_closed()
        super().close()

    def detach(self) -> int:  # uvloop detaches the descriptor, and then closes it
        self._count_as_closed()
        return super().detach()

    def _count_as_closed(self) -> None:
        if self.fileno() >= 0:  # -1 once it is closed or detached, so it counts only once
            os.eventfd_write(self._closed_eventfd, 1)


class Inbox(socket.socket):
    """Acts as a listening socket, whose connections the first worker has accepted."""

    def __init__(self, descriptor: int, address: str, closed_eventfd: int) -> None:
        super().__init__(fileno=descriptor)
        self._address = address
        self._closed_eventfd = closed_eventfd

    def accept(self) -> tuple[socket.socket, Any]:
        message, descriptors, *_ = socket.recv_fds(self, bufsize=1, maxfds=1)
        if not message:  # the first worker has exited
            raise BlockingIOError
        if not descriptors:  # we are out of descriptors, so the kernel closed the connection
            os.eventfd_write(self._closed_eventfd, 1)
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return CountedConnection(descriptors[0], self._closed_eventfd), None

    def getsockname(self) -> tuple[str, int]:
        host, _, port = self._address.rpartition(":")
        return host, int(port)


def notify(control: socket.socket, state: str) -> None:
    """Send this worker's state to the first worker.

    The message is dropped if the first worker is paused or has exited. `listen` notices an exit.
    """
    with suppress(BlockingIOError, ConnectionError):
        control.send(state.encode())


async def ask(
    control: socket.socket, question: bytes, timeout_s: float = ANSWER_TIMEOUT_S
) -> bytes:
    """Return the answer of the worker at the other end; empty if it has died or hangs."""
    loop = asyncio.get_running_loop()
    chunks = []
    try:
        ours, theirs = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        with ours:
            with theirs:
                socket.send_fds(control, [question], [theirs.fileno()])
            async with asyncio.timeout(timeout_s):
                while chunk := await loop.sock_recv(ours, CHUNK_BYTES):
                    chunks.append(chunk)
    except OSError as error:
        log.warning("a worker did not answer", question=question.decode(), why=repr(error))
    answer = b"".join(chunks)
    is_complete = answer.endswith(b"\0")  # `_reply` ends every answer with a NUL byte
    return answer[:-1] if is_complete else b""


async def listen(control: socket.socket, answer: Answer, on_state: Callable[[str], None]) -> None:
    """Serve a control socket until the other end is closed.

    A message that carries a descriptor is a question, and `await answer(question)` gives the reply.
    Any other message is a worker's state, and is passed to `on_state`.
    """
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    async with asyncio.TaskGroup() as replies:
        loop.add_reader(control.fileno(), is_readable.set)
        try:
            while True:
                await is_readable.wait()
                try:
                    message, descriptors, *_ = socket.recv_fds(control, MESSAGE_BYTES_MAX, maxfds=1)
                except BlockingIOError:
                    is_readable.clear()
                    continue
                except ConnectionResetError:
                    return
                if not message:
                    return
                if descriptors:
                    os.set_inheritable(descriptors[0], False)
                    replies.create_task(_reply(descriptors[0], answer, message), name="answer")
                else:
                    on_state(message.decode())
        finally:
            loop.remove_reader(control.fileno())


async def _reply(descriptor: int, answer: Answer, question: bytes) -> None:
    """Send an answer and a final NUL byte, which shows that it is complete."""
    with socket.socket(fileno=descriptor) as asker, suppress(ConnectionError):
        asker.setblocking(False)
        await asyncio.get_running_loop().sock_sendall(asker, await answer(question) + b"\0")
