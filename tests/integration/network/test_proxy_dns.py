"""The cluster DNS server on real sockets, checked with an independent parser (dnslib)."""

import asyncio
import random
import struct
from collections.abc import AsyncIterator
from pathlib import Path

import dnslib
import msgspec
import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.services.proxy.core.zone import Zone
from pybernetes.services.proxy.dns.forwarder import Forwarder, Resolvers
from pybernetes.services.proxy.dns.server import DnsServer

pytestmark = pytest.mark.quick

WEB = "web.shop.svc.cluster.local"
TIMEOUT_S = 30.0


class Datagrams(asyncio.DatagramProtocol):
    """Queues the received datagrams."""

    def __init__(self) -> None:
        self.received: asyncio.Queue[tuple[bytes, tuple[str, int]]] = asyncio.Queue()

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        self.received.put_nowait((data, addr))


class Upstream:
    """A fake upstream resolver that resolves every name to one address, or never responds."""

    def __init__(self) -> None:
        self.is_silent = False
        self.address = "192.0.2.1"
        self.queried_names: list[str] = []

    async def run(self, ready: asyncio.Future[int]) -> None:
        loop = asyncio.get_running_loop()
        transport, protocol = await loop.create_datagram_endpoint(
            Datagrams, local_addr=("127.0.0.1", 0)
        )
        ready.set_result(transport.get_extra_info("sockname")[1])
        try:
            while True:
                data, address = await protocol.received.get()
                question = dnslib.DNSRecord.parse(data)
                self.queried_names.append(str(question.q.qname))
                if not self.is_silent:
                    reply = question.reply()
                    reply.add_answer(
                        dnslib.RR(question.q.qname, rdata=dnslib.A(self.address), ttl=60)
                    )
                    transport.sendto(reply.pack(), address)
        finally:
            transport.close()


class World:
    """A DNS server with two Services and an upstream resolver."""

    def __init__(
        self, server: DnsServer, zone: Zone, upstream: Upstream, resolv_conf: Path
    ) -> None:
        self.server = server
        self.zone = zone
        self.upstream = upstream
        self.resolv_conf = resolv_conf

    async def query(self, name: str, qtype: str = "A") -> dnslib.DNSRecord:
        question = dnslib.DNSRecord.question(name, qtype)
        address = (self.server.address, self.server.port)
        loop = asyncio.get_running_loop()
        transport, protocol = await loop.create_datagram_endpoint(Datagrams, remote_addr=address)
        try:
            transport.sendto(question.pack())
            async with asyncio.timeout(TIMEOUT_S):
                data, source = await protocol.received.get()
        finally:
            transport.close()
        assert source == address
        response = dnslib.DNSRecord.parse(data)
        assert response.header.id == question.header.id
        return response

    async def addresses(self, name: str) -> list[str]:
        return [str(record.rdata) for record in (await self.query(name)).rr]

    async def code(self, name: str) -> str:
        return str(dnslib.RCODE[(await self.query(name)).header.rcode])


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    resolv_conf = tmp_path / "resolv.conf"
    resolv_conf.write_text("nameserver 127.0.0.1\n")
    upstream = Upstream()
    ready = asyncio.get_running_loop().create_future()
    async with asyncio.TaskGroup() as tasks:
        upstream_task = tasks.create_task(upstream.run(ready))
        resolvers = Resolvers(resolv_conf, own_addresses=("127.0.0.53",), port=await ready)
        zone = Zone("cluster.local", "127.0.0.53")
        server = DnsServer("127.0.0.53", 0, zone, Forwarder(resolvers, tasks, random.Random(1)))
        server_task = tasks.create_task(server.run())
        await server.bound.wait()
        specs = [
            {"type": "ClusterIP", "clusterIP": "10.96.0.20", "ports": [{"port": 80}]},
            {"type": "ExternalName", "externalName": "cdn.example.com"},
        ]
        services = [
            msgspec.convert(
                {"metadata": {"name": name, "namespace": "shop"}, "spec": spec}, Service
            )
            for name, spec in zip(("web", "cdn"), specs, strict=True)
        ]
        zone.update((("shop", each.metadata.name), each, ()) for each in services)
        yield World(server, zone, upstream, resolv_conf)
        server_task.cancel()
        upstream_task.cancel()


async def test_service_name_resolves_over_udp(world: World) -> None:
    assert await world.addresses(WEB) == ["10.96.0.20"]
    assert await world.code("nope.shop.svc.cluster.local") == "NXDOMAIN"
    assert world.upstream.queried_names == []


