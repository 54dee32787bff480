"""Converting a kind config into cluster settings."""

import socket

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import config, create
from pybernetes.testing.ports import free_port


def fields_of(*nodes: str) -> dict:
    text = f"{{kind: Cluster, apiVersion: kind.x-k8s.io/v1alpha4, nodes: [{', '.join(nodes)}]}}"
    return create.spec_fields("a", config.parse(text.encode()), image="", warn=print)


def node(mapping: str) -> str:
    return f"{{extraPortMappings: [{{containerPort: 80, {mapping}}}]}}"


@pytest.mark.parametrize(
    ("protocol", "kind"), [("TCP", socket.SOCK_STREAM), ("UDP", socket.SOCK_DGRAM)]
)
def test_a_host_port_that_is_in_use_is_refused(protocol: str, kind: int) -> None:
    with socket.socket(type=kind) as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        with pytest.raises(ClusterError, match=f"hostPort {port}/{protocol}: is in use$"):
            fields_of(node(f"hostPort: {port}, protocol: {protocol}"))


def test_only_one_node_can_have_a_host_port() -> None:
    port = free_port()
    mapped = node(f"hostPort: {port}")
    assert fields_of(mapped)["kind_nodes"][0]["port_mappings"] == [["127.0.0.1", port, 80, "TCP"]]
    with pytest.raises(ClusterError, match=f"hostPort {port}/TCP: the config uses it twice$"):
        fields_of(mapped, mapped)


def test_a_listen_address_that_the_machine_lacks_is_an_error() -> None:
    with pytest.raises(ClusterError, match="is not an address of this machine"):
        fields_of(node("listenAddress: 203.0.113.9"))
