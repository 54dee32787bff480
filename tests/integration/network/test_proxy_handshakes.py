"""`connect()` through the relay has the outcome of a direct one."""

import asyncio
import errno
import random
import socket
import struct

import pytest

from pybernetes.services.proxy.core.table import Backend
from pybernetes.services.proxy.relay import dialer, handshakes, syn_filters
from tests.support.local_cluster import run
from tests.support.relay_lab import (
    CLIENT_IP,
    CLOSED,
    PATIENCE_S,
    SERVICE,
    Relay,
    cut_off,
    in_thread,
    nft,
    outcome,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root", "ip", "nft")


@pytest.mark.core
async def test_connect_has_the_outcome_of_a_direct_one(relay: Relay) -> None:
    _, listening = relay.server()
    _, silent = relay.server("127.244.0.4")
    run("ip", "route", "add", "unreachable", "192.0.2.1")
    unreachable = Backend("192.0.2.1", 80)
    no_route = Backend("198.51.100.1", 80)
    expected = {
        listening: "accepted",
        CLOSED: "ECONNREFUSED",
        unreachable: "EHOSTUNREACH",
        no_route: "ENETUNREACH",
        silent: "waits",
    }
    with cut_off(f"ip addr {silent.address}"):
        for port, (backend, result) in enumerate(expected.items(), start=100):
            service = (SERVICE[0], port)
            relay.serve(backend, address=service)
            timeout_s = 0.5 if result == "waits" else PATIENCE_S
            assert await in_thread(outcome, backend, timeout_s) == result
            assert await in_thread(outcome, service, timeout_s) == result


async def test_a_waiting_client_connects_once_its_backend_answers(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    with cut_off(f"ip addr {backend.address}"):
        connecting = asyncio.ensure_future(in_thread(relay.pair, server))
        await eventually(lambda: [each.error_number for each in relay.failures], [errno.ETIMEDOUT])
        assert not connecting.done()
    await connecting
    assert relay.engine.connections == 2, "the client's retransmissions have started no other dial"


async def test_what_a_backend_sends_before_the_client_is_accepted_arrives(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    chain = "add chain ip late in { type filter hook input priority 0; }"
    nft(f"add table ip late; {chain}; add rule ip late in ip daddr {CLIENT_IP} drop")
    connecting = asyncio.ensure_future(in_thread(relay.connect))
    with (await in_thread(server.accept))[0] as accepted:
        accepted.sendall(b"220 hello")
    nft("delete table ip late")
    client = await connecting
    assert await in_thread(client.recv, 100) == b"220 hello"
    assert await in_thread(client.recv, 100) == b""


@pytest.mark.core
async def test_the_relay_makes_one_attempt_and_reports_each_failure(relay: Relay) -> None:
    _, backend = relay.server()
    relay.serve(backend, CLOSED)
    outcomes = [await in_thread(outcome) for _ in range(60)]
    assert 15 <= outcomes.count("ECONNREFUSED") == 60 - outcomes.count("accepted") <= 45
    reported = [each.backend for each in relay.failures]
    assert reported == [CLOSED] * outcomes.count("ECONNREFUSED")


async def test_a_backend_that_ignores_one_syn_but_accepts_others_is_not_reported(
    relay: Relay, monkeypatch
) -> None:
    monkeypatch.setattr(dialer, "REPORT_SILENCE_S", 3600)
    server, backend = relay.server()
    relay.serve(backend)
    with cut_off(f"ip addr {backend.address}"):
        delayed = asyncio.ensure_future(in_thread(outcome))
        await eventually(lambda: relay.engine.connections, 1)
        (side,) = relay.engine.sides()
        chain = "add chain ip full in { type filter hook input priority 0; }"
        port = side.sock.getsockname()[1]
        nft(f"add table ip full; {chain}; add rule ip full in tcp sport {port} drop")
    await in_thread(relay.pair, server)
    monkeypatch.setattr(dialer, "REPORT_SILENCE_S", 0)
    await asyncio.wait([delayed], timeout=0.5)  # two of the dialer's checks
    nft("delete table ip full")
    assert await delayed == "accepted"
    assert relay.failures == []


@pytest.mark.parametrize("is_handover", [False, True])
async def test_a_held_syn_does_not_outlive_its_listener(relay: Relay, is_handover: bool) -> None:
    _, backend = relay.server()
    listener = relay.serve(backend)
    with cut_off(f"ip addr {backend.address}"):
        connecting = asyncio.ensure_future(in_thread(outcome))
        await eventually(lambda: relay.engine.connections, 1)
        if is_handover:
            relay.engine.share_listeners(True)
        else:
            relay.engine.close(listener)
        assert relay.engine.connections == 0
        assert await connecting == ("accepted" if is_handover else "ECONNREFUSED")


async def test_a_syn_that_has_passed_dnat_is_held_too(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    chain = "add chain ip moved out { type nat hook output priority -100; }"
    rule = f"ip daddr 127.0.0.7 tcp dport 7 dnat to {SERVICE[0]}:{SERVICE[1]}"
    nft(f"add table ip moved; {chain}; add rule ip moved out {rule}")
    assert await in_thread(outcome, ("127.0.0.7", 7)) == "accepted"
    server.close()
    assert await in_thread(outcome, ("127.0.0.7", 7)) == "ECONNREFUSED"


async def test_a_syn_whose_backend_a_policy_denies_is_dropped_and_resent(relay: Relay) -> None:
    _, backend = relay.server()
    relay.serve(backend)
    relay.engine.network.allows = lambda *_: False
    assert await in_thread(outcome, SERVICE, 0.5) == "waits"
    verdicts = iter([False, True])
    relay.engine.network.allows = lambda *_: next(verdicts)
    assert await in_thread(outcome) == "accepted"


async def test_listeners_on_more_ports_than_the_filter_lists_all_hold(relay: Relay) -> None:
    addresses = [(SERVICE[0], port) for port in range(1000, 1005 + syn_filters.PORTS_MAX)]
    listeners = [relay.serve(CLOSED, address=address) for address in addresses]
    assert await in_thread(lambda: set(map(outcome, addresses))) == {"ECONNREFUSED"}
    for listener in listeners[10:]:
        relay.engine.close(listener)
    assert await in_thread(lambda: set(map(outcome, addresses[:10]))) == {"ECONNREFUSED"}
    assert len(relay.failures) == len(addresses) + 10


async def test_no_syn_is_held_while_listeners_are_shared(relay: Relay) -> None:
    relay.serve(CLOSED)
    relay.engine.share_listeners(True)
    relay.serve(CLOSED, address=("127.96.0.2", 80))
    for address in (SERVICE, ("127.96.0.2", 80)):
        assert await in_thread(outcome, address) in ("accepted", "ECONNRESET")
    relay.engine.share_listeners(False)
    for address in (SERVICE, ("127.96.0.2", 80)):
        assert await in_thread(outcome, address) == "ECONNREFUSED"


@pytest.mark.parametrize("is_backend_silent", [False, True])
async def test_a_flood_of_syns_is_bounded_and_leaves_nothing(
    relay: Relay, monkeypatch, is_backend_silent: bool
) -> None:
    monkeypatch.setattr(handshakes, "HELD_MAX", 50)
    monkeypatch.setattr(dialer, "HANDSHAKE_TIMEOUT_S", 3600)
    _, flooded = relay.server("127.244.0.4")
    server, backend = relay.server()
    relay.serve(flooded, address=("127.96.0.2", 80))
    relay.serve(backend)
    chain = "add chain ip flood in { type filter hook input priority 0; }"
    lost = flooded.address if is_backend_silent else "127.244.0.66"
    nft(f"add table ip flood; {chain}; add rule ip flood in ip daddr {lost} drop")
    for _ in range(500):
        with socket.socket() as client:
            client.setblocking(False)
            client.bind(("127.244.0.66", 0))
            client.connect_ex(("127.96.0.2", 80))
        await asyncio.sleep(0)
        assert relay.engine.connections <= 50
    await eventually(lambda: relay.engine.connections, 50)
    await in_thread(relay.pair, server)
    monkeypatch.setattr(dialer, "HANDSHAKE_TIMEOUT_S", 0)
    nft("delete table ip flood")
    await eventually(lambda: relay.engine.connections, 2)


async def test_malformed_syns_are_ignored(relay: Relay) -> None:
    _, backend = relay.server()
    relay.serve(backend)
    rng = random.Random(1)
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
        for _ in range(300):
            header = struct.pack("!HHIIBB", 5555, SERVICE[1], 1, 0, rng.randrange(256), 2)
            raw.sendto(header + rng.randbytes(rng.randrange(60)), (SERVICE[0], 0))
    assert await in_thread(outcome) == "accepted"
