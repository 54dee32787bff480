"""Which changes trigger a proxy sync, and the cost of a sync."""

import asyncio
import random
import sys
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from ipaddress import IPv4Interface
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.progress import Progress
from pybernetes.linux.netlink import Netlink
from pybernetes.rules import host_ports
from pybernetes.services.proxy.core.compiler import Compiler
from pybernetes.services.proxy.core.nodes import NOT_SIMULATED
from pybernetes.services.proxy.core.table import Front
from pybernetes.services.proxy.core.zone import Zone
from pybernetes.services.proxy.relay.engine import Engine
from pybernetes.services.proxy.relay.listeners import Listeners
from pybernetes.services.proxy.sync.follower import Follower, machine_ips, node_addresses
from pybernetes.services.proxy.sync.syncs import Syncs
from pybernetes.testing.ports import free_port
from tests.support.objects import FakeObjects
from tests.support.own_network import own_network
from tests.support.waiting import eventually

LOOPBACK_INDEX = 1
NODE_PORT = {
    "type": "NodePort",
    "clusterIP": "127.96.0.2",
    "ports": [{"port": 80, "nodePort": 30080}],
}


def node(name: str, address: str, heartbeat: str, **labels: str) -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": "True", "lastHeartbeatTime": heartbeat}]
    addresses = [{"type": "InternalIP", "address": address}]
    status = {"addresses": addresses, "conditions": conditions}
    return {"metadata": {"name": name, "uid": name, "labels": labels}, "status": status}


@asynccontextmanager
async def running_follower(
    fake: FakeObjects, *, keeps_running: bool = True
) -> AsyncIterator[tuple[Follower, Listeners, Informer[Node]]]:
    progress = Progress()
    engine = Engine()
    listeners = Listeners(engine, random.Random(1), lambda *_: None)
    async with dial(fake.target, None) as channel:
        client = ObjectsClient(channel, field_manager="test", progress=progress)
        async with asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks)
            follower = Follower(
                informers,
                Compiler(),
                Zone("cluster.local", "127.0.0.1"),
                listeners.apply,
                [].append,
                None,
                progress,
                Syncs(SystemClock()),
            )
            nodes = informers.of(Node, label_selector=NOT_SIMULATED)
            informers.start()
            running = tasks.create_task(follower.run())
            await follower.synced.wait()
            if not keeps_running:
                running.cancel()
            yield follower, listeners, nodes
            running.cancel()
            informers.stop()
    listeners.apply(dict.fromkeys(listeners.routes))
    listeners.stop()


async def test_heartbeats_and_simulated_nodes_do_not_trigger_a_sync() -> None:
    async with FakeObjects() as fake:
        fake.put(Node, node("real", "127.0.0.2", "2026-01-01T00:00:00Z"))
        async with running_follower(fake) as (follower, listeners, nodes):
            fake.put(Service, {"metadata": {"name": "web"}, "spec": NODE_PORT}, "shop")
            await eventually(lambda: Front("127.0.0.2", 30080) in listeners.routes)
            for second in range(5):
                heartbeat = f"2026-01-01T00:00:1{second}Z"
                fake.put(Node, node("real", "127.0.0.2", heartbeat))
                fake.put(
                    Node, node(f"n{second}", "127.9.0.1", heartbeat, **{NOT_SIMULATED[1:]: "yes"})
                )
            await eventually(lambda: nodes.revision >= fake.store.revision)
            assert [*follower.left()] == []
            fake.put(Node, node("real", "127.0.0.3", "2026-01-01T00:00:20Z"))
            await eventually(lambda: Front("127.0.0.3", 30080) in listeners.routes)


