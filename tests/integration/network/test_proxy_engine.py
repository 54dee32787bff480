"""The TCP proxy engine on real sockets. It must be transparent to clients and backends.

Clients and backends use blocking sockets in threads. The engine runs in the test's event loop.
"""

import asyncio
import hashlib
import os
import random
import socket
import struct
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.relay.engine import Engine
from pybernetes.services.proxy.relay.listeners import Listeners
from pybernetes.services.proxy.relay.pipes import PIPE_BYTES
from pybernetes.services.proxy.relay.sockets import listening_socket
from pybernetes.services.proxy.relay.streams import BUFFER_BYTES
from tests.support.waiting import eventually

SOCKET_TIMEOUT_S = 8.0
CHECK_S = 0.2

Handler = Callable[[socket.socket], None]


class Proxy:
    """A proxy engine in front of backends that the tests start."""

    def __init__(self) -> None:
        self.engine = Engine(check_s=CHECK_S)
        self.balancer = Balancer(self.route(), random.Random(1))
        self.sock = listening_socket("127.0.0.1", 0)
        self.address = self.sock.getsockname()
        self.engine.open(self.sock, self.balancer)

    def route(self, *backends: Backend) -> Route:
        return Route("default/web", "", Front("127.0.0.1", 1), backends)

    def send_to(self, *backends: Backend) -> None:
        self.balancer.swap(self.route(*backends))

    def client(self) -> socket.socket:
        sock = socket.create_connection(self.address, timeout=SOCKET_TIMEOUT_S)
        sock.settimeout(SOCKET_TIMEOUT_S)
        return sock


@pytest.fixture
async def proxy() -> AsyncIterator[Proxy]:
    test_proxy = Proxy()
    task = asyncio.ensure_future(test_proxy.engine.run())
    yield test_proxy
    assert not task.done(), task.exception()
    task.cancel()
    await asyncio.wait([task])
    assert test_proxy.engine.connections == 0


class Server:
    """One backend that serves one connection."""

    def __init__(self, handler: Handler) -> None:
        self.errors: list[BaseException] = []
        self.sock = socket.create_server(("127.0.0.1", 0))
        self.sock.settimeout(SOCKET_TIMEOUT_S)
        self.backend = Backend(*self.sock.getsockname())
        self.thread = threading.Thread(target=self._serve, args=(handler,))
        self.thread.start()

    def _serve(self, handler: Handler) -> None:
        try:
            connection, _ = self.sock.accept()
            with connection:
                connection.settimeout(SOCKET_TIMEOUT_S)
                handler(connection)
        except OSError as error:
            self.errors.append(error)


@contextmanager
def serving(proxy: Proxy, handler: Handler) -> Iterator[Server]:
    server = Server(handler)
    proxy.send_to(server.backend)
    try:
        yield server
    finally:
        server.thread.join(SOCKET_TIMEOUT_S)
        server.sock.close()


def read_all(sock: socket.socket) -> bytes:
    received = bytearray()
    while chunk := sock.recv(65_536):
        received += chunk
    return bytes(received)


