"""The server of a backend pod, with each `Behavior`."""

import asyncio
import itertools
import socket
from collections.abc import Callable
from contextlib import suppress

from pybernetes.primitives.dataclass import dataclass

from .network import Address, Network, abort
from .steps import Behavior, Protocol

BACKLOG = 1024
MESSAGE_BYTES_MAX = 512


@dataclass(frozen=True, slots=True)
class Greeting:
    """A server's response. A TCP server sends it at once, without waiting for the request."""

    pod_ip: str
    client_ip: str
    """The client's address, as the server sees it."""
    connection: int = 0
    """The key in `Server.accepted`."""

    def encode(self) -> bytes:
        return f"{self.pod_ip} {self.client_ip} {self.connection}".encode()

    @classmethod
    def decode(cls, message: bytes) -> Greeting:
        pod_ip, client_ip, connection = message.decode().split()
        return cls(pod_ip, client_ip, int(connection))


def _drain(serve_one: Callable[..., None], *arguments: object) -> None:
    """Serve all clients that are waiting."""
    with suppress(BlockingIOError):
        while True:
            serve_one(*arguments)


class Server:
    """It does not listen until `behave` is called."""

    def __init__(self, network: Network, address: Address, protocol: Protocol) -> None:
        self.accepted: dict[int, socket.socket] = {}
        """The connections that it has not closed. A caller may take one."""
        self._network = network
        self._ip, self._port = address
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count()
        self._listener: socket.socket | None = None
        self._last_client: Address | None = None

    def behave(self, behavior: Behavior) -> None:
        """Close the sockets, and start again."""
        self.close()
        if behavior is Behavior.REFUSES:
            return
        listener = self._network.bound_socket(self._protocol, self._port)
        self._listener = listener
        if self._protocol is Protocol.UDP:
            if behavior is Behavior.ANSWERS:
                self._loop.add_reader(listener, _drain, self._answer_datagram, listener)
        elif behavior is Behavior.OVERFLOWS:
            listener.listen(0)
            filler = self._network.client_socket(Protocol.TCP)
            filler.connect_ex(("127.0.0.1", self._port))
            self.accepted[next(self._numbers)] = filler
        else:
            listener.listen(BACKLOG)
            self._loop.add_reader(listener, _drain, self._accept, listener, behavior)

    def push(self) -> None:
        """Greet the last UDP client again."""
        assert self._listener is not None
        assert self._last_client is not None
        greeting = Greeting(self._ip, self._last_client[0])
        self._listener.sendto(greeting.encode(), self._last_client)

    def close(self) -> None:
        if self._listener is not None:
            self._loop.remove_reader(self._listener)
            self._listener.close()
            self._listener = None
        for connection in self.accepted.values():
            self._loop.remove_reader(connection)
            abort(connection)
        self.accepted.clear()

    def _answer_datagram(self, listener: socket.socket) -> None:
        _, self._last_client = listener.recvfrom(MESSAGE_BYTES_MAX)
        self.push()

    def _accept(self, listener: socket.socket, behavior: Behavior) -> None:
        connection, (client_ip, _) = listener.accept()
        connection.setblocking(False)
        number = next(self._numbers)
        self.accepted[number] = connection
        if behavior is Behavior.ANSWERS:
            with suppress(ConnectionError):  # the client has given up, and counts that
                connection.send(Greeting(self._ip, client_ip, number).encode())
        elif behavior is not Behavior.STALLS:
            self._loop.add_reader(connection, self._hang_up, number, behavior)

    def _hang_up(self, number: int, behavior: Behavior) -> None:
        connection = self.accepted.pop(number)
        self._loop.remove_reader(connection)
        with suppress(ConnectionError):  # the client has given up, and counts that
            connection.recv(MESSAGE_BYTES_MAX)
        if behavior is Behavior.RESETS:
            abort(connection)
        else:
            connection.close()
