"""How the proxy and the node agents tell whether a node's network still exists."""

import socket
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
