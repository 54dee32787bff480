"""What a strict proxy does differently, and the events of both kinds of proxy."""

import asyncio
import random
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest

from pybernetes.api.core_v1 import Event, Namespace
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.progress import Progress
from pybernetes.contracts import forgiven
from pybernetes.services.proxy.core.balancer import Balancer, Load
from pybernetes.services.proxy.core.outliers import Outliers
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.relay.sockets import HOST
from pybernetes.services.proxy.sync.failure_events import FailureEvents
from pybernetes.services.proxy.sync.follower import BY_SERVICE, MIN_SYNC_PERIOD_S
from pybernetes.testing.ports import free_port
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

from .test_proxy_app import CLUSTER_IP, Proxy, greeting, put_service, wait_for_reply

ADDRESSES = {"a": "127.244.78.2", "b": "127.244.78.3"}


class Shop:
    """A proxy with the Service web, whose pods are servers of the test."""

    def __init__(self, fake: FakeObjects, proxy: Proxy) -> None:
        self.fake = fake
        self.proxy = proxy
        self.target_port = free_port()
        self.servers: dict[str, asyncio.Server] = {}

    async def listen(self, pod: str) -> None:
        def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(pod.encode())
            writer.close()

        self.servers[pod] = await asyncio.start_server(greet, ADDRESSES[pod], self.target_port)

    def put_endpoints(self, ready: str, terminating: str = "") -> None:
        endpoints = [
            {
                "addresses": [ADDRESSES[pod]],
                "conditions": {"ready": pod in ready, "terminating": pod in terminating},
                "targetRef": {"kind": "Pod", "name": pod},
            }
            for pod in ready + terminating
        ]
        manifest = {
            "metadata": {"name": "web-a", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [{"name": "http", "port": self.target_port, "protocol": "TCP"}],
        }
        self.fake.put(EndpointSlice, manifest, "shop")

    async def ask(self) -> bytes:
        return await greeting(CLUSTER_IP, self.proxy.port)

    async def wait_for(self, pod: str) -> None:
        await wait_for_reply(CLUSTER_IP, self.proxy.port, pod.encode())

    def events(self) -> list[tuple[str, str]]:
        return [(event.reason, event.message) for event in self.fake.list(Event, "shop")]


@asynccontextmanager
async def running_shop(tmp_path, *flags: str, **spec) -> AsyncIterator[Shop]:
    async with FakeObjects() as fake:
        proxy = Proxy(fake, tmp_path / "proxy", *flags)
        shop = Shop(fake, proxy)
        put_service(fake, proxy.port, free_port(), **spec)
        await proxy.start()
        try:
            await proxy.serving()
            yield shop
        finally:
            for server in shop.servers.values():
                server.close()
            await proxy.end(signal.SIGKILL)


@pytest.mark.core
@pytest.mark.parametrize("is_strict", [False, True])
async def test_a_ready_pod_that_refuses_is_named_in_an_event(tmp_path, is_strict) -> None:
    async with running_shop(tmp_path, f"--strict={is_strict}") as shop:
        await shop.listen("a")
        shop.put_endpoints("ab")
        await shop.wait_for("a")
        replies = {await shop.ask() for _ in range(50)}
        assert replies == ({b"a", b""} if is_strict else {b"a"})
        await eventually(lambda: bool(shop.events()))
        ((reason, message),) = shop.events()
    assert reason == (forgiven.CONNECTIONS_FAILED if is_strict else forgiven.FORGIVEN)
    assert f"pod b is Ready but refuses port {shop.target_port}. Add a readinessProbe" in message


@pytest.mark.parametrize(
    ("has_clients", "still_listens", "is_reported"),
    [(True, False, True), (True, True, False), (False, False, False)],
    ids=["no preStop hook", "sound", "no clients"],
)
async def test_a_pod_that_stops_at_its_deletion_is_reported_although_nothing_has_failed(
    tmp_path, has_clients, still_listens, is_reported
) -> None:
    async with (
        FakeObjects() as fake,
        dial(fake.target, None) as channel,
        asyncio.TaskGroup() as tasks,
    ):
        shop = Shop(fake, Proxy(fake, tmp_path))
        put_service(fake, 80, 30080)
        shop.put_endpoints("b", terminating="a")
        progress = Progress()
        client = ObjectsClient(channel, field_manager="test", progress=progress)
        informers = Informers(client, tasks)
        recorder = EventRecorder(client, component="test", clock=SystemClock(), ids=SystemIds())
        reporter = FailureEvents(recorder, informers, HOST, progress)
        informers.of(EndpointSlice).add_index(BY_SERVICE, lambda _: ["shop/web"])
        informers.start()
        await informers.wait_synced(None)
        running = [tasks.create_task(each.run()) for each in (recorder, reporter)]
        if still_listens:
            await shop.listen("a")

        a, b = (Backend(ADDRESSES[pod], shop.target_port) for pod in "ab")
        slices = tuple(fake.list(EndpointSlice, "shop"))
        route = Route("shop/web", "http", Front(CLUSTER_IP, 80), (a, b), slices=slices)
        balancer = Balancer(route, Load(), Outliers(), random.Random(1))
        reporter.on_departure(balancer, route, a)
        for _ in range(10 if has_clients else 0):
            balancer.record_served("client", b)
        await eventually(lambda: [*reporter.left(), *recorder.left()], [])

        for task in running:
            task.cancel()
        informers.stop()
        for server in shop.servers.values():
            server.close()
        messages = [message.partition(" as soon")[0] for _, message in shop.events()]
    expected = (
        "5 connections to Service web would have failed on Kubernetes:"
        f" pod a stopped serving port {shop.target_port}"
    )
    assert messages == ([expected] if is_reported else [])


async def test_a_strict_proxy_routes_a_second_change_only_after_its_sync_period(tmp_path) -> None:
    async with running_shop(tmp_path, "--strict") as shop:
        for pod in "ab":
            await shop.listen(pod)
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        for pod in "aba":
            shop.put_endpoints(pod)
            await shop.wait_for(pod)
        assert loop.time() - started_s >= 2 * MIN_SYNC_PERIOD_S


async def test_a_strict_proxy_resolves_a_pod_name_only_in_an_existing_namespace(tmp_path) -> None:
    async with running_shop(tmp_path, "--strict") as shop:

        async def resolves_to(*addresses: str) -> bool:
            name = "10-244-0-5.new.pod.cluster.local"
            return await asyncio.to_thread(shop.proxy.resolve, name) == [*addresses]

        await eventually(resolves_to)
        shop.fake.put(Namespace, {"metadata": {"name": "new"}})
        await eventually(partial(resolves_to, "10.244.0.5"))


async def test_a_strict_proxy_serves_its_saved_table_at_once_after_a_kill(tmp_path) -> None:
    async with running_shop(tmp_path, "--strict") as shop:
        await shop.listen("a")
        shop.put_endpoints("a")
        await shop.wait_for("a")
        await shop.proxy.end(signal.SIGKILL)
        await shop.proxy.start()
        await shop.proxy.serving()
        assert await shop.ask() == b"a"
