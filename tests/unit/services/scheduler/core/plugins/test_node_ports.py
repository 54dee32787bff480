"""The NodePorts scheduler plugin."""

import pytest

from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.node_ports import NodePorts
from tests.support.builders import node, pod


def pod_with_port(name: str, port: int, protocol: str = "TCP", ip: str = "") -> PodInfo:
    ports = [{"containerPort": 80, "hostPort": port, "protocol": protocol, "hostIP": ip}]
    return PodInfo.of(pod(name, containers=[{"name": "main", "ports": ports}]))


@pytest.mark.parametrize(
    ("incoming", "fits"),
    [
        (pod_with_port("b", 8080), False),
        (pod_with_port("b", 8081), True),
        (pod_with_port("b", 8080, "UDP"), True),
        (pod_with_port("b", 8080, ip="0.0.0.0"), False),
        (pod_with_port("b", 8080, ip="127.0.0.1"), False),
        (pod_with_port("b", 8080, ip="127.0.0.2"), True),
    ],
)
def test_host_ports_conflict_by_address_port_and_protocol(incoming: PodInfo, fits: bool) -> None:
    node_info = NodeInfo("node-1", node())
    node_info.add(pod_with_port("a", 8080, ip="127.0.0.1"))
    assert (NodePorts().filter(incoming, node_info) is None) is fits


def test_rejection_has_the_kubernetes_message() -> None:
    node_info = NodeInfo("node-1", node())
    node_info.add(pod_with_port("a", 8080))
    rejection = NodePorts().filter(pod_with_port("b", 8080), node_info)
    assert rejection is not None
    assert rejection.reasons == ("node(s) didn't have free ports for the requested pod ports",)
