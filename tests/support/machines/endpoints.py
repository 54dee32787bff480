"""Clients and servers of the test process in the network of a lab machine or of one of its pods."""

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from pybernetes.machinery.resource import Json

from .machine import Machine
from .namespaces import entered

PORT: Final = 8000
TIMEOUT_S: Final = 60.0
ATTEMPT_S: Final = 0.5
DATAGRAM_BYTES_MAX: Final = 65_535


class Endpoint:
    """A network endpoint. Its server responds with `NAME CLIENT_IP` and the request."""

    def __init__(
        self, name: str, address: str, network: Callable[[], AbstractContextManager[None]]
    ) -> None:
        self.name = name
        self.address = address
        self._network = network

    @classmethod
    def of_machine(cls, machine: Machine) -> Endpoint:
        """Return a machine's own network."""
        return cls(machine.name, machine.address, machine.network)

    @classmethod
    def of_pod(cls, machine: Machine, agent_directory: Path, pod: Json) -> Endpoint:
        """Return the network of a running pod of the process runtime."""
        path = machine.path(agent_directory / "pods" / pod["metadata"]["uid"] / "netns")

        @contextmanager
        def network() -> Iterator[None]:
            with path.open() as file, entered(file.fileno(), "net"):
                yield

        return cls(machine.name, pod["status"]["podIP"], network)

    def new_socket(self, kind: int = socket.SOCK_STREAM) -> socket.socket:
        """Return a new IPv4 socket in the endpoint's network namespace."""
        with self._network():
            return socket.socket(socket.AF_INET, kind)

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Serve TCP and UDP on PORT. A TCP request ends when the client stops sending."""
        with ExitStack() as stack:
            for kind, serve in ((socket.SOCK_STREAM, self._tcp), (socket.SOCK_DGRAM, self._udp)):
                server = stack.enter_context(self.new_socket(kind))
                server.bind(("", PORT))
                if kind == socket.SOCK_STREAM:
                    server.listen()
                thread = threading.Thread(target=serve, args=(server,))
                thread.start()
                stack.callback(thread.join)
                stack.callback(_interrupt, server)
            yield

    def query(
        self,
        address: str,
        port: int = PORT,
        kind: int = socket.SOCK_STREAM,
        size_bytes: int = 1,
        timeout_s: float = TIMEOUT_S,
    ) -> tuple[str, str]:
        """Send one request; return the server's name and the client IP it saw. Raises OSError."""
        request = b"\0" + os.urandom(size_bytes - 1)
        head, _, echo = self.exchange(address, port, request, kind, timeout_s).partition(b"\n")
        if echo != request:
            raise ConnectionError(f"{address}:{port} returned {len(echo)} of {size_bytes} bytes")
        name, client = head.decode().split()
        return name, client

    def reaches(self, address: str, port: int = PORT) -> bool:
        """Return whether a server responds within ATTEMPT_S."""
        try:
            self.query(address, port, timeout_s=ATTEMPT_S)
        except OSError:
            return False
        return True

    def get(self, address: str, port: int = 80) -> str:
        """Return `NAME X-FORWARDED-FOR` of an HTTP request, or else its status or error."""
        request = b"GET / HTTP/1.1\r\nHost: web.test\r\nConnection: close\r\n\r\n"
        try:
            with self.new_socket() as client:
                client.settimeout(4 * ATTEMPT_S)
                client.connect((address, port))
                client.sendall(request)
                head, _, body = client.makefile("rb").read().decode().partition("\r\n\r\n")
        except OSError as error:
            return type(error).__name__
        return body if head[9:12] == "200" else head[9:12]

    def exchange(
        self, address: str, port: int, request: bytes, kind: int, timeout_s: float = TIMEOUT_S
    ) -> bytes:
        """Send a datagram, or a request on a new connection; return the response."""
        with self.new_socket(kind) as client:
            client.settimeout(timeout_s)
            client.connect((address, port))
            client.sendall(request)
            if kind == socket.SOCK_DGRAM:
                return client.recv(DATAGRAM_BYTES_MAX)
            client.shutdown(socket.SHUT_WR)
            return client.makefile("rb").read()

    def _tcp(self, server: socket.socket) -> None:
        with suppress(OSError):  # the socket was shut down
            while True:
                connection, (client, _) = server.accept()
                threading.Thread(target=self._respond, args=(connection, client)).start()

    def _respond(self, connection: socket.socket, client: str) -> None:
        connection.settimeout(10 * ATTEMPT_S)
        # the client disconnected
        with connection, connection.makefile("rb") as stream, suppress(OSError):
            if not stream.peek(1).startswith(b"G"):
                connection.settimeout(TIMEOUT_S)
                connection.sendall(f"{self.name} {client}\n".encode() + stream.read())
                return
            while (line := stream.readline().decode().lower()).strip():
                if line.startswith("x-forwarded-for:"):
                    client = line.split()[1]
            body = f"{self.name} {client}"
            head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
            connection.sendall((head + body).encode())

    def _udp(self, server: socket.socket) -> None:
        while (received := server.recvfrom(DATAGRAM_BYTES_MAX))[0]:
            request, client = received
            server.sendto(f"{self.name} {client[0]}\n".encode() + request, client)


def _interrupt(server: socket.socket) -> None:
    with suppress(OSError):  # a UDP socket is not connected, but its reader wakes up
        server.shutdown(socket.SHUT_RDWR)
