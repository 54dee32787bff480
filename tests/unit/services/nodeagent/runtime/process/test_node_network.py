import socket
from pathlib import Path

import pytest

from pybernetes.linux.netlink import Netlink
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.process import network
from pybernetes.services.nodeagent.runtime.process.node_network import NodeNetwork
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root")

BRIDGE = "br0"


def test_a_node_rejoins_a_bridge_that_was_deleted(tmp_path: Path):
    config = Config(node_networks=tmp_path, gateway_ip="10.244.0.1", bridge=BRIDGE)
    node = NodeNetwork(config, holder=None)
    with own_network():
        try:
            node.ensure()
            with Netlink() as links:
                links.remove_link(socket.if_nametoindex(BRIDGE))
            node.ensure()
            assert network.ports_of(BRIDGE) == [network.interface_of(f"{BRIDGE}/{config.node_ip}")]
        finally:
            node.remove()
