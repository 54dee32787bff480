"""Converting a kind config into cluster settings."""

import socket

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import config, create


@pytest.mark.parametrize(
    ("protocol", "kind"), [("TCP", socket.SOCK_STREAM), ("UDP", socket.SOCK_DGRAM)]
)
def test_a_host_port_that_is_in_use_gets_a_warning(protocol: str, kind: int) -> None:
    messages: list[str] = []
    with socket.socket(type=kind) as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        text = f"""
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{{extraPortMappings: [{{containerPort: 53, hostPort: {port}, protocol: {protocol}}}]}}]
"""
        create.spec_fields(
            "a",
            config.parse(text.encode()),
            warn=lambda text: messages.append(f"WARNING: {text}"),
            log=messages.append,
        )
    assert messages == [
        f"WARNING: hostPort {port} is in use or needs root: a-control-plane cannot listen there"
    ]


def test_a_listen_address_that_the_machine_lacks_is_an_error() -> None:
    text = b"""
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{extraPortMappings: [{containerPort: 80, listenAddress: 203.0.113.9}]}]
"""
    with pytest.raises(ClusterError, match="is not an address of this machine"):
        create.spec_fields("a", config.parse(text), warn=print, log=print)