def reset(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


@pytest.mark.quick
async def test_half_closed_client_still_receives_the_response(proxy: Proxy) -> None:
    sent = os.urandom(3_000_000)

    def handler(sock: socket.socket) -> None:
        sock.sendall(hashlib.sha256(read_all(sock)).digest())

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            client.sendall(sent)
            client.shutdown(socket.SHUT_WR)
            assert read_all(client) == hashlib.sha256(sent).digest()

    await asyncio.to_thread(scenario)


async def test_half_closed_server_still_receives_client_data(proxy: Proxy) -> None:
    received_sizes: list[int] = []

    def handler(sock: socket.socket) -> None:
        sock.sendall(b"bye")
        sock.shutdown(socket.SHUT_WR)
        received_sizes.append(len(read_all(sock)))

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            assert read_all(client) == b"bye"
            client.sendall(b"z" * 1_000_000)
            client.shutdown(socket.SHUT_WR)
        assert received_sizes == [1_000_000]

    await asyncio.to_thread(scenario)


async def test_server_may_send_first(proxy: Proxy) -> None:
    def handler(sock: socket.socket) -> None:
        sock.sendall(b"220 hello")
        assert sock.recv(10) == b"QUIT"

    def scenario() -> None:
        with serving(proxy, handler) as server, proxy.client() as client:
            assert client.recv(100) == b"220 hello"
            client.sendall(b"QUIT")
        assert not server.errors

    await asyncio.to_thread(scenario)


async def test_a_clients_reset_reaches_the_server(proxy: Proxy) -> None:
    def handler(sock: socket.socket) -> None:
        assert sock.recv(10) == b"x"
        sock.sendall(b"y")
        sock.recv(10)

    def scenario() -> None:
        with serving(proxy, handler) as server:
            client = proxy.client()
            client.sendall(b"x")
            assert client.recv(10) == b"y"
            reset(client)
        assert [type(error) for error in server.errors] == [ConnectionResetError]

    await asyncio.to_thread(scenario)


async def test_server_reset_reaches_the_client_after_pending_data(proxy: Proxy) -> None:
    def handler(sock: socket.socket) -> None:
        assert sock.recv(1) == b"x"  # closing with unread data sends a reset
        sock.sendall(b"413 too large")

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            client.sendall(b"x" * 100_000)
            assert client.recv(100) == b"413 too large"
            with pytest.raises(ConnectionResetError):
                client.recv(1)

    await asyncio.to_thread(scenario)


async def test_a_reset_of_an_idle_connection_reaches_the_client(proxy: Proxy) -> None:
    def handler(sock: socket.socket) -> None:
        assert sock.recv(10) == b"x"
        reset(sock)

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            client.sendall(b"x")
            with pytest.raises(ConnectionResetError):
                client.recv(10)

    await asyncio.to_thread(scenario)


async def test_slow_reader_receives_all_data(proxy: Proxy) -> None:
    sent = os.urandom(1 << 20) * 24
    pause = threading.Event()

    def scenario() -> None:
        rng = random.Random(3)
        with serving(proxy, lambda sock: sock.sendall(sent)), proxy.client() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
            digest = hashlib.sha256()
            while chunk := client.recv(rng.choice([100, 4_096, 70_000, 400_000])):
                digest.update(chunk)
                if rng.random() < 0.02:
                    pause.wait(0.002)  # never set: simulates a busy reader
            assert digest.digest() == hashlib.sha256(sent).digest()

    await asyncio.to_thread(scenario)


async def test_full_duplex_transfer_loses_no_bytes(proxy: Proxy) -> None:
    sent = os.urandom(1 << 20) * 16

    def handler(sock: socket.socket) -> None:
        while chunk := sock.recv(100_000):
            sock.sendall(chunk)

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            received: list[bytes] = []
            reader = threading.Thread(target=lambda: received.append(read_all(client)))
            reader.start()
            client.sendall(sent)
            client.shutdown(socket.SHUT_WR)
            reader.join(SOCKET_TIMEOUT_S)
            assert received == [sent]

    await asyncio.to_thread(scenario)


async def test_stalled_reader_applies_backpressure_to_the_writer(proxy: Proxy) -> None:
    buffered: Future[int] = Future()
    # Linux grows each buffer of both connections up to these limits, most of all under load.
    limits = (Path(f"/proc/sys/net/ipv4/tcp_{each}mem").read_text().split()[-1] for each in "rw")
    buffered_max = 2 * sum(map(int, limits)) + BUFFER_BYTES + PIPE_BYTES

    def handler(sock: socket.socket) -> None:
        total = sock.send(b"x")
        sock.settimeout(0.5)
        with suppress(TimeoutError):
            while total <= buffered_max:
                total += sock.send(b"x" * 65_536)
        buffered.set_result(total)

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            assert client.recv(1) == b"x"
            assert buffered.result() <= buffered_max
            rest = len(read_all(client))
        assert rest + 1 == buffered.result()

    await asyncio.to_thread(scenario)


def connect_and_read(proxy: Proxy) -> bytes:
    """Connect and read; a reset may come at either step."""
    with proxy.client() as client:
        return client.recv(10)


def closed_backend() -> Backend:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        return Backend(*sock.getsockname())


async def test_an_accepted_client_gets_a_choice_for_each_syn_that_it_would_have_resent(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    verdicts = iter([False, False, True])
    monkeypatch.setattr(proxy.engine.network, "allows", lambda *_: next(verdicts))
    with serving(proxy, lambda sock: sock.sendall(b"hello")):
        assert await asyncio.to_thread(connect_and_read, proxy) == b"hello"


async def test_a_backend_is_shown_as_failed_until_it_accepts(proxy: Proxy) -> None:
    backend = closed_backend()
    proxy.send_to(backend)
    with pytest.raises(ConnectionResetError):
        await asyncio.to_thread(connect_and_read, proxy)
    assert proxy.engine.failed_backends == {backend}
    with socket.create_server(backend), proxy.client():
        await eventually(lambda: proxy.engine.failed_backends, set())


async def test_client_is_reset_if_no_backend_is_reachable(proxy: Proxy) -> None:
    def scenario() -> None:
        for backends in ([], [closed_backend(), closed_backend()]):
            proxy.send_to(*backends)
            with pytest.raises(ConnectionResetError):
                connect_and_read(proxy)

    await asyncio.to_thread(scenario)


async def test_open_connections_survive_the_removal_of_their_backend(proxy: Proxy) -> None:
    def handler(sock: socket.socket) -> None:
        while chunk := sock.recv(100):
            sock.sendall(chunk)

    def scenario() -> None:
        with serving(proxy, handler), proxy.client() as client:
            client.sendall(b"before")
            assert client.recv(10) == b"before"
            proxy.send_to()
            client.sendall(b"after")
            assert client.recv(10) == b"after"
            with pytest.raises(ConnectionResetError):
                connect_and_read(proxy)

    await asyncio.to_thread(scenario)


async def test_drain_refuses_new_connections_and_waits_for_open_ones(proxy: Proxy) -> None:
    greeted = threading.Event()
    resume = threading.Event()

    def handler(sock: socket.socket) -> None:
        assert sock.recv(1) == b"x"
        greeted.set()
        resume.wait(SOCKET_TIMEOUT_S)
        sock.sendall(b"done")

    server = Server(handler)
    proxy.send_to(server.backend)
    client = await asyncio.to_thread(proxy.client)
    client.sendall(b"x")
    await asyncio.to_thread(greeted.wait, SOCKET_TIMEOUT_S)
    drained = asyncio.ensure_future(proxy.engine.drain())
    await asyncio.sleep(0)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.to_thread(proxy.client)
    assert not drained.done()
    resume.set()
    assert await asyncio.to_thread(read_all, client) == b"done"
    client.close()
    await asyncio.wait_for(drained, SOCKET_TIMEOUT_S)
    server.thread.join(SOCKET_TIMEOUT_S)
    server.sock.close()


@pytest.mark.parametrize("backlog", [512, 100])
async def test_connection_burst_is_served_at_any_backlog_without_leaks(
    proxy: Proxy, backlog: int
) -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.read(100))
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", 0, backlog=backlog)
    proxy.send_to(Backend(*server.sockets[0].getsockname()))

    async def round_trip(number: int) -> None:
        reader, writer = await asyncio.open_connection(*proxy.address)
        writer.write(b"%d" % number)
        assert await reader.read() == b"%d" % number
        writer.close()
        await writer.wait_closed()

    async with asyncio.TaskGroup() as tasks:
        for number in range(300):
            tasks.create_task(round_trip(number))
    server.close()
    await server.wait_closed()
    await eventually(lambda: proxy.engine.connections, 0)


async def test_the_addresses_of_a_service_port_share_session_affinity(proxy: Proxy) -> None:
    listeners = Listeners(proxy.engine, random.Random(1), print)
    backends = tuple(Backend(f"10.244.1.{host}", 80) for host in range(2, 200))
    services = {Front(*closed_backend()): name for name in ("shop/web", "shop/web", "shop/other")}
    listeners.apply(
        {front: Route(name, "", front, backends, affinity_s=60) for front, name in services.items()}
    )
    first, second, other = (listeners.balancer_of(front).pick("10.1.1.1", 0) for front in services)
    assert first == second != other


async def test_listeners_follow_the_table_and_retry_a_port_in_use(proxy: Proxy) -> None:
    reports: list[tuple[str, int]] = []
    listeners = Listeners(
        proxy.engine,
        random.Random(1),
        lambda route, error: reports.append((route.service, route.front.port)),
    )
    holder = socket.create_server(("127.0.0.1", 0))
    occupied = Front(*holder.getsockname())
    free = Front(*closed_backend())

    async def reachable(front: Front) -> bool:
        try:
            _, writer = await asyncio.open_connection(front.address, front.port)
        except ConnectionRefusedError:
            return False
        writer.close()
        return True

    def routes(*fronts: Front, port: int = 9) -> dict[Front, Route]:
        backends = (Backend("127.0.0.1", port),)
        return {front: Route("shop/web", "http", front, backends) for front in fronts}

    listeners.apply(routes(occupied, free))
    assert reports == [("shop/web", occupied.port)]
    assert await reachable(free)
    listeners.apply(routes(occupied, free, port=10))
    assert len(reports) == 1
    assert listeners.unbound == {occupied}
    holder.close()
    listeners.apply({free: None})
    await eventually(lambda: listeners.unbound, set())  # a timer retries
    assert await reachable(occupied)
    assert not await reachable(free)
    listeners.apply({occupied: Route("shop/web", "http", occupied, ())})
    assert not await reachable(occupied)
    listeners.stop()


async def test_a_listener_can_be_removed_after_a_drain(proxy: Proxy) -> None:
    sock = socket.create_server(("127.0.0.1", 0))
    sock.setblocking(False)
    proxy.engine.open_transparent(sock, lambda _: pytest.fail("no client connects"))
    await proxy.engine.drain()
    proxy.engine.close(sock)
    assert sock.fileno() == -1
