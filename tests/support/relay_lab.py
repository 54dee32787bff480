"""The TCP relay with a wire, in a network namespace of its own. Needs root, ip and nft.

Clients and backends use blocking sockets in threads, and the engine runs in the test's event loop.
"""

import asyncio
import errno
import random
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import (
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
)
from ipaddress import IPv4Network
from typing import Any

from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.failures import Failure
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.firewall.nftables import Nftables
from pybernetes.services.proxy.relay.engine import Engine
from pybernetes.services.proxy.relay.packets import Address
from pybernetes.services.proxy.relay.sockets import Network, Place
from pybernetes.services.proxy.relay.wire import Wire
from tests.support.local_cluster import run
from tests.support.own_network import own_network

SERVICE = ("127.96.0.1", 80)
CLIENT_IP = "127.244.0.9"
PATIENCE_S = 60.0
DELAYED_ACK_S = 0.04


class Relay:
    """An engine with a wire, and the sockets of a test."""

    def __init__(self, sockets: ExitStack) -> None:
        self.sockets = sockets
        self.failures: list[Failure] = []
        network = Network()
        network.wire = sockets.enter_context(closing(Wire()))
        self.engine = Engine(check_s=0.2, network=network)
        self.engine.report_failure = self.failures.append

    def serve(self, *backends: Backend, address: Address = SERVICE) -> socket.socket:
        route = Route("default/web", "", Front(*address), backends)
        rng = random.Random(1)
        balancer = Balancer(route, rng)
        listener = self.engine.listen(Place(*address))
        self.engine.open(listener, balancer, Place(*address))
        return listener

    def server(self, host: str = "127.244.0.2") -> tuple[socket.socket, Backend]:
        server = self.sockets.enter_context(socket.create_server((host, 0), backlog=4096))
        server.settimeout(PATIENCE_S)
        return server, Backend(*server.getsockname())

    def connect(self, address: Address = SERVICE, timeout_s: float = PATIENCE_S) -> socket.socket:
        client = socket.create_connection(address, timeout_s, source_address=(CLIENT_IP, 0))
        return self.sockets.enter_context(client)

    def pair(self, server: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Return both ends of a connection that has carried a request and its response."""
        client = self.connect()
        accepted = self.sockets.enter_context(server.accept()[0])
        accepted.settimeout(PATIENCE_S)
        assert_carries_data(client, accepted)
        return client, accepted


@asynccontextmanager
async def running_relay() -> AsyncIterator[Relay]:
    with own_network(), ExitStack() as sockets:
        run("ip", "link", "set", "lo", "up")
        Nftables().commit(firewall.nat(IPv4Network("10.244.0.0/16"), (), keeps_clients=False))
        test_relay = Relay(sockets)
        task = asyncio.ensure_future(test_relay.engine.run())
        yield test_relay
        assert not task.done(), task.exception()
        task.cancel()
        await asyncio.wait([task])


async def in_thread(work: Callable[..., Any], *arguments: object) -> Any:
    """Run blocking work in a new thread, which inherits the test's network namespace."""
    with ThreadPoolExecutor(1) as pool:
        return await asyncio.get_running_loop().run_in_executor(pool, work, *arguments)


def assert_carries_data(one: socket.socket, other: socket.socket) -> None:
    one.sendall(b"?")
    assert other.recv(10) == b"?"
    other.sendall(b"!")
    assert one.recv(10) == b"!"


def outcome(address: Address = SERVICE, timeout_s: float = PATIENCE_S) -> str:
    try:
        socket.create_connection(address, timeout_s).close()
    except TimeoutError:
        return "waits"
    except OSError as error:
        return errno.errorcode[error.errno or 0]
    return "accepted"


def nft(script: str) -> None:
    run("nft", script)


@contextmanager
def cut_off(match: str) -> Iterator[None]:
    """Drop the packets from and to an `ip addr ADDRESS` or a `tcp port NUMBER`."""
    chain = "add chain ip cut in { type filter hook input priority 0; }"
    protocol, field, value = match.split()
    rules = (f"add rule ip cut in {protocol} {end}{field} {value} drop" for end in "sd")
    nft(";".join(["add table ip cut", chain, *rules]))
    yield
    nft("delete table ip cut")


def silenced(sock: socket.socket) -> AbstractContextManager[None]:
    return cut_off(f"tcp port {sock.getsockname()[1]}")


CLOSED = Backend("127.244.0.3", 9)