async def test_the_host_is_what_upstream_calls_it_or_else_the_node(world: World) -> None:
    world.zone.update_nodes({}, "10.244.1.1")
    (record,) = (await world.query("host.k3d.internal")).rr
    assert (str(record.rname), str(record.rdata)) == ("host.k3d.internal.", "192.0.2.1")
    assert (await world.query("host.k3d.internal", "AAAA")).rr == []
    assert world.upstream.queried_names == ["host.docker.internal."]
    world.upstream.address = "127.0.0.1"  # from a line in the host's /etc/hosts
    assert await world.addresses("host.docker.internal") == ["10.244.1.1"]
    world.upstream.is_silent = True
    assert await world.addresses("host.minikube.internal") == ["10.244.1.1"]
    world.resolv_conf.write_text("")
    assert await world.addresses("host.docker.internal") == ["10.244.1.1"]


async def test_several_queries_share_a_tcp_connection(world: World) -> None:
    address = (world.server.address, world.server.port)
    reader, writer = await asyncio.open_connection(*address)
    questions = [dnslib.DNSRecord.question(WEB), dnslib.DNSRecord.question("cluster.local", "SOA")]
    stream = b"".join(struct.pack(">H", len(q.pack())) + bytes(q.pack()) for q in questions)
    writer.write(stream[:5])
    await writer.drain()
    writer.write(stream[5:])
    for question in questions:
        size = int.from_bytes(await reader.readexactly(2), "big")
        response = dnslib.DNSRecord.parse(await reader.readexactly(size))
        assert response.header.id == question.header.id
        assert len(response.rr) == 1
    writer.close()
    await writer.wait_closed()


async def test_other_names_are_forwarded_to_the_upstream_resolver(world: World) -> None:
    assert await world.addresses("www.example.org") == ["192.0.2.1"]
    assert world.upstream.queried_names == ["www.example.org."]


async def test_external_name_response_includes_the_target_address(world: World) -> None:
    response = await world.query("cdn.shop.svc.cluster.local")
    assert [str(record.rdata) for record in response.rr] == ["cdn.example.com.", "192.0.2.1"]
    assert world.upstream.queried_names == ["cdn.example.com."]


async def test_without_a_resolver_other_names_are_refused(world: World) -> None:
    world.resolv_conf.write_text("nameserver 127.0.0.53\n# that is ourselves\n")
    assert await world.code("www.example.org") == "REFUSED"
    assert await world.code("cdn.shop.svc.cluster.local") == "SERVFAIL"
    assert await world.addresses(WEB) == ["10.96.0.20"]


async def test_upstream_timeout_returns_servfail(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pybernetes.services.proxy.dns.forwarder.RESOLVER_TIMEOUT_S", 0.1)
    world.upstream.is_silent = True
    assert await world.code("www.example.org") == "SERVFAIL"


async def test_unreachable_upstream_returns_servfail(world: World) -> None:
    world.resolv_conf.write_text("nameserver 127.0.0.99\n")
    assert await world.code("www.example.org") == "SERVFAIL"


async def test_queries_before_the_first_zone_sync_return_servfail(world: World) -> None:
    world.zone.serial = 0
    assert await world.code(WEB) == "SERVFAIL"


async def test_zone_change_is_visible_to_the_next_query(world: World) -> None:
    assert await world.addresses(WEB) == await world.addresses(WEB) == ["10.96.0.20"]
    world.zone.update([(("shop", "web"), None, ())])
    assert await world.code(WEB) == "NXDOMAIN"


async def test_identical_queries_are_coalesced_up_to_a_limit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pybernetes.services.proxy.dns.forwarder.FORWARDS_MAX", 3)
    responses: asyncio.Queue[bytes] = asyncio.Queue()
    body = bytes(dnslib.DNSRecord.question("www.example.org").pack())[2:]
    for ident in range(4):
        world.server.receive(ident.to_bytes(2) + body, responses.put_nowait, by_tcp=False)
    headers = [dnslib.DNSRecord.parse(await responses.get()).header for _ in range(4)]
    assert {each.id: dnslib.RCODE[each.rcode] for each in headers} == (
        dict.fromkeys(range(3), "NOERROR") | {3: "SERVFAIL"}
    )
    assert world.upstream.queried_names == ["www.example.org."]
    assert await world.addresses("www.example.org") == ["192.0.2.1"]
