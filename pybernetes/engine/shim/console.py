"""Copies a container's output to its log and to attached clients, and their input to its stdin.

One poll loop serves all descriptors, in three phases:

1. The container's first process runs.
2. That process has exited. The others are killed, and their output is read to its end.
3. The clients get the output that is still buffered, and are disconnected.

Backpressure bounds the buffers. The container's output is not read while a client lags, and the
clients are not read while the container's stdin is full.

With a TTY, one descriptor, the PTY master, is both the only output and the stdin.
"""

import os
import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from ..spec import Spec
from .attach_protocol import (
    HEADER,
    PAYLOAD_BYTES_MAX,
    SOCKET_NAME,
    TERMINAL_SIZE,
    WITH_STDIN,
    FrameKind,
    encode_frame,
)
from .descriptors import Streams, is_readable
from .log import Log
from .terminal import resize

READ_BYTES = 64 << 10
BACKLOG_BYTES_MAX = 256 << 10
"""A client with more unsent output than this lags, which blocks the container's writes."""
STALL_TIMEOUT_S = 30.0
"""After the container's exit, a client that reads nothing for this long is dropped.

Until then a client may pause for any time, as with containerd.
"""
EXIT_POLL_MS = 100
"""The poll timeout while the container's remaining processes exit."""
CLIENTS_MAX = 64


