"""UDP through the proxy: flows between clients and backends, on real sockets."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator
from contextlib import closing

import pytest

from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.failures import Failure
from pybernetes.services.proxy.core.load import Load
from pybernetes.services.proxy.core.table import UDP, Backend, Front, Route
from pybernetes.services.proxy.relay import datagrams
from pybernetes.services.proxy.relay.datagrams import Datagrams
from pybernetes.services.proxy.relay.sockets import datagram_socket
from pybernetes.testing.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.quick

TIMEOUT_S = 30.0


def bound(port: int = 0) -> socket.socket:
    return datagram_socket("127.0.0.1", port, receive_bytes=1 << 16)


class Echo:
    """A UDP backend that echoes each datagram, prefixed with its name."""

    def __init__(self, name: bytes, port: int = 0) -> None:
        self.name = name
        self.sock = bound(port)
        self.clients = set[tuple[str, int]]()
        self.backend = Backend(*self.sock.getsockname())
        asyncio.get_running_loop().add_reader(self.sock, self._reply)

    def _reply(self) -> None:
        data, client = self.sock.recvfrom(100)
        self.clients.add(client)
        self.sock.sendto(self.name + data, client)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self.sock)
        self.sock.close()


class World:
    """A UDP frontend and two backends, of which only the first is routed."""

    def __init__(self) -> None:
        self.one = Echo(b"one ")
        self.two = Echo(b"two ")
        self.load = Load()
        front = bound()
        self.front = front.getsockname()
        self.balancer = Balancer(self.route(self.one), random.Random(1))
        self.failures: list[Failure] = []
        self.relay = Datagrams(self.load, set(), report_failure=self.failures.append)
        self.relay.open(front, self.balancer)

    def route(self, *to: Echo) -> Route:
        front = Front(*self.front, UDP)
        return Route("shop/dns", "", front, tuple(each.backend for each in to))

    async def exchange(self, client: socket.socket, text: bytes) -> bytes:
        loop = asyncio.get_running_loop()
        client.sendto(text, self.front)
        return await asyncio.wait_for(loop.sock_recv(client, 100), TIMEOUT_S)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    test_world = World()
    yield test_world
    test_world.relay.stop()
    test_world.one.close()
    test_world.two.close()


async def test_client_keeps_its_flow_until_its_backend_is_removed(world: World) -> None:
    with bound() as a, bound() as b:
        assert await world.exchange(a, b"1") == b"one 1"
        assert await world.exchange(b, b"2") == b"one 2"
        assert await world.exchange(a, b"3") == b"one 3"
        assert (len(world.one.clients), world.load.of(world.one.backend)) == (2, 2)
        world.balancer.swap(world.route(world.two))
        assert await world.exchange(a, b"4") == b"two 4"
        assert world.load.of(world.one.backend) == 1


async def test_flows_are_closed_when_idle_or_over_the_limit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(datagrams, "FLOWS_MAX", 1)
    with bound() as a, bound() as b:
        await world.exchange(a, b"1")
        await world.exchange(b, b"2")
        assert world.load.of(world.one.backend) == 1
        monkeypatch.setattr(datagrams, "IDLE_S", 0.0)
        world.relay._close_idle_flows()
        assert world.load.of(world.one.backend) == 0
        assert await world.exchange(a, b"3") == b"one 3"


async def test_a_flow_works_again_once_its_backend_listens(world: World) -> None:
    late = Backend("127.0.0.1", free_port())
    world.balancer.swap(Route("shop/dns", "", Front(*world.front, UDP), (late,)))
    with bound() as client:
        client.sendto(b"1", world.front)
        await eventually(lambda: world.failures)
        with closing(Echo(b"late ", late.port)):
            assert await world.exchange(client, b"2") == b"late 2"
