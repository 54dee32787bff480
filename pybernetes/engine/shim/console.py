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

from ..spec import Spec
from .descriptors import Streams, is_readable
from .log import Log
from .terminal import resize

STDIN, STDOUT, STDERR, RESIZE, HELLO, CLOSE = 0, 1, 2, 4, 5, 255
"""HELLO: b"1" if the client will send stdin, b"0" otherwise.

CLOSE: end of input, which detaches the client unless it closes the container's stdin. RESIZE: rows
and columns, two bytes each.
"""
HEAD = struct.Struct(">BI")
SIZE = struct.Struct(">HH")
READ_BYTES = 65536
BACKLOG_BYTES_MAX = 256 << 10
"""Output buffered per client before backpressure blocks the container."""
STALL_TIMEOUT_S = 30.0
"""A client that reads nothing for this long is dropped, which unblocks the container."""
BACKLOG_POLL_MS, EXIT_POLL_MS = 1000, 100
"""Poll timeouts while a client lags, and while a container's remaining processes exit."""
CLIENTS_MAX = 64
FRAME_BYTES_MAX = 1 << 20


class Client:
    """An attached client."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.received = b""
        self.pending_output = b""
        self.last_sent_s = time.monotonic()
        self.sends_input = False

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

    def send_frame(self, kind: int, data: bytes) -> None:
        """Queue a frame and send as much as possible without blocking."""
        self.pending_output += HEAD.pack(kind, len(data)) + data
        self.flush()

    def flush(self) -> None:
        """Send buffered data. Raises OSError if the client has disconnected."""
        try:
            sent = self.connection.send(self.pending_output)
        except BlockingIOError:
            return
        if sent:
            self.last_sent_s = time.monotonic()
            self.pending_output = self.pending_output[sent:]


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
        self.stdin_once = spec.stdin_once
        self.clients: dict[int, Client] = {}
        self.pending_input = b""
        self.is_closing = False
        if stdin is not None:
            os.set_blocking(stdin, False)
        listener.setblocking(False)

    def run(self, exit_fd: int, kill_remaining: Callable[[], None]) -> None:
        """Copy until all output streams are closed and flushed to the clients.

        `exit_fd` becomes readable when the container's first process exits; the others are then
        killed.
        """
        while self.outputs and not self.poll_once(exit_fd):
            pass
        while self.outputs:
            kill_remaining()
            self.poll_once(None)
            if self.terminal in self.outputs and not is_readable(self.terminal):
                self.end_output(self.terminal)  # gVisor does not report a PTY's end
        self.listener.close()
        for client in list(self.clients.values()):
            client.connection.settimeout(STALL_TIMEOUT_S)
            with suppress(OSError):
                client.connection.sendall(client.pending_output)
            client.connection.close()

    def poll_once(self, exit_fd: int | None) -> bool:
        """Handle one batch of events; return whether `exit_fd` is readable.

        Without `exit_fd`, the poll has a timeout.
        """
        poll = select.poll()
        lagging = [
            one for one in self.clients.values() if len(one.pending_output) > BACKLOG_BYTES_MAX
        ]
        if exit_fd is not None:
            poll.register(exit_fd, select.POLLIN)
        if not lagging:
            for descriptor in self.outputs:
                poll.register(descriptor, select.POLLIN)
        if len(self.clients) < CLIENTS_MAX:
            poll.register(self.listener, select.POLLIN)
        for descriptor, client in self.clients.items():
            event_mask = select.POLLOUT if client.pending_output else 0
            if len(self.pending_input) < READ_BYTES:
                event_mask |= select.POLLIN
            poll.register(descriptor, event_mask)
        if self.pending_input and self.stdin is not None and self.stdin not in self.outputs:
            poll.register(self.stdin, select.POLLOUT)
        elif self.pending_input and self.stdin is not None and not lagging:
            poll.register(self.stdin, select.POLLIN | select.POLLOUT)
        ready = poll.poll(
            BACKLOG_POLL_MS if lagging else None if exit_fd is not None else EXIT_POLL_MS
        )
        for descriptor, events in ready:
            if descriptor == self.stdin and events & (select.POLLOUT | select.POLLERR):
                self.feed()
            if descriptor in self.outputs:
                if events & ~select.POLLOUT:
                    self.forward_output(descriptor)
            elif descriptor == self.listener.fileno():
                self.accept()
            elif descriptor in self.clients:
                self.serve(descriptor, events)
        for client in lagging:
            if time.monotonic() - client.last_sent_s > STALL_TIMEOUT_S:
                self.drop(client)
        return any(descriptor == exit_fd for descriptor, _ in ready)

    def forward_output(self, descriptor: int) -> None:
        """Forward container output to the log and the clients."""
        stream = self.outputs[descriptor]
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return
        except OSError:  # a PTY reports an error when its other side has closed
            data = b""
        if not data:
            self.end_output(descriptor)
            return
        self.log.feed(stream, data)
        for client in list(self.clients.values()):
            try:
                client.send_frame(STDOUT if stream == "stdout" else STDERR, data)
            except OSError:
                self.drop(client)

    def end_output(self, descriptor: int) -> None:
        """Close an output stream, and log its unfinished line."""
        self.log.end(self.outputs.pop(descriptor))
        if descriptor == self.stdin:
            self.stdin = None
        os.close(descriptor)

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
                    self.handle_frame(client, kind, content)
        except BlockingIOError:
            return
        except OSError:
            self.drop(client)

    def handle_frame(self, client: Client, kind: int, content: bytes) -> None:
        """Handle one frame."""
        if kind == HELLO:
            client.sends_input = content == b"1"
        elif kind == STDIN and client.sends_input and not self.is_closing:
            self.pending_input += content
            self.feed()
        elif kind == CLOSE and client.sends_input and self.stdin is not None:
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
        if client.sends_input and self.stdin_once and not self.is_closing:
            self.is_closing = self.terminal is None
            self.feed()
        client.sends_input = False

    def feed(self) -> None:
        """Write buffered input to the container's stdin without blocking."""
        while self.pending_input and self.stdin is not None:
            try:
                written = os.write(self.stdin, self.pending_input)
            except BlockingIOError:
                return
            except OSError:  # the container has closed its stdin
                self.pending_input = b""
                break
            self.pending_input = self.pending_input[written:]
        if self.stdin is None:
            self.pending_input = b""
        elif self.is_closing and self.stdin not in self.outputs:
            os.close(self.stdin)
            self.stdin = None


def listen(directory: str) -> socket.socket:
    """Listen on `attach` in a directory whose path may be too long for a socket address."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    os.chdir(directory)
    listener.bind("attach")
    os.chdir("/")
    listener.listen(CLIENTS_MAX)
    return listener


def streams(spec: Spec) -> tuple[Streams | None, dict[int, str], int | None]:
    """Return the container's stdio, the shim's output ends by stream, and its stdin end.

    A container with a TTY creates it later, in its own /dev, so that its name resolves.
    """
    if spec.tty:
        return None, {}, None
    out, err = os.pipe(), os.pipe()
    if spec.stdin:
        source, sink = os.pipe()
    else:
        source, sink = os.open("/dev/null", os.O_RDONLY), None
    return (source, out[1], err[1]), {out[0]: "stdout", err[0]: "stderr"}, sink
