"""How the proxy and the node agents tell whether a node's network still exists."""

import asyncio
import resource
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from pybernetes.linux import rootless_network
from pybernetes.linux.node_networks import NodeNetworks
from pybernetes.services.proxy.core.table import Front
from pybernetes.services.proxy.relay.bound import Key
from pybernetes.services.proxy.relay.node_networks import NodeSockets
from pybernetes.services.proxy.relay.sockets import Network
from tests.support.requirements import require

GATEWAY = IPv4Address("10.244.0.1")
NODE_IP = "10.244.1.1"


def test_a_missing_or_plain_file_is_no_network(tmp_path: Path):
    networks = NodeNetworks(tmp_path, GATEWAY)
    assert not networks.is_mounted(NODE_IP)
    networks.namespace_file(NODE_IP).touch()
    assert not networks.is_mounted(NODE_IP)


def test_a_silent_holder_does_not_mean_that_the_network_is_gone(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(rootless_network, "TIMEOUT_S", 0.01)
    cidr = IPv4Network("10.244.0.0/16")
    holder = rootless_network.RootlessNetwork(tmp_path, cidr, cidr, cidr)
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as silent:
        with rootless_network.socket_path(tmp_path) as path:
            silent.bind(path)
        silent.listen()
        with pytest.raises(TimeoutError):
            NodeNetworks(tmp_path, GATEWAY, holder).is_mounted(NODE_IP)


def test_a_successor_inherits_only_the_listeners_of_the_same_network(tmp_path: Path):
    require("root")
    networks = NodeNetworks(tmp_path, GATEWAY)
    networks.namespace_file(NODE_IP).symlink_to("/proc/self/ns/net")

    def key_of_new_proxy() -> Key:
        network = Network()
        network.nodes = NodeSockets(tmp_path, GATEWAY, holder=None)
        network.nodes.refresh()
        (place,) = network.places(Front(NODE_IP, 30080))
        return place.key()

    networks.id_file(NODE_IP).write_text("first boot")
    first = key_of_new_proxy()
    assert key_of_new_proxy() == first
    networks.id_file(NODE_IP).write_text("second boot")
    assert key_of_new_proxy() != first


@contextmanager
def without_descriptors() -> Iterator[None]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_a_lack_of_descriptors_only_delays_a_change(tmp_path: Path):
    nodes = NodeSockets(tmp_path, GATEWAY, holder=None)
    changes: asyncio.Queue[set[str]] = asyncio.Queue()
    nodes.networks.id_file(NODE_IP).write_text("first boot")
    task = asyncio.create_task(nodes.run(changes.put_nowait))
    assert await changes.get() == {NODE_IP}
    nodes.networks.id_file("10.244.2.1").write_text("first boot")
    with without_descriptors():
        await asyncio.wait([task], timeout=0.1)
    assert not task.done()
    assert await changes.get() == {"10.244.2.1"}
    task.cancel()
    await asyncio.wait([task])


def test_a_network_that_cannot_be_entered_is_no_change_until_it_can(tmp_path: Path):
    require("root")
    nodes = NodeSockets(tmp_path, GATEWAY, holder=None)
    namespace_file = nodes.networks.namespace_file(NODE_IP)
    namespace_file.mkdir()
    nodes.networks.id_file(NODE_IP).write_text("first boot")
    assert [nodes.refresh(), nodes.refresh()] == [set(), set()]
    namespace_file.rmdir()
    namespace_file.symlink_to("/proc/self/ns/net")
    assert [nodes.refresh(), nodes.refresh()] == [{NODE_IP}, set()]


async def test_a_batch_of_sockets_leaves_no_spare_ones_open(tmp_path: Path):
    require("root")
    nodes = NodeSockets(tmp_path, GATEWAY, holder=None)
    nodes.networks.namespace_file(NODE_IP).symlink_to("/proc/self/ns/net")
    nodes.networks.id_file(NODE_IP).write_text("first boot")
    nodes.refresh()
    create = nodes.creator(NODE_IP)
    descriptors = set(Path("/proc/self/fd").iterdir())
    for kind in [socket.SOCK_STREAM, socket.SOCK_DGRAM] * 40:
        with create(kind) as sock:
            assert (sock.type, sock.getblocking()) == (kind, False)
    await asyncio.sleep(0)
    assert set(Path("/proc/self/fd").iterdir()) <= descriptors
