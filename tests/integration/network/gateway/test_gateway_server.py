"""The gateway's ports, TLS, backend pools and rollouts."""

import asyncio
import errno
import socket
import ssl
from contextlib import suppress

import pytest

from pybernetes.component.metrics import exposition
from pybernetes.services.proxy.core.gateway.model import Listener, Match, VirtualHost
from pybernetes.services.proxy.core.table import Backend
from pybernetes.testing.ports import free_port
from tests.support.gateway_lab import (
    GET,
    HOST,
    OK,
    Lab,
    ScriptedBackend,
    Wire,
    certificate,
    client_context,
    gateway_lab,
    rule,
    target,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.quick

POST = b"POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: 2\r\n\r\nhi"


def terminating(hostname: str, name: str) -> Listener:
    hosts = (VirtualHost(hostname="", rules=(rule(status=418),)),)
    return Listener(hostname=hostname, hosts=hosts, certificates=(("", certificate(name)),))


async def pooled(client: Wire, backend: ScriptedBackend) -> Wire:
    """Make one request, and return the backend's end of the pooled connection."""
    client.send(GET)
    wire, _, _ = await backend.request()
    wire.send(OK)
    assert await client.status() == 200
    return wire


async def test_a_port_in_use_is_reported_and_bound_later() -> None:
    async with gateway_lab() as lab:
        with socket.create_server(lab.address):
            lab.serve()
            lab.serve(rule(status=418))
            ((owner, address, error),) = lab.reports
        assert (owner, address, error and error.errno) == ("test", lab.address, errno.EADDRINUSE)
        await eventually(lambda: lab.reports[1:] == [("test", lab.address, None)])
        assert await (await lab.client(GET)).status() == 418


async def test_open_connections_use_new_rules_and_drain_on_port_removal(lab: Lab) -> None:
    backend = await lab.backend()
    idle = await lab.client()
    busy = await lab.client()
    wire = await pooled(idle, backend)
    busy.send(GET)
    await wire.message()
    lab.serve(rule(status=418))
    idle.send(GET)
    assert await idle.status() == 418
    lab.server.apply("test", [])
    assert await idle.rest() == b""
    with pytest.raises(ConnectionRefusedError):
        await lab.client()
    wire.send(OK)
    assert await busy.rest() == OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")


async def test_invalid_regex_does_not_affect_other_routes(lab: Lab) -> None:
    broken = rule(match=Match(path="/(", path_type="regex"))
    hosts = VirtualHost(hostname="shop", rules=(broken,)), VirtualHost(hostname="")
    lab.listen(Listener(hosts=hosts))
    client = await lab.client(GET + GET.replace(b"shop", b"other"))
    assert [await client.status(), await client.status()] == [500, 404]


async def test_sni_selects_the_certificate_and_a_misdirected_request_is_421(lab: Lab) -> None:
    lab.listen(terminating("shop", "old"), terminating("*.example", "wild"), is_tls=True)
    wild = await lab.client(server_hostname="a.example")
    for host, status in ((b"b.example", 418), (b"shop", 421), (b"other", 404)):
        wild.send(GET.replace(b"shop", host))
        assert await wild.status() == status
    old = await lab.client(server_hostname="shop")
    lab.listen(terminating("shop", "new"), is_tls=True)
    new = await lab.client(server_hostname="shop")
    assert [each.peer_name for each in (wild, old, new)] == ["wild", "old", "new"]
    old.send(GET)
    assert await old.status() == 418
    with pytest.raises(ConnectionError):
        await lab.client(server_hostname="unknown")
    assert await (await lab.client(GET)).rest() == b""


async def test_fragmented_client_hello_is_accepted_and_truncated_is_closed() -> None:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        client_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="db").do_handshake()
    hello = outgoing.read()
    async with gateway_lab(handshake_s=3_600) as lab:
        lab.listen(Listener(passthrough=(("db", (target(),)),)), is_tls=True)
        backend = await lab.backend()
        client = await lab.client(hello[:3])
        for chunk in (hello[3:50], hello[50:]):
            truncated = await lab.client(hello[:60])
            truncated.writer.write_eof()
            assert await truncated.rest() == b""
            client.send(chunk)
        wire = await backend.accepted.get()
        assert await wire.reader.readexactly(len(hello)) == hello
        client.send(b"!")
        assert await wire.reader.readexactly(1) == b"!"
    async with gateway_lab(handshake_s=0.05) as lab:
        lab.listen(is_tls=True)
        assert await (await lab.client(hello[:60])).rest() == b""


async def test_tls_is_passed_through_or_terminated_for_a_tls_route(lab: Lab) -> None:
    secure = await lab.backend("", tls_name="backend")
    plain = await lab.backend("plain")
    await lab.endpoints("web", free_port(), secure.port)
    lab.listen(
        Listener(hostname="*.through", passthrough=(("a.through", (target(),)),)),
        Listener(
            hostname="ended",
            certificates=(("", certificate("gateway")),),
            passthrough=(("", (target("plain"),)),),
        ),
        is_tls=True,
    )
    for name, backend, cert_name in (("a.through", secure, "backend"), ("ended", plain, "gateway")):
        client = await lab.client(b"ping", server_hostname=name)
        wire = await backend.accepted.get()
        assert (client.peer_name, await wire.reader.readexactly(4)) == (cert_name, b"ping")
        wire.send(b"pong")
        wire.writer.close()
        assert await client.rest() == b"pong"
        await eventually(lambda: not lab.load.of(Backend(HOST, backend.port)))  # noqa: B023
    with pytest.raises(ConnectionError):
        await lab.client(server_hostname="b.through")


