"""Copies a container's output to its log and to attached clients, and their input to its stdin.

Attached clients exchange frames over a Unix socket: kind (one byte), length (four bytes,
big-endian), content. The kinds are listed below.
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
"""HELLO: b"1" if the client will send stdin, b"0" otherwise.

CLOSE: end of input, which detaches the client unless it closes the container's stdin. RESIZE: rows
and columns, two bytes each.
"""
HEAD = struct.Struct(">BI")
SIZE = struct.Struct(">HH")
READ_BYTES = 65536
BEHIND_BYTES_MAX = 256 << 10
"""Output buffered per client before backpressure blocks the container."""
STALL_S = 30.0
"""A client that reads nothing for this long is dropped, which unblocks the container."""
BEHIND_MS, OTHERS_MS = 1000, 100
"""Poll timeouts while a client lags, and while a container's remaining processes exit."""
CLIENTS_MAX = 64
FRAME_BYTES_MAX = 1 << 20
END_OF_INPUT = b"\x04"
"""The terminal's EOF character, Ctrl-D."""


class Client:
    """An attached client."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.received = b""
        self.waiting = b""
        self.since = time.monotonic()
        self.types = False

    def frames(self) -> Iterator[tuple[int, bytes]]:
        """Yield the complete frames received. Raises OSError on a protocol violation."""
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
        """Queue a frame and send as much as possible without blocking."""
        self.waiting += HEAD.pack(kind, len(data)) + data
        self.flush()

    def flush(self) -> None:
        """Send buffered data. Raises OSError if the client has disconnected."""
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
        """Copy until all output streams are closed and flushed to the clients.

        `exit_fd` becomes readable when the container's first process exits; the others are then
        killed.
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
        """Handle one batch of events; return whether `exit_fd` is readable.

        Without `exit_fd`, the poll has a timeout.
        """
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
        """Forward container output to the log and the clients."""
        stream = self.outputs[descriptor]
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return
        except OSError:  # a PTY reports an error when its other side has closed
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
        """Accept a new client."""
        try:
            connection, _ = self.listener.accept()
        except OSError:
            return
        self.clients[connection.fileno()] = Client(connection)

    def serve(self, descriptor: int, events: int) -> None:
        """Read a client's frames, and flush its buffered output."""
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
        """Handle one frame."""
        if kind == HELLO:
            client.types = content == b"1"
        elif kind == STDIN and client.types and not self.is_closing:
            self.typed += content
            self.feed()
        elif kind == CLOSE and client.types and self.stdin is not None:
            if self.stdin_once and self.terminal is None:
                self.finish_input(client)  # stays attached to receive further output
            else:
                client.connection.shutdown(socket.SHUT_RD)  # dropped at the next read
        elif kind == RESIZE and self.terminal in self.outputs and len(content) == SIZE.size:
            resize(self.terminal, *SIZE.unpack(content))

    def drop(self, client: Client) -> None:
        """Remove a disconnected client."""
        self.clients.pop(client.connection.fileno(), None)
        client.connection.close()
        self.finish_input(client)

    def finish_input(self, client: Client) -> None:
        """With `stdinOnce`, close the container's stdin when its first writer detaches."""
        if client.types and self.stdin_once and not self.is_closing:
            self.is_closing = self.terminal is None
            self.feed()
        client.types = False

    def feed(self) -> None:
        """Write buffered input to the container's stdin without blocking."""
        while self.typed and self.stdin is not None:
            try:
                written = os.write(self.stdin, self.typed)
            except BlockingIOError:
                return
            except OSError:  # the container has closed its stdin
                self.typed = b""
                break
            self.typed = self.typed[written:]
        if self.stdin is None:
            self.typed = b""
        elif self.is_closing and self.stdin not in self.outputs:
            os.close(self.stdin)
            self.stdin = None


def listen(directory: str) -> socket.socket:
    """Listen on `attach` in a directory whose path may be too long for a socket address."""
    made = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    os.chdir(directory)
    made.bind("attach")
    os.chdir("/")
    made.listen(CLIENTS_MAX)
    return made


def streams(spec: Spec) -> tuple[Streams | None, dict[int, str], int | None]:
    """Return the container's stdio, the shim's output ends by stream, and its stdin end.

    A container with a TTY creates it later, in its own /dev, so that its name resolves.
    """
    if spec.get("tty"):
        return None, {}, None
    out, err = os.pipe(), os.pipe()
    if spec.get("stdin"):
        source, sink = os.pipe()
    else:
        source, sink = os.open("/dev/null", os.O_RDONLY), None
    return (source, out[1], err[1]), {out[0]: "stdout", err[0]: "stderr"}, sink
