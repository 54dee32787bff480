"""The proxy as a separate process, against a fake API server."""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import dnslib
import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.api.core_v1 import Event, Node, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.rpc.routes.v1_pb2 import ListRoutesRequest, Route
from pybernetes.rpc.routes.v1_pb2_grpc import RoutesStub
from pybernetes.rules import host_ports
from pybernetes.rules.host_ports import Claim
from pybernetes.services.proxy.network import anyip
from pybernetes.testing.ports import free_port
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

CLUSTER_IP = "127.96.77.20"
NODE_IP = "127.244.77.1"
DNS_IP = "127.96.77.10"
WAIT_S = 30.0


class Proxy:
    """A proxy process, with helpers to query its health and DNS."""

    def __init__(self, fake: FakeObjects, data_dir: Path, *flags: str) -> None:
        self.port = free_port()
        self.listen = f"127.0.0.1:{free_port()}"
        self.dns_port = free_port()
        self._data_dir = data_dir
        self._flags = [
            f"--listen={self.listen}",
            f"--apiserver={fake.target}",
            "--service-cidr=127.96.0.0/16",
            f"--dns-address={DNS_IP}",
            f"--dns-port={self.dns_port}",
            f"--data-dir={data_dir}",
            *flags,
        ]
        self.process: asyncio.subprocess.Process | None = None

    async def start(self, stderr: Any = None) -> None:
        self.process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "pybernetes.services.proxy", *self._flags, stderr=stderr
        )

    async def end(self, number: signal.Signals) -> int:
        assert self.process is not None
        self.process.send_signal(number)
        return await asyncio.wait_for(self.process.wait(), WAIT_S)

    async def serving(self, within_s: float = WAIT_S) -> None:
        """Wait until the health service reports SERVING."""
        async with asyncio.timeout(within_s), grpc.aio.insecure_channel(self.listen) as channel:
            stub = health_pb2_grpc.HealthStub(channel)
            request = health_pb2.HealthCheckRequest()
            async for response in stub.Watch(request, wait_for_ready=True, timeout=within_s):
                if response.status == health_pb2.HealthCheckResponse.SERVING:
                    return

    async def health(self) -> int:
        """Return the first response of the health service."""
        async with grpc.aio.insecure_channel(self.listen) as channel:
            check = health_pb2_grpc.HealthStub(channel).Check
            request = health_pb2.HealthCheckRequest()
            return (await check(request, wait_for_ready=True, timeout=WAIT_S)).status

    async def has_saved(self) -> bool:
        """Return whether a table with a backend has been saved to disk."""
        saved = self._data_dir / "table.json"
        return saved.exists() and b"127.0.0.1" in saved.read_bytes()

    def resolve(self, name: str, server: str = DNS_IP) -> list[str]:
        """Resolve a name over TCP, which fails at once if no server is listening."""
        question = dnslib.DNSRecord.question(name)
        response = dnslib.DNSRecord.parse(
            question.send(server, self.dns_port, tcp=True, timeout=WAIT_S)
        )
        return [str(record.rdata) for record in response.rr]


@asynccontextmanager
async def backend(name: bytes) -> AsyncIterator[tuple[str, int]]:
    """Run a backend that sends its name and closes the connection after the client does."""

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(name)
        await reader.read()
        writer.close()

    server = await asyncio.start_server(greet, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()
    finally:
        server.close()


async def greeting(address: str, port: int) -> bytes:
    """Return the name of the backend that responds, or b"" if the connection is refused or
    reset.
    """
    try:
        reader, writer = await asyncio.open_connection(address, port)
    except OSError:
        return b""
    try:
        return await asyncio.wait_for(reader.read(10), WAIT_S)
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


async def wait_for_reply(address: str, port: int, expected: bytes) -> None:
    async def is_expected() -> bool:
        return await greeting(address, port) == expected

    await eventually(is_expected)


def put_service(fake: FakeObjects, port: int, node_port: int, **more: Any) -> None:
    spec = {
        "type": "NodePort",
        "clusterIP": CLUSTER_IP,
        "ports": [{"name": "http", "port": port, "nodePort": node_port, "protocol": "TCP"}],
    }
    fake.put(Service, {"metadata": {"name": "web"}, "spec": spec | more}, "shop")


def put_endpoints(fake: FakeObjects, *pods: tuple[str, int]) -> None:
    labels = {"kubernetes.io/service-name": "web"}
    manifest: dict[str, Any] = {
        "metadata": {"name": "web-a", "labels": labels},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [pod[0]], "conditions": {"ready": True}} for pod in pods],
        "ports": [{"name": "http", "port": pods[0][1] if pods else 1, "protocol": "TCP"}],
    }
    fake.put(EndpointSlice, manifest, "shop")


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        addresses = [{"type": "InternalIP", "address": NODE_IP}]
        server.put(Node, {"metadata": {"name": "node-1"}, "status": {"addresses": addresses}})
        yield server


