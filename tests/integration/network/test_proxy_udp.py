"""UDP through the proxy: flows between clients and backends, on real sockets."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator

import pytest

from pybernetes.services.proxy import datagrams
from pybernetes.services.proxy.core.balancer import Balancer, Load
from pybernetes.services.proxy.core.outliers import Outliers
from pybernetes.services.proxy.core.table import UDP, Backend, Front, Route
from pybernetes.services.proxy.datagrams import Datagrams
from pybernetes.services.proxy.sockets import datagram_socket

ANSWER_S = 5.0


def bound() -> socket.socket:
    return datagram_socket("127.0.0.1", 0, receive_bytes=1 << 16)


class Echo:
    """A UDP backend that echoes each datagram, prefixed with its name."""

    def __init__(self, name: bytes) -> None:
        self.name, self.sock, self.clients = name, bound(), set[tuple[str, int]]()
        self.backend = Backend(*self.sock.getsockname())
        asyncio.get_running_loop().add_reader(self.sock, self._answer)

    def _answer(self) -> None:
        data, client = self.sock.recvfrom(100)
        self.clients.add(client)
        self.sock.sendto(self.name + data, client)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self.sock)
        self.sock.close()


class World:
    """A UDP frontend and two backends, of which only the first is routed."""

    def __init__(self) -> None:
        self.one, self.two = Echo(b"one "), Echo(b"two ")
        self.load, front = Load(), bound()
        outliers = Outliers()
        self.front = front.getsockname()
        self.balancer = Balancer(self.route(self.one), self.load, outliers, random.Random(1))
        self.relay = Datagrams(self.load, outliers)
        self.relay.open(front, self.balancer)

    def route(self, *to: Echo) -> Route:
        front = Front(*self.front, UDP)
        return Route("shop/dns", "", front, tuple(each.backend for each in to))

    async def ask(self, client: socket.socket, text: bytes) -> bytes:
        loop = asyncio.get_running_loop()
        client.sendto(text, self.front)
        return await asyncio.wait_for(loop.sock_recv(client, 100), ANSWER_S)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    made = World()
    yield made
    made.relay.stop()
    made.one.close()
    made.two.close()


async def test_each_client_keeps_its_flow_until_its_backend_goes(world: World) -> None:
    with bound() as a, bound() as b:
        assert await world.ask(a, b"1") == b"one 1"
        assert await world.ask(b, b"2") == b"one 2"
        assert await world.ask(a, b"3") == b"one 3"
        assert (len(world.one.clients), world.load.of(world.one.backend)) == (2, 2)
        world.balancer.swap(world.route(world.two))
        assert await world.ask(a, b"4") == b"two 4"
        assert world.load.of(world.one.backend) == 1


async def test_flows_end_when_they_are_idle_or_too_many(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(datagrams, "FLOWS_MAX", 1)
    with bound() as a, bound() as b:
        await world.ask(a, b"1")
        await world.ask(b, b"2")
        assert world.load.of(world.one.backend) == 1
        monkeypatch.setattr(datagrams, "IDLE_S", 0.0)
        world.relay._close_idle_flows()
        assert world.load.of(world.one.backend) == 0
        assert await world.ask(a, b"3") == b"one 3"


async def test_a_client_whose_backend_refuses_gets_another_one_with_a_later_datagram(
    world: World,
) -> None:
    with bound() as gone:
        nobody = Backend(*gone.getsockname())
    both = (nobody, world.one.backend)
    world.balancer.swap(Route("shop/dns", "", Front(*world.front, UDP), both))
    loop = asyncio.get_running_loop()
    with bound() as client, bound() as other:
        for each in (client, other):
            async with asyncio.timeout(ANSWER_S):
                answer = asyncio.ensure_future(loop.sock_recv(each, 100))
                while not answer.done():
                    each.sendto(b"1", world.front)
                    await asyncio.wait((answer,), timeout=0.01)
            assert await answer == b"one 1"