async def test_heartbeats_of_a_rejected_node_with_host_ports_do_not_trigger_a_sync() -> None:
    def put(name: str, address: str, heartbeat: str) -> None:
        tree = node(name, address, heartbeat)
        tree["metadata"]["annotations"] = {host_ports.ANNOTATION: "[]"}
        if name == "a":  # the cluster has several machines, so a node needs a pod CIDR
            tree["status"]["addresses"].append({"type": "ExternalIP", "address": "192.0.2.1"})
        fake.put(Node, tree)

    async with FakeObjects() as fake:
        put("a", "127.0.0.2", "2026-01-01T00:00:00Z")
        put("b", "127.0.0.3", "2026-01-01T00:00:00Z")
        async with running_follower(fake, keeps_running=False) as (follower, _, nodes):
            put("b", "127.0.0.3", "2026-01-01T00:00:10Z")
            await eventually(lambda: nodes.revision >= fake.store.revision)
            assert [*follower.left()] == []


async def measure_one_change(count: int) -> tuple[int, int]:
    """Return the lines run and the peak bytes allocated for one new endpoint, among `count`."""
    port = free_port()
    lines = 0

    def put(number: int, *hosts: int) -> None:
        name = f"web-{number}"
        address = f"127.71.{number >> 8}.{number & 255}"
        spec = {"type": "ClusterIP", "clusterIP": address, "ports": [{"port": port}]}
        fake.put(Service, {"metadata": {"name": name}, "spec": spec}, "shop")
        tree = {
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [f"10.244.{host}.1"]} for host in hosts],
            "ports": [{"port": number}],
        }
        fake.put(EndpointSlice, tree, "shop")

    def trace(*_: object) -> Any:
        nonlocal lines
        lines += 1
        return trace

    async with FakeObjects() as fake:
        for number in range(1, count + 1):
            put(number, 1)
        async with running_follower(fake, keeps_running=False) as (follower, listeners, _):
            put(1, 1, 2)
            await eventually(lambda: follower._slices.revision >= fake.store.revision)
            tracer = sys.gettrace()
            tracemalloc.start()
            sys.settrace(trace)
            follower.sync()
            sys.settrace(tracer)
            _, peak_bytes = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            assert len(listeners.routes[Front("127.71.0.1", port)].backends) == 2
    return lines, peak_bytes


@pytest.mark.core
async def test_sync_cost_is_independent_of_the_number_of_services() -> None:
    await measure_one_change(1)  # warm up the process's caches
    few = await measure_one_change(50)
    many = await measure_one_change(500)
    assert many[0] - few[0] < 450, "less than a line for each further Service"
    assert many[1] - few[1] < 450 * 8, "and less than a pointer"


def test_node_addresses_that_are_not_ipv4_are_ignored() -> None:
    addresses = [
        {"type": kind, "address": address}
        for kind in ("InternalIP", "ExternalIP")
        for address in ("x y", "fd00::1")
    ]
    invalid = {"metadata": {"name": "odd"}, "status": {"addresses": addresses}}
    nodes = msgspec.convert(
        [invalid, node("real", "127.0.0.2", "2026-01-01T00:00:00Z")], list[Node]
    )
    assert (node_addresses(nodes), machine_ips(nodes)) == ({"real": "127.0.0.2"}, ("127.0.0.1",))


@pytest.fixture
def links() -> Iterator[Netlink]:
    with own_network(), Netlink() as opened:
        opened.set_up(LOOPBACK_INDEX)
        yield opened


@pytest.mark.needs("root")
async def test_host_ports_are_served_once_their_node_has_its_address(links: Netlink) -> None:
    address = "198.18.0.1"
    port_claim = host_ports.Claim("default/web", "uid", free_port(), "127.0.0.1:1", address, "UDP")

    def claiming(heartbeat: str) -> dict[str, Any]:
        tree = node("late", address, heartbeat)
        tree["metadata"]["annotations"] = {host_ports.ANNOTATION: host_ports.encode([port_claim])}
        return tree

    async with FakeObjects() as fake:
        fake.put(Node, claiming("2026-01-01T00:00:00Z"))
        async with running_follower(fake) as (_, listeners, _):
            assert not listeners.routes
            links.add_address(LOOPBACK_INDEX, IPv4Interface(address))
            fake.put(Node, claiming("2026-01-01T00:00:01Z"))
            await eventually(lambda: bool(listeners.routes))
