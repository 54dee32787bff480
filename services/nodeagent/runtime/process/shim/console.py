"""Copies a container's output to its log and to attached clients, and their input to its stdin.

An attached client speaks frames on a unix socket, both ways: kind (a byte), length (four bytes, big
end first), content. See the kinds below.
"""

import os
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

from .log import Log
from .terminal import resize
from .types import Spec, Streams

STDIN, STDOUT, STDERR, RESIZE, HELLO, CLOSE = 0, 1, 2, 4, 5, 255
"""HELLO opens with b"1" by whom standard input will come, b"0" by who only listens; CLOSE: no more
input comes, which detaches the client unless it closes the container's stdin;
RESIZE: rows and columns, two bytes each."""
HEAD = struct.Struct(">BI")
SIZE = struct.Struct(">HH")
READ_BYTES = 65536
BEHIND_BYTES_MAX = 256 << 10
"""What waits for one client before the container has to wait with it."""
STALL_S = 30.0
"""A client that takes nothing for so long is dropped: the container goes on without it."""
BEHIND_MS, OTHERS_MS = 1000, 100
"""How long to wait at most while somebody is behind, and while others of a container end."""
CLIENTS_MAX = 64
FRAME_BYTES_MAX = 1 << 20
END_OF_INPUT = b"\x04"
"""What a terminal takes for the end of its input."""