@pytest.fixture
async def proxy(fake: FakeObjects, tmp_path: Path) -> AsyncIterator[Proxy]:
    process = Proxy(fake, tmp_path / "proxy")
    await process.start()
    yield process
    if process.process is not None and process.process.returncode is None:
        await process.end(signal.SIGKILL)


async def test_service_is_reachable_by_cluster_ip_node_port_and_dns(
    fake: FakeObjects, proxy: Proxy
) -> None:
    node_port = free_port()
    async with backend(b"pod-1") as one, backend(b"pod-2") as two:
        put_service(fake, proxy.port, node_port)
        put_endpoints(fake, one)
        await proxy.serving()
        for address, port in (
            (CLUSTER_IP, proxy.port),
            (NODE_IP, node_port),
            ("127.0.0.1", node_port),
        ):
            assert await greeting(address, port) == b"pod-1"
        response = await asyncio.to_thread(proxy.resolve, "web.shop.svc.cluster.local")
        assert response == [CLUSTER_IP]

        put_endpoints(fake, two)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-2")
        put_endpoints(fake)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"")
        put_endpoints(fake, one)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")
        fake.remove(Service, "web", "shop")
        await wait_for_reply(CLUSTER_IP, proxy.port, b"")
        assert await asyncio.to_thread(proxy.resolve, "web.shop.svc.cluster.local") == []
    assert await proxy.end(signal.SIGTERM) == 0


async def test_saved_table_is_served_while_the_api_server_is_down(
    fake: FakeObjects, proxy: Proxy
) -> None:
    async with backend(b"pod-1") as one, backend(b"pod-2") as two:
        put_service(fake, proxy.port, free_port())
        put_endpoints(fake, one)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")
        await eventually(proxy.has_saved)
        await fake.stop()
        assert await greeting(CLUSTER_IP, proxy.port) == b"pod-1"
        assert await proxy.end(signal.SIGKILL) == -signal.SIGKILL
        await proxy.start()
        assert await proxy.health() == health_pb2.HealthCheckResponse.NOT_SERVING
        assert await greeting(CLUSTER_IP, proxy.port) == b"pod-1"
        response = await asyncio.to_thread(proxy.resolve, "web.shop.svc.cluster.local")
        assert response == [CLUSTER_IP]
        put_endpoints(fake, two)
        await fake.start()
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-2")
        await proxy.serving()


async def test_a_truncated_table_and_a_full_disk_do_not_stop_the_proxy(
    fake: FakeObjects, tmp_path: Path
) -> None:
    proxy = Proxy(fake, tmp_path)
    (tmp_path / "table.json").write_text('{"services": [{"meta')
    (tmp_path / "table.json.partial").symlink_to("/dev/full")  # the first write gets ENOSPC
    async with backend(b"pod-1") as one, AsyncExitStack() as stack:
        put_service(fake, proxy.port, free_port())
        put_endpoints(fake, one)
        full = os.open("/dev/full", os.O_WRONLY)
        stack.callback(os.close, full)
        await proxy.start(stderr=full)
        stack.push_async_callback(proxy.end, signal.SIGKILL)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")
        await eventually(proxy.has_saved)
        assert await greeting(CLUSTER_IP, proxy.port) == b"pod-1"


async def test_proxy_rebinds_its_ports_after_a_kill(fake: FakeObjects, proxy: Proxy) -> None:
    async with backend(b"pod-1") as one, AsyncExitStack() as clients:
        put_service(fake, proxy.port, free_port())
        put_endpoints(fake, one)
        await proxy.serving()
        _, writer = await asyncio.open_connection(CLUSTER_IP, proxy.port)
        clients.callback(writer.close)  # an open connection could block rebinding the port
        await proxy.end(signal.SIGKILL)
        await proxy.start()
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")


async def test_node_port_in_use_emits_an_event_and_is_not_fatal(
    fake: FakeObjects, proxy: Proxy
) -> None:
    async with backend(b"pod-1") as one, backend(b"other") as holder:
        put_service(fake, proxy.port, holder[1])
        put_endpoints(fake, one)
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")

        async def has_event() -> bool:
            return bool(fake.list(Event, "shop"))

        await eventually(has_event)
        events = fake.list(Event, "shop")
        assert events[0].reason == "FailedListen"
        assert f"127.0.0.1:{holder[1]}" in events[0].message
        assert await greeting("127.0.0.1", holder[1]) == b"other"
        assert await greeting(NODE_IP, holder[1]) == b"pod-1"


