"""A proxy process: its events about failed connections, its sync period and its DNS servers."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest

from pybernetes.api.core_v1 import Event, Namespace
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.contracts import forgiven, waits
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
async def test_a_ready_pod_that_refuses_is_named_in_an_event(tmp_path) -> None:
    async with running_shop(tmp_path) as shop:
        await shop.listen("a")
        shop.put_endpoints("ab")
        await shop.wait_for("a")
        replies = {await shop.ask() for _ in range(50)}
        assert replies == {b"a", b""}
        await eventually(lambda: bool(shop.events()))
        ((reason, message),) = shop.events()
    assert reason == forgiven.CONNECTIONS_FAILED
    assert f"pod b is Ready but refuses port {shop.target_port}. Add a readinessProbe" in message


async def test_the_proxy_routes_a_second_change_only_after_its_sync_period(tmp_path) -> None:
    async with running_shop(tmp_path) as shop:
        for pod in "ab":
            await shop.listen(pod)
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        for pod in "aba":
            shop.put_endpoints(pod)
            await shop.wait_for(pod)
        assert loop.time() - started_s >= 2 * waits.KUBERNETES.service_sync_period_s


async def test_the_proxy_resolves_a_pod_name_only_in_an_existing_namespace(tmp_path) -> None:
    async with running_shop(tmp_path) as shop:

        async def resolves_to(*addresses: str) -> bool:
            name = "10-244-0-5.new.pod.cluster.local"
            return await asyncio.to_thread(shop.proxy.resolve, name) == [*addresses]

        await eventually(resolves_to)
        shop.fake.put(Namespace, {"metadata": {"name": "new"}})
        await eventually(partial(resolves_to, "10.244.0.5"))


async def test_the_stand_in_for_the_hosts_resolvers_knows_no_services(tmp_path) -> None:
    async with running_shop(tmp_path, f"--resolv-conf={os.devnull}") as shop:
        name = "web.shop.svc.cluster.local"
        assert await asyncio.to_thread(shop.proxy.resolve, name) == [CLUSTER_IP]
        assert await asyncio.to_thread(shop.proxy.resolve, name, "127.96.0.0") == []


async def test_the_proxy_serves_its_saved_table_at_once_after_a_kill(tmp_path) -> None:
    async with running_shop(tmp_path) as shop:
        await shop.listen("a")
        shop.put_endpoints("a")
        await shop.wait_for("a")
        await shop.proxy.end(signal.SIGKILL)
        await shop.proxy.start()
        await shop.proxy.serving()
        assert await shop.ask() == b"a"