class Client:
    """Somebody attached."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.received = b""
        self.waiting = b""
        self.since = time.monotonic()
        self.types = False

    def frames(self) -> Iterator[tuple[int, bytes]]:
        """Yield what has come whole. Raises OSError when the client breaks the protocol."""
        while len(self.received) >= HEAD.size:
            kind, size = HEAD.unpack_from(self.received)
            if size > FRAME_BYTES_MAX:
                raise OSError("frame too big")
            if len(self.received) < HEAD.size + size:
                return
            content = self.received[HEAD.size : HEAD.size + size]
            self.received = self.received[HEAD.size + size :]
            yield kind, content

    def tell(self, kind: int, data: bytes) -> None:
        """Send, as far as the client takes it."""
        self.waiting += HEAD.pack(kind, len(data)) + data
        self.flush()

    def flush(self) -> None:
        """Send what waits. Raises OSError when the client is gone."""
        try:
            sent = self.connection.send(self.waiting)
        except BlockingIOError:
            return
        if sent:
            self.since = time.monotonic()
            self.waiting = self.waiting[sent:]


class Console:
    """The container's streams: `outputs` by descriptor, `stdin` or None, `listener` for clients."""

    def __init__(
        self,
        log: Log,
        outputs: dict[int, str],
        stdin: int | None,
        listener: socket.socket,
        spec: Spec,
        terminal: int | None,
    ) -> None:
        self.log = log
        self.outputs = outputs
        self.stdin = stdin
        self.listener = listener
        self.terminal = terminal
        self.stdin_once = bool(spec.get("stdin_once"))
        self.clients: dict[int, Client] = {}
        self.typed = b""
        self.is_closing = False
        if stdin is not None:
            os.set_blocking(stdin, False)
        listener.setblocking(False)

    def run(self, end: int, end_others: Callable[[], None]) -> None:
        """Copy until every writer of output is gone and who listens has heard it.

        `end`: a descriptor that can be read once the container's first process is gone. Its others
        go with it.
        """
        is_over = False
        while self.outputs:
            is_over = is_over or self.turn(end)
            if is_over:
                end_others()
                self.turn(None)
        self.listener.close()
        for client in list(self.clients.values()):
            client.connection.settimeout(STALL_S)
            with suppress(OSError):
                client.connection.sendall(client.waiting)
            client.connection.close()

    def turn(self, end: int | None) -> bool:
        """Wait for something, and do it; say whether it was the end, without which time runs."""
        poll = select.poll()
        behind = [one for one in self.clients.values() if len(one.waiting) > BEHIND_BYTES_MAX]
        if end is not None:
            poll.register(end, select.POLLIN)
        if not behind:
            for descriptor in self.outputs:
                poll.register(descriptor, select.POLLIN)
        if len(self.clients) < CLIENTS_MAX:
            poll.register(self.listener, select.POLLIN)
        for descriptor, client in self.clients.items():
            wanted = select.POLLOUT if client.waiting else 0
            if len(self.typed) < READ_BYTES:
                wanted |= select.POLLIN
            poll.register(descriptor, wanted)
        if self.typed and self.stdin is not None and self.stdin not in self.outputs:
            poll.register(self.stdin, select.POLLOUT)
        elif self.typed and self.stdin is not None and not behind:
            poll.register(self.stdin, select.POLLIN | select.POLLOUT)
        ready = poll.poll(BEHIND_MS if behind else None if end is not None else OTHERS_MS)
        for descriptor, events in ready:
            if descriptor == self.stdin and events & (select.POLLOUT | select.POLLERR):
                self.feed()
            if descriptor in self.outputs:
                if events & ~select.POLLOUT:
                    self.say(descriptor)
            elif descriptor == self.listener.fileno():
                self.accept()
            elif descriptor in self.clients:
                self.serve(descriptor, events)
        for client in behind:
            if time.monotonic() - client.since > STALL_S:
                self.drop(client)
        return any(descriptor == end for descriptor, _ in ready)

    def say(self, descriptor: int) -> None:
        """Hand on what the container says."""
        stream = self.outputs[descriptor]
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return
        except OSError:  # how a terminal says that its other side has closed
            data = b""
        if not data:
            self.log.end(stream)
            del self.outputs[descriptor]
            if descriptor == self.stdin:
                self.stdin = None
            os.close(descriptor)
            return
        self.log.feed(stream, data)
        for client in list(self.clients.values()):
            try:
                client.tell(STDOUT if stream == "stdout" else STDERR, data)
            except OSError:
                self.drop(client)

    def accept(self) -> None:
        """Let somebody in."""
        try:
            connection, _ = self.listener.accept()
        except OSError:
            return
        self.clients[connection.fileno()] = Client(connection)

    def serve(self, descriptor: int, events: int) -> None:
        """Take what a client sends, and send what waits for it."""
        client = self.clients[descriptor]
        try:
            if events & select.POLLOUT:
                client.flush()
            if events & (select.POLLIN | select.POLLHUP | select.POLLERR):
                data = client.connection.recv(READ_BYTES)
                if not data:
                    self.drop(client)
                    return
                client.received += data
                for kind, content in client.frames():
                    self.obey(client, kind, content)
        except BlockingIOError:
            return
        except OSError:
            self.drop(client)

    def obey(self, client: Client, kind: int, content: bytes) -> None:
        """Act on one frame."""
        if kind == HELLO:
            client.types = content == b"1"
        elif kind == STDIN and client.types and not self.is_closing:
            self.typed += content
            self.feed()
        elif kind == CLOSE and client.types and self.stdin is not None:
            if self.stdin_once and self.terminal is None:
                self.finish_input(client)  # it stays, to see how the container reacts
            else:
                client.connection.shutdown(socket.SHUT_RD)  # it is dropped at the next read
        elif kind == RESIZE and self.terminal in self.outputs and len(content) == SIZE.size:
            resize(self.terminal, *SIZE.unpack(content))

    def drop(self, client: Client) -> None:
        """Forget a client that is gone."""
        self.clients.pop(client.connection.fileno(), None)
        client.connection.close()
        self.finish_input(client)

    def finish_input(self, client: Client) -> None:
        """End the container's input with that of its first typist, if its spec wants that."""
        if client.types and self.stdin_once and not self.is_closing:
            self.is_closing = self.terminal is None
            self.feed()
        client.types = False

    def feed(self) -> None:
        """Give the container what was typed, as far as it takes it."""
        while self.typed and self.stdin is not None:
            try:
                written = os.write(self.stdin, self.typed)
            except BlockingIOError:
                return
            except OSError:  # it reads no more
                self.typed = b""
                break
            self.typed = self.typed[written:]
        if self.stdin is None:
            self.typed = b""
        elif self.is_closing and self.stdin not in self.outputs:
            os.close(self.stdin)
            self.stdin = None


def listen(directory: str) -> socket.socket:
    """Return the socket `attach` of a directory, whose path may be longer than sockets allow."""
    made = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    os.chdir(directory)
    made.bind("attach")
    os.chdir("/")
    made.listen(CLIENTS_MAX)
    return made


def streams(spec: Spec) -> tuple[Streams | None, dict[int, str], int | None]:
    """Return what a container gets for 0, 1 and 2, our ends by stream, and our end of its input.

    One with a terminal makes that itself, once it is where its programs can find it by name.
    """
    if spec.get("tty"):
        return None, {}, None
    out, err = os.pipe(), os.pipe()
    if spec.get("stdin"):
        source, sink = os.pipe()
    else:
        source, sink = os.open("/dev/null", os.O_RDONLY), None
    return (source, out[1], err[1]), {out[0]: "stdout", err[0]: "stderr"}, sink