async def test_https_backend_is_pooled_and_reconnected(lab: Lab) -> None:
    lab.serve(rule(targets=(target(protocol="https"),)))
    backend = await lab.backend(tls_name="backend")
    client = await lab.client()
    wire = await pooled(client, backend)
    client.send(GET)
    await wire.message()
    wire.writer.close()
    (await backend.request())[0].send(OK)
    assert await client.status() == 200


async def test_a_refused_connection_is_retried_on_another_endpoint(lab: Lab) -> None:
    backend = await lab.backend("")
    dead = [free_port() for _ in range(3)]
    await lab.endpoints("web", *dead)
    client = await lab.client(POST)
    assert await client.status() == 502
    await lab.endpoints("web", *[free_port() for _ in range(3)], backend.port)
    client.send(POST)
    wire, _, body = await backend.request()
    wire.send(OK)
    assert (body, await client.status()) == (b"hi", 200)


async def test_an_invalid_or_looping_endpoint_fails_only_its_own_requests(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client()
    await pooled(client, backend)
    for port, status in ((70_000, 503), (lab.address[1], 502)):
        await lab.endpoints("web", port)
        client.send(GET)
        assert await client.status() == status
    assert b"gateway_connections 1.0" in exposition(lab.server.metrics())
    await lab.endpoints("web", backend.port)
    await pooled(client, backend)


async def test_websocket_is_tunnelled_over_tls(lab: Lab) -> None:
    hosts = (VirtualHost(hostname="", rules=(rule(),)),)
    lab.listen(Listener(hosts=hosts, certificates=(("", certificate("shop")),)), is_tls=True)
    backend = await lab.backend()
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    client = await lab.client(GET[:-2] + upgrade, server_hostname="shop")
    wire, _, _ = await backend.request()
    wire.send(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade + b"hello")
    assert await client.status() == 101
    client.send(b"hi")
    assert await client.reader.readexactly(5) == b"hello"
    client.writer.close()
    assert await wire.rest() == b"hi"


async def test_only_safe_requests_are_retried_if_a_pooled_connection_closes(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client()
    wire = await pooled(client, backend)
    client.send(GET)
    await wire.message()
    wire.writer.close()
    wire, _, _ = await backend.request()
    wire.send(OK)
    assert await client.status() == 200
    client.send(POST)  # the gateway forwards this before it notices the close
    with wire.writer.get_extra_info("socket").dup() as sock:
        sock.shutdown(socket.SHUT_RDWR)
    wire, _, body = await backend.request()
    wire.send(OK)
    assert (body, await client.status()) == (b"hi", 200)
    client.send(POST)
    await wire.message()  # the backend may have processed this request
    wire.writer.close()
    assert await client.status() == 502
    assert backend.accepted.empty()


async def test_connections_to_a_removed_endpoint_are_closed_after_their_requests(lab: Lab) -> None:
    old = await lab.backend()
    first = await lab.client(GET)
    second = await lab.client()
    busy, _, _ = await old.request()
    idle = await pooled(second, old)
    new = await lab.backend()
    assert await idle.rest() == b""
    busy.send(OK)
    assert (await first.status(), await busy.rest()) == (200, b"")
    await pooled(first, new)
    assert lab.load.of(Backend(HOST, old.port)) == lab.load.of(Backend(HOST, new.port)) == 0


async def test_network_policies_apply_to_pooled_connections(lab: Lab) -> None:
    backend = await lab.backend()
    client = await lab.client()
    await pooled(client, backend)
    denied = (HOST, Backend(HOST, backend.port), "TCP", True)
    lab.network.allows = lambda *args: args != denied
    client.send(GET)
    assert await client.status() == 403


async def test_a_rollout_under_load_fails_no_request(lab: Lab) -> None:
    statuses: list[int] = []

    async def respond(wire: Wire) -> None:
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while await wire.message():
                wire.send(OK)

    async def pod(backend: ScriptedBackend) -> None:
        wires: list[Wire] = []
        try:
            while True:
                wires.append(await backend.accepted.get())
                tasks.create_task(respond(wires[-1]))
        finally:
            backend.server.close()
            while not backend.accepted.empty():
                wires.append(backend.accepted.get_nowait())
            for wire in wires:
                wire.writer.transport.abort()

    async def load() -> None:
        client = await lab.client()
        while True:
            client.send(GET)
            statuses.append(await client.status())

    async with asyncio.TaskGroup() as tasks:
        backends = [await lab.backend()]
        running = [tasks.create_task(pod(backends[0]))]
        clients = [tasks.create_task(load()) for _ in range(8)]
        for step in range(1, 5):
            backends.append(await lab.backend(""))
            running.append(tasks.create_task(pod(backends[-1])))
            await lab.endpoints("web", backends[-2].port, backends[-1].port)
            running[-2].cancel()  # the pod exits before its endpoint is removed
            await eventually(lambda: len(statuses) > step * 100)  # noqa: B023
            await lab.endpoints("web", backends[-1].port)
        for task in (*clients, *running):
            task.cancel()
    assert set(statuses) == {200}
