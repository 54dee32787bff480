"""hostPorts with several nodes on one machine, as `pybernetes up` creates them."""

import socket
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPConnection

import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.testing.ports import free_port
from tests.support.local_cluster import load_images
from tests.support.python_image import IMAGE, python_archive

TIMEOUT_S = 30.0
WEB = [
    "import http.server as h, os, sys",
    "class Web(h.BaseHTTPRequestHandler):",
    "    def do_GET(self):",
    "        self.send_response(200); self.end_headers()",
    "        self.wfile.write(os.environ['NAME'].encode())",
    "h.HTTPServer((os.environ['POD_IP'], int(sys.argv[1])), Web).serve_forever()",
]
ECHO = [
    "import os, socket, sys",
    "server = socket.socket(type=socket.SOCK_DGRAM)",
    "server.bind((os.environ['POD_IP'], int(sys.argv[1])))",
    "while True:",
    "    data, client = server.recvfrom(100)",
    "    server.sendto(os.environ['NAME'].encode() + data, client)",
]


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2) as started:
        yield load_images(started, python_archive())


def pod(name: str, node: str, program: list[str], **port: object) -> Json:
    container_port = free_port()
    field_paths = {"POD_IP": "status.podIP", "NAME": "metadata.name"}
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["python3", "-c", "\n".join(program), str(container_port)],
        "env": [
            {"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}}
            for key, path in field_paths.items()
        ],
        "ports": [{"containerPort": container_port} | port],
    }
    if program is WEB:
        container["readinessProbe"] = {"tcpSocket": {"port": container_port}, "periodSeconds": 1}
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def responding_pod(address: str, port: int) -> str:
    """Return the name of the pod that responds, or "" if the connection fails."""
    with suppress(OSError):
        connection = HTTPConnection(address, port, timeout=TIMEOUT_S)
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    return ""


def node_ips(pyb: Pyb) -> list[str]:
    return [
        next(each.address for each in node.status.addresses if each.type == "InternalIP")
        for node in sorted(pyb.list(Node), key=lambda node: node.metadata.name)
    ]


def test_nodes_on_one_machine_can_use_the_same_host_port(pyb: Pyb) -> None:
    port = free_port()
    one, two = node_ips(pyb)
    for name, node in (("first", "node-1"), ("second", "node-2")):
        pyb.apply(pod(name, node, WEB, hostPort=port))
    for name in ("first", "second"):
        pyb.wait(Pod, name, "Ready")
    pyb.settle()
    assert (responding_pod(one, port), responding_pod(two, port)) == ("first", "second")
    assert responding_pod("127.0.0.1", port) in ("first", "second")
    pyb.delete(Pod, "first")
    pyb.settle()
    assert (
        responding_pod(one, port),
        responding_pod(two, port),
        responding_pod("127.0.0.1", port),
    ) == ("", "second", "second")


def test_host_port_is_routed_by_host_ip_and_protocol(pyb: Pyb) -> None:
    port = free_port()
    node, _ = node_ips(pyb)
    pyb.apply(pod("local", "node-1", WEB, hostPort=port, hostIP="127.0.0.1"))
    pyb.apply(pod("node", "node-1", WEB, hostPort=port, hostIP=node))
    pyb.apply(pod("datagrams", "node-1", ECHO, hostPort=port, hostIP=node, protocol="UDP"))
    for name in ("local", "node"):
        pyb.wait(Pod, name, "Ready")
    pyb.settle()
    assert (responding_pod("127.0.0.1", port), responding_pod(node, port)) == ("local", "node")
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(0.1)
        for _ in range(int(TIMEOUT_S / 0.1)):  # the server may not be listening yet
            client.sendto(b"!", (node, port))
            with suppress(TimeoutError):
                assert client.recv(100) == b"datagrams!"
                break
        else:
            raise AssertionError("no datagram came back")
