"""An end that falls silent looks silent through the relay."""

import asyncio
import errno
import select
import socket
import struct
import termios
import time

import pytest

from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.relay import silences
from pybernetes.services.proxy.relay.wire import queued_bytes
from tests.support.relay_lab import (
    DELAYED_ACK_S,
    PATIENCE_S,
    Relay,
    assert_carries_data,
    cut_off,
    in_thread,
    nft,
    silenced,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root", "ip", "nft")


def set_keepalive(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 2)


def error_of(sock: socket.socket) -> str:
    """Wait until a connection ends, and return why."""
    assert select.select([sock], [], [], PATIENCE_S)[0], "it hangs"
    return errno.errorcode.get(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), "none")


def silent_count(relay: Relay) -> int:
    return sum(bool(side.doubt and side.doubt.is_silent) for side in relay.engine.sides())


def muted_count(relay: Relay) -> int:
    sides = relay.engine.sides()
    priorities = [side.sock.getsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY) for side in sides]
    return priorities.count(firewall.MUTED_PRIORITY)


@pytest.mark.core
@pytest.mark.parametrize("survivor", [0, 1], ids=["client", "server"])
async def test_keepalive_finds_a_silent_end(relay: Relay, survivor: int) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    ends = await in_thread(relay.pair, server)
    set_keepalive(ends[survivor])
    with silenced(ends[1 - survivor]):
        assert await in_thread(error_of, ends[survivor]) == "ETIMEDOUT"


@pytest.mark.parametrize("survivor", [0, 1], ids=["client", "server"])
async def test_data_for_an_end_that_has_just_fallen_silent_is_not_acknowledged(
    relay: Relay, survivor: int
) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    ends = await in_thread(relay.pair, server)
    await eventually(lambda: relay.engine.silences.watched_count, 2)
    await eventually(lambda: relay.engine.silences.is_checking, False)
    ends[survivor].setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1500)
    with silenced(ends[1 - survivor]):
        sent_s = time.monotonic()
        ends[survivor].sendall(b"anyone?")
        relay.engine.turn()
        if time.monotonic() - sent_s > DELAYED_ACK_S / 2:
            pytest.skip("this machine is so busy that the kernel's ACK may have come first")
        assert await in_thread(error_of, ends[survivor]) == "ETIMEDOUT"


@pytest.mark.parametrize("silent", [0, 1], ids=["client", "server"])
async def test_a_connection_without_timeouts_outlasts_a_silence(relay: Relay, silent: int) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    ends = await in_thread(relay.pair, server)
    with silenced(ends[silent]):
        ends[1 - silent].sendall(b"before")
        await eventually(lambda: silent_count(relay), 1)
        ends[1 - silent].sendall(b"during")
    assert await in_thread(ends[silent].makefile("rb").read, 12) == b"beforeduring"
    await in_thread(assert_carries_data, *ends)
    assert muted_count(relay) == 0


@pytest.mark.parametrize("is_half_closed", [False, True])
@pytest.mark.parametrize("ignores_probes", [False, True])
async def test_probes_do_not_disturb_a_healthy_connection(
    relay: Relay, monkeypatch, is_half_closed: bool, ignores_probes: bool
) -> None:
    if ignores_probes:  # as a system does that requires TCP's timestamp option
        chain = "add chain ip picky in { type filter hook input priority 0; }"
        nft(f"add table ip picky; {chain}; add rule ip picky in ip length 41 drop")
    monkeypatch.setattr(silences, "SWEEP_S", 0.1)
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    set_keepalive(client)
    if is_half_closed:
        client.shutdown(socket.SHUT_WR)
        assert await in_thread(accepted.recv, 1) == b""

    def scenario() -> None:
        for number in range(2):
            assert select.select([client], [], [], 2.0)[0] == [], "no probe's byte is delivered"
            assert muted_count(relay) == 0
            accepted.sendall(b"%d" % number)
            assert client.recv(10) == b"%d" % number

    await in_thread(scenario)


async def test_a_client_can_close_after_its_server_has_closed_and_vanished(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    await eventually(lambda: all(side.has_answered_probe for side in relay.engine.sides()))
    accepted.close()
    assert await in_thread(client.recv, 1) == b""
    with cut_off(f"ip addr {backend.address}"):
        await eventually(lambda: silent_count(relay), 1)
        client.close()
        await eventually(lambda: relay.engine.connections, 0)


async def test_a_slow_client_gets_the_response_of_a_server_that_has_vanished_since(
    relay: Relay, monkeypatch
) -> None:
    monkeypatch.setattr(silences, "SWEEP_S", 0.1)
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    await eventually(lambda: all(side.has_answered_probe for side in relay.engine.sides()))
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    response = bytes(200_000)
    await in_thread(accepted.sendall, response)
    accepted.shutdown(socket.SHUT_WR)
    await eventually(lambda: queued_bytes(accepted, termios.TIOCOUTQ), 0)
    with cut_off(f"ip addr {backend.address}"):
        await asyncio.sleep(2 * silences.PROBES_MAX * silences.REPEAT_S)  # the client is slow
        assert await in_thread(client.makefile("rb").read) == response


async def test_a_listener_can_reopen_beside_its_probed_connections(relay: Relay) -> None:
    server, backend = relay.server()
    listener = relay.serve(backend)
    await in_thread(relay.pair, server)
    for side in relay.engine.sides():
        relay.engine.network.wire.probe(side.sock)
    relay.engine.close(listener)
    relay.serve(backend)
    await in_thread(relay.pair, server)


async def test_an_idle_client_does_not_learn_that_its_server_has_rebooted(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    with silenced(accepted):
        await eventually(lambda: muted_count(relay), 1)
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        accepted.close()
    await eventually(lambda: relay.engine.connections, 0)
    assert select.select([client], [], [], 0)[0] == []
    client.sendall(b"?")
    assert await in_thread(error_of, client) == "ECONNRESET"


async def test_a_client_that_writes_right_after_its_servers_reboot_is_reset(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    with silenced(accepted):
        await eventually(lambda: silent_count(relay), 1)
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        accepted.close()
    client.sendall(b"?")
    assert await in_thread(error_of, client) == "ECONNRESET"


async def test_all_connections_to_an_ip_follow_the_first_that_is_probed(
    relay: Relay, monkeypatch
) -> None:
    monkeypatch.setattr(silences, "SWEEP_PROBES_MAX", 2)
    server, backend = relay.server()
    relay.serve(backend)
    count = 150  # at one probe per second, their turns would take longer than a test may wait
    await in_thread(lambda: [relay.pair(server) for _ in range(count)])
    await eventually(lambda: relay.engine.silences.watched_count, 2 * count)
    started_s = time.monotonic()
    with cut_off(f"ip addr {backend.address}"):
        await eventually(lambda: muted_count(relay), count)
    await eventually(lambda: muted_count(relay), 0)
    assert time.monotonic() - started_s < count / 2


async def test_a_connection_is_reset_after_the_longest_silence(relay: Relay, monkeypatch) -> None:
    monkeypatch.setattr(silences, "SILENCE_MAX_S", 1)
    server, backend = relay.server()
    relay.serve(backend)
    client, accepted = await in_thread(relay.pair, server)
    with silenced(accepted):
        assert await in_thread(error_of, client) == "ECONNRESET"
    await eventually(lambda: relay.engine.connections, 0)