async def test_host_port_follows_its_pod_and_a_conflict_emits_a_pod_event(
    fake: FakeObjects, proxy: Proxy
) -> None:
    port = free_port()

    def put_node(*claims: Claim) -> None:
        addresses = [{"type": "InternalIP", "address": NODE_IP}]
        annotations = {host_ports.ANNOTATION: host_ports.encode(claims)} if claims else {}
        metadata = {"name": "node-1", "annotations": annotations}
        fake.put(Node, {"metadata": metadata, "status": {"addresses": addresses}})

    async with backend(b"pod-1") as one, backend(b"other") as holder:
        to = f"127.0.0.1:{one[1]}"
        free_claim = Claim(pod="shop/web", uid="a", port=port, to=to)
        conflicting = Claim(pod="shop/late", uid="b", port=holder[1], to=to, address="127.0.0.1")
        put_node(free_claim, conflicting)
        for address in (NODE_IP, "127.0.0.1"):
            await wait_for_reply(address, port, b"pod-1")

        async def has_event() -> bool:
            return bool(fake.list(Event, "shop"))

        await eventually(has_event)
        [event] = fake.list(Event, "shop")
        assert (event.involved_object.kind, event.involved_object.uid) == ("Pod", "b")
        assert event.message == f"cannot listen on 127.0.0.1:{holder[1]}: Address already in use"
        put_node()
        await wait_for_reply(NODE_IP, port, b"")
        assert await greeting("127.0.0.1", port) == b""


@pytest.mark.needs("root")
def test_service_cidr_is_routed_locally_until_cleanup() -> None:
    cidr = "10.83.77.0/24"

    def is_local() -> bool:
        with socket.socket() as probe:
            try:
                probe.bind(("10.83.77.20", 0))
            except OSError:
                return False
            return True

    try:
        anyip.install(cidr)
        anyip.install(cidr)
        assert is_local()
    finally:
        anyip.remove(cidr)
    anyip.remove(cidr)
    assert not is_local()
    assert not anyip.is_needed("127.96.0.0/16")


async def test_routes_report_connections_failed_backends_and_ports_in_use(
    fake: FakeObjects, proxy: Proxy
) -> None:
    async def routes() -> dict[str, Route]:
        request = ListRoutesRequest(limit=1)
        reported_routes = {}
        while True:
            reply = await stub.List(request, timeout=WAIT_S)
            reported_routes |= {each.address: each for each in reply.routes}
            if not reply.next_page_token:
                return reported_routes
            request.page_token = reply.next_page_token

    async def has_backends(count: int) -> bool:
        return (await routes())[front].backend_count == count

    front = f"{CLUSTER_IP}:{proxy.port}"
    async with AsyncExitStack() as stack:
        pod = await stack.enter_async_context(backend(b"pod-1"))
        stub = RoutesStub(await stack.enter_async_context(grpc.aio.insecure_channel(proxy.listen)))
        node_port = stack.enter_context(socket.create_server((NODE_IP, free_port()))).getsockname()[
            1
        ]
        put_service(fake, proxy.port, node_port)
        put_endpoints(fake, pod, ("127.0.0.2", pod[1]))
        await wait_for_reply(CLUSTER_IP, proxy.port, b"pod-1")
        served_count = refused_count = 0
        while not served_count or not refused_count:  # each connection gets a random backend
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", node_port)
                stack.callback(writer.close)
                assert await reader.read(10) == b"pod-1"
            except ConnectionResetError:
                refused_count += 1
            else:
                served_count += 1
        reported_routes = await routes()
        route = reported_routes[f"127.0.0.1:{node_port}"]
        assert (route.service, route.healthy_backend_count) == ("shop/web", 1)
        assert route.connections == served_count
        dead, alive = route.backends
        assert (dead.address, dead.healthy, dead.connections) == (f"127.0.0.2:{pod[1]}", False, 0)
        assert alive.healthy
        assert alive.connections >= served_count  # that of `wait_for_reply` may still be open
        conflicting = reported_routes[f"{NODE_IP}:{node_port}"]
        assert (conflicting.error, conflicting.connections) == ("Address already in use", 0)

        put_endpoints(fake, *((f"127.0.1.{number}", 80) for number in range(1, 151)))
        await eventually(lambda: has_backends(150))
        assert len((await routes())[front].backends) == 100
        put_endpoints(fake)
        await eventually(lambda: has_backends(0))
        with pytest.raises(grpc.aio.AioRpcError, match="limit: Invalid value: -1"):
            await stub.List(ListRoutesRequest(limit=-1), timeout=WAIT_S)
