"""TCP through the relay behaves like a direct connection: in its handshake, and in a silence.

Each test has a network namespace of its own. Clients and backends use blocking sockets in threads,
and the engine runs in the test's event loop.
"""

import asyncio
import errno
import random
import select
import socket
import struct
import termios
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.core.balancer import Balancer, Load
from pybernetes.services.proxy.core.failures import Failure
from pybernetes.services.proxy.core.outliers import Outliers
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.firewall.nftables import Nftables
from pybernetes.services.proxy.relay import dialer, handshakes, silences, syn_filters
from pybernetes.services.proxy.relay.engine import Engine
from pybernetes.services.proxy.relay.sockets import Network, Place
from pybernetes.services.proxy.relay.wire import Wire, queued_bytes
from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.waiting import eventually

pytestmark = [pytest.mark.needs("root", "ip", "nft")]

SERVICE = ("127.96.0.1", 80)
CLIENT_IP = "127.244.0.9"
PATIENCE_S = 60.0
DELAYED_ACK_S = 0.04


class Relay:
    """An engine with a wire, and the sockets of a test."""

    def __init__(self, sockets: ExitStack) -> None:
        self.sockets = sockets
        self.failures: list[Failure] = []
        self.load = Load()
        self.outliers = Outliers()
        network = Network()
        network.wire = sockets.enter_context(closing(Wire()))
        self.engine = Engine(self.load, self.outliers, connect_timeout_s=0.2, network=network)
        self.engine.report_failure = self.failures.append

    def serve(self, *backends: Backend, address=SERVICE, is_strict=False) -> socket.socket:
        route = Route("default/web", "", Front(*address), backends)
        rng = random.Random(1)
        balancer = Balancer(route, self.load, self.outliers, rng, is_strict=is_strict)
        listener = self.engine.listen(Place(*address))
        self.engine.open(listener, balancer, Place(*address))
        return listener

    def server(self, host="127.244.0.2") -> tuple[socket.socket, Backend]:
        server = self.sockets.enter_context(socket.create_server((host, 0), backlog=4096))
        server.settimeout(PATIENCE_S)
        return server, Backend(*server.getsockname())

    def connect(self, address=SERVICE, timeout_s=PATIENCE_S) -> socket.socket:
        client = socket.create_connection(address, timeout_s, source_address=(CLIENT_IP, 0))
        return self.sockets.enter_context(client)

    def pair(self, server: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Return both ends of a connection that has carried a request and its response."""
        client = self.connect()
        accepted = self.sockets.enter_context(server.accept()[0])
        accepted.settimeout(PATIENCE_S)
        assert_carries_data(client, accepted)
        return client, accepted


@pytest.fixture
async def relay() -> AsyncIterator[Relay]:
    with own_network(), ExitStack() as sockets:
        run("ip", "link", "set", "lo", "up")
        Nftables().commit(firewall.nat(IPv4Network("10.244.0.0/16"), (), keeps_clients=False))
        test_relay = Relay(sockets)
        task = asyncio.ensure_future(test_relay.engine.run())
        yield test_relay
        assert not task.done(), task.exception()
        task.cancel()
        await asyncio.wait([task])


async def in_thread(work, *arguments):
    """Run blocking work in a new thread, which inherits the test's network namespace."""
    with ThreadPoolExecutor(1) as pool:
        return await asyncio.get_running_loop().run_in_executor(pool, work, *arguments)


def assert_carries_data(one: socket.socket, other: socket.socket) -> None:
    one.sendall(b"?")
    assert other.recv(10) == b"?"
    other.sendall(b"!")
    assert one.recv(10) == b"!"


def outcome(address=SERVICE, timeout_s=PATIENCE_S) -> str:
    try:
        socket.create_connection(address, timeout_s).close()
    except TimeoutError:
        return "waits"
    except OSError as error:
        return errno.errorcode[error.errno]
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


def silenced(sock: socket.socket):
    return cut_off(f"tcp port {sock.getsockname()[1]}")


CLOSED = Backend("127.244.0.3", 9)


# -- the handshake


@pytest.mark.core
@pytest.mark.parametrize("is_strict", [False, True])
async def test_connect_has_the_outcome_of_a_direct_one(relay: Relay, is_strict: bool) -> None:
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
            relay.serve(backend, address=service, is_strict=is_strict)
            timeout_s = 0.5 if result == "waits" else PATIENCE_S
            assert await in_thread(outcome, backend, timeout_s) == result
            assert await in_thread(outcome, service, timeout_s) == result


async def test_a_waiting_client_connects_once_its_backend_answers(relay: Relay) -> None:
    server, backend = relay.server()
    relay.serve(backend, is_strict=True)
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
async def test_a_default_relay_hides_a_refusal_and_reports_it(relay: Relay) -> None:
    _, backend = relay.server()
    relay.serve(backend, CLOSED)
    assert {await in_thread(outcome) for _ in range(60)} == {"accepted"}
    assert {(each.backend, each.is_hidden) for each in relay.failures} == {(CLOSED, True)}
    assert 15 <= len(relay.failures) <= 45, "about half would have failed"


@pytest.mark.core
async def test_a_strict_relay_makes_one_attempt_and_reports_each_failure(relay: Relay) -> None:
    _, backend = relay.server()
    relay.serve(backend, CLOSED, is_strict=True)
    outcomes = [await in_thread(outcome) for _ in range(60)]
    assert 15 <= outcomes.count("ECONNREFUSED") == 60 - outcomes.count("accepted") <= 45
    reported = [(each.backend, each.is_hidden) for each in relay.failures]
    assert reported == [(CLOSED, False)] * outcomes.count("ECONNREFUSED")


async def test_a_backend_that_ignores_one_syn_but_accepts_others_is_not_reported(
    relay: Relay, monkeypatch
) -> None:
    monkeypatch.setattr(dialer, "REPORT_SILENCE_S", 3600)
    server, backend = relay.server()
    relay.serve(backend, is_strict=True)
    with cut_off(f"ip addr {backend.address}"):
        delayed = asyncio.ensure_future(in_thread(outcome))
        await eventually(lambda: relay.engine.connections, 1)
        (side,) = relay.engine._sides.values()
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


@pytest.mark.parametrize("is_strict", [False, True])
async def test_only_a_busy_default_listener_stops_holding_and_only_until_a_failure(
    relay: Relay, monkeypatch, is_strict: bool
) -> None:
    monkeypatch.setattr(handshakes, "BUSY_COUNT", 10)
    monkeypatch.setattr(handshakes, "REVIEW_S", 3600)
    server, backend = relay.server()
    relay.serve(backend, is_strict=is_strict)
    for _ in range(20):
        await in_thread(relay.pair, server)
    server.close()
    first = await in_thread(outcome)
    assert first in (["ECONNREFUSED"] if is_strict else ["accepted", "ECONNRESET"])
    await eventually(lambda: len(relay.failures), 1)
    assert await in_thread(outcome) == "ECONNREFUSED"


async def test_a_listener_that_is_no_longer_busy_holds_again(relay: Relay, monkeypatch) -> None:
    monkeypatch.setattr(handshakes, "BUSY_COUNT", 2)
    server, backend = relay.server()
    listener = relay.serve(backend)

    def is_holding() -> bool:
        so_get_filter = 26
        return bool(listener.getsockopt(socket.SOL_SOCKET, so_get_filter, 1024))

    while is_holding():
        await in_thread(relay.pair, server)
    await eventually(is_holding, True)
    server.close()
    assert await in_thread(outcome) == "ECONNREFUSED"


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


# -- silence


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
    return sum(bool(side.doubt and side.doubt.is_silent) for side in relay.engine._sides.values())


def muted_count(relay: Relay) -> int:
    sides = list(relay.engine._sides.values())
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
    await eventually(lambda: sum(map(len, relay.engine._silences._sides_by_ip.values())), 2)
    await eventually(lambda: relay.engine._silences._is_check_scheduled, False)
    ends[survivor].setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1500)
    with silenced(ends[1 - survivor]):
        sent_s = time.monotonic()
        ends[survivor].sendall(b"anyone?")
        relay.engine._turn()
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
    await eventually(lambda: all(side.has_answered_probe for side in relay.engine._sides.values()))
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
    await eventually(lambda: all(side.has_answered_probe for side in relay.engine._sides.values()))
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
    for side in relay.engine._sides.values():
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


async def test_all_connections_to_an_ip_follow_the_first_that_is_probed(
    relay: Relay, monkeypatch
) -> None:
    monkeypatch.setattr(silences, "SWEEP_PROBES_MAX", 2)
    server, backend = relay.server()
    relay.serve(backend)
    count = 150  # at one probe per second, their turns would take longer than a test may wait
    await in_thread(lambda: [relay.pair(server) for _ in range(count)])
    await eventually(lambda: sum(map(len, relay.engine._silences._sides_by_ip.values())), 2 * count)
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