class Client:
    """The connection and the buffers of an attached client."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.pending_output = b""
        self.sends_input = False
        self._unparsed = b""
        self._waiting_since_s = time.monotonic()

    @property
    def is_lagging(self) -> bool:
        return len(self.pending_output) > BACKLOG_BYTES_MAX

    @property
    def is_stalled(self) -> bool:
        return self.is_lagging and time.monotonic() - self._waiting_since_s > STALL_TIMEOUT_S

    def restart_stall_timeout(self) -> None:
        self._waiting_since_s = time.monotonic()

    def receive_frames(self) -> Iterator[tuple[int, bytes]]:
        """Read once, and yield the kind and payload of each complete frame.

        Raises OSError if the client has disconnected or violates the protocol.
        """
        data = self.connection.recv(READ_BYTES)
        if not data:
            raise ConnectionError("the client has disconnected")
        self._unparsed += data
        while len(self._unparsed) >= HEADER.size:
            kind, payload_bytes = HEADER.unpack_from(self._unparsed)
            if payload_bytes > PAYLOAD_BYTES_MAX:
                raise OSError("frame too big")
            frame_end = HEADER.size + payload_bytes
            if len(self._unparsed) < frame_end:
                return
            payload = self._unparsed[HEADER.size : frame_end]
            self._unparsed = self._unparsed[frame_end:]
            yield kind, payload

    def send_frame(self, kind: FrameKind, payload: bytes) -> None:
        """Buffer a frame, and flush."""
        self.pending_output += encode_frame(kind, payload)
        self.flush()

    def flush(self) -> None:
        """Send buffered output without blocking."""
        try:
            sent_bytes = self.connection.send(self.pending_output)
        except BlockingIOError:
            return
        except OSError:  # the client has left, but stays until all its input has been read
            self.pending_output = b""
            return
        if sent_bytes:
            self.restart_stall_timeout()
            self.pending_output = self.pending_output[sent_bytes:]

    def flush_and_close(self) -> None:
        """Wait until the buffered output is sent, and disconnect."""
        self.connection.settimeout(STALL_TIMEOUT_S)
        with suppress(OSError):  # the client has disconnected or stalled
            self.connection.sendall(self.pending_output)
        self.connection.close()


class Console:
    """The shim's side of a container's standard streams."""

    def __init__(
        self,
        log: Log,
        outputs: dict[int, str],
        stdin: int | None,
        listener: socket.socket,
        terminal: int | None,
        *,
        is_stdin_once: bool,
    ) -> None:
        """`outputs` maps descriptors to stream names. `terminal` is the PTY master, if any."""
        self._log = log
        self._open_outputs = outputs
        self._stdin = stdin
        self._listener = listener
        self._pty_master = terminal
        # A PTY master cannot be closed for input alone.
        self._is_stdin_once = is_stdin_once and terminal is None
        self._clients: dict[int, Client] = {}
        self._pending_input = b""
        self._has_input_ended = False
        if stdin is not None:
            os.set_blocking(stdin, False)
        listener.setblocking(False)

    def run(self, exit_fd: int, kill_remaining: Callable[[], None]) -> None:
        """Copy until all output streams are closed and flushed to the clients.

        `exit_fd` becomes readable when the container's first process exits.
        """
        self._copy_until_exit(exit_fd)
        self._copy_remaining_output(kill_remaining)
        self._listener.close()
        for client in self._clients.values():
            client.flush_and_close()

    def _copy_until_exit(self, exit_fd: int) -> None:
        while self._open_outputs:
            poll = self._create_poll()
            poll.register(exit_fd, select.POLLIN)
            ready = dict(poll.poll())
            self._handle_events(ready)
            if exit_fd in ready:
                return

    def _copy_remaining_output(self, kill_remaining: Callable[[], None]) -> None:
        for client in self._clients.values():
            client.restart_stall_timeout()
        while self._open_outputs:
            kill_remaining()
            ready = dict(self._create_poll().poll(EXIT_POLL_MS))
            self._handle_events(ready)
            self._drop_stalled_clients()
            if self._pty_master in self._open_outputs and not is_readable(self._pty_master):
                self._close_output(self._pty_master)  # gVisor does not report a PTY's end

    def _create_poll(self) -> select.poll:
        """Return a poll for the events that the buffers have room or data for."""
        poll = select.poll()
        reads_output = not self._has_lagging_client()
        if reads_output:
            for descriptor in self._open_outputs:
                poll.register(descriptor, select.POLLIN)
        if len(self._clients) < CLIENTS_MAX:
            poll.register(self._listener, select.POLLIN)
        for descriptor, client in self._clients.items():
            events = 0
            if client.pending_output:
                events |= select.POLLOUT
            if len(self._pending_input) < READ_BYTES:
                events |= select.POLLIN
            poll.register(descriptor, events)
        if self._pending_input and self._stdin is not None:
            # A PTY master is already registered as an output, if output is being read.
            if self._stdin != self._pty_master:
                poll.register(self._stdin, select.POLLOUT)
            elif reads_output:
                poll.modify(self._stdin, select.POLLIN | select.POLLOUT)
        return poll

    def _handle_events(self, events_by_descriptor: dict[int, int]) -> None:
        if self._listener.fileno() in events_by_descriptor:
            self._accept_client()  # first, so that the client gets the output that is waiting
        for descriptor, events in events_by_descriptor.items():
            if descriptor == self._stdin and events & (select.POLLOUT | select.POLLERR):
                self._flush_input()
            if descriptor in self._open_outputs:
                if events != select.POLLOUT:  # a PTY master may be writable but not readable
                    self._forward_output(descriptor)
            elif descriptor in self._clients:
                self._serve_client(self._clients[descriptor], events)

    # --- the container's output ---

    def _forward_output(self, descriptor: int) -> None:
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return
        except OSError:  # a PTY reports an error when its other side has closed
            data = b""
        if not data:
            self._close_output(descriptor)
            return
        stream = self._open_outputs[descriptor]
        self._log.feed(stream, data)
        kind = FrameKind.STDOUT if stream == "stdout" else FrameKind.STDERR
        for client in self._clients.values():
            client.send_frame(kind, data)

    def _close_output(self, descriptor: int) -> None:
        stream = self._open_outputs.pop(descriptor)
        self._log.end(stream)
        if descriptor == self._stdin:
            self._stdin = None
        os.close(descriptor)

    # --- the clients ---

    def _accept_client(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError:  # a failed attach must not end the container
            return
        self._clients[connection.fileno()] = Client(connection)

    def _serve_client(self, client: Client, events: int) -> None:
        try:
            if events & select.POLLOUT:
                client.flush()
            if events & (select.POLLIN | select.POLLHUP | select.POLLERR):
                for kind, payload in client.receive_frames():
                    self._handle_frame(client, kind, payload)
        except BlockingIOError:
            return
        except OSError:
            self._drop_client(client)

    def _handle_frame(self, client: Client, kind: int, payload: bytes) -> None:
        match kind:
            case FrameKind.HELLO:
                client.sends_input = payload == WITH_STDIN
            case FrameKind.STDIN if client.sends_input and not self._has_input_ended:
                self._pending_input += payload
                self._flush_input()
            case FrameKind.CLOSE if client.sends_input and self._stdin is not None:
                if self._is_stdin_once:
                    self._end_input_of(client)  # the client stays for the remaining output
                else:
                    client.connection.shutdown(socket.SHUT_RD)  # the next read drops the client
            case FrameKind.RESIZE if len(payload) == TERMINAL_SIZE.size:
                rows, columns = TERMINAL_SIZE.unpack(payload)
                if self._pty_master in self._open_outputs:
                    resize(self._pty_master, rows=rows, columns=columns)

    def _has_lagging_client(self) -> bool:
        return any(client.is_lagging for client in self._clients.values())

    def _drop_stalled_clients(self) -> None:
        for client in list(self._clients.values()):
            if client.is_stalled:
                self._drop_client(client)

    def _drop_client(self, client: Client) -> None:
        del self._clients[client.connection.fileno()]
        client.connection.close()
        self._end_input_of(client)

    # --- the container's stdin ---

    def _end_input_of(self, client: Client) -> None:
        """Accept no more input from a client. With `stdinOnce`, the container then gets EOF."""
        if client.sends_input and self._is_stdin_once:
            self._has_input_ended = True
            self._flush_input()
        client.sends_input = False

    def _flush_input(self) -> None:
        """Write buffered input without blocking, and close stdin after the last of it."""
        if self._stdin is None:
            self._pending_input = b""
            return
        try:
            while self._pending_input:
                written_bytes = os.write(self._stdin, self._pending_input)
                self._pending_input = self._pending_input[written_bytes:]
        except BlockingIOError:
            return
        except OSError:  # the container has closed its stdin
            self._pending_input = b""
        if self._has_input_ended:
            os.close(self._stdin)
            self._stdin = None


def listen(directory: str) -> socket.socket:
    """Create the socket that clients attach to."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    os.chdir(directory)  # the whole path may be too long for a socket address
    listener.bind(SOCKET_NAME)
    os.chdir("/")
    listener.listen(CLIENTS_MAX)
    return listener


class Pipes(NamedTuple):
    """Both ends of a container's standard streams."""

    container_ends: Streams | None
    shim_ends: dict[str, int]
    """By the name of the stream. There is a `stdin` only if the container takes input."""


def create_pipes(spec: Spec) -> Pipes:
    """Create the pipes of a container.

    A container with a TTY gets none. It creates a PTY in its own /dev, so that the terminal's path
    is valid inside the container.
    """
    if spec.tty:
        return Pipes(container_ends=None, shim_ends={})
    stdout_reader, stdout_writer = os.pipe()
    stderr_reader, stderr_writer = os.pipe()
    shim_ends = {"stdout": stdout_reader, "stderr": stderr_reader}
    if spec.stdin:
        stdin_reader, shim_ends["stdin"] = os.pipe()
    else:
        stdin_reader = os.open(os.devnull, os.O_RDWR)
    return Pipes(container_ends=(stdin_reader, stdout_writer, stderr_writer), shim_ends=shim_ends)
