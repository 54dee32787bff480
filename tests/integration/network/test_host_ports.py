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

ANSWER_S = 5.0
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
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2) as up:
        yield up


@pytest.fixture
def pyb(cluster: Cluster) -> Iterator[Pyb]:
    with cluster.namespace() as found:
        yield found


def pod(name: str, node: str, program: list[str], **port: object) -> Json:
    inside = free_port()
    own = {"POD_IP": "status.podIP", "NAME": "metadata.name"}
    container = {
        "name": "main",
        "image": "python:3",
        "command": ["python3", "-c", "\n".join(program), str(inside)],
        "env": [
            {"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}}
            for key, path in own.items()
        ],
        "ports": [{"containerPort": inside} | port],
    }
    if program is WEB:
        container["readinessProbe"] = {"tcpSocket": {"port": inside}, "periodSeconds": 1}
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def ask(address: str, port: int) -> str:
    """Return the name of the pod that responds, or "" if the connection fails."""
    with suppress(OSError):
        connection = HTTPConnection(address, port, timeout=ANSWER_S)
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    return ""


def node_ips(pyb: Pyb) -> list[str]:
    return [
        next(each.address for each in node.status.addresses if each.type == "InternalIP")
        for node in sorted(pyb.list(Node), key=lambda node: node.metadata.name)
    ]


def test_nodes_on_one_machine_have_the_same_port_each_at_its_own_address(pyb: Pyb) -> None:
    port, (one, two) = free_port(), node_ips(pyb)
    for name, node in (("first", "node-1"), ("second", "node-2")):
        pyb.apply(pod(name, node, WEB, hostPort=port))
    for name in ("first", "second"):
        pyb.wait(Pod, name, "Ready")
    pyb.settle()
    assert (ask(one, port), ask(two, port)) == ("first", "second")
    assert ask("127.0.0.1", port) in ("first", "second")
    pyb.delete(Pod, "first")
    pyb.settle()
    assert (ask(one, port), ask(two, port), ask("127.0.0.1", port)) == ("", "second", "second")


def test_one_port_of_a_node_leads_elsewhere_by_address_and_protocol(pyb: Pyb) -> None:
    port, (node, _) = free_port(), node_ips(pyb)
    pyb.apply(pod("local", "node-1", WEB, hostPort=port, hostIP="127.0.0.1"))
    pyb.apply(pod("node", "node-1", WEB, hostPort=port, hostIP=node))
    pyb.apply(pod("datagrams", "node-1", ECHO, hostPort=port, hostIP=node, protocol="UDP"))
    for name in ("local", "node"):
        pyb.wait(Pod, name, "Ready")
    pyb.settle()
    assert (ask("127.0.0.1", port), ask(node, port)) == ("local", "node")
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(0.1)
        for _ in range(int(ANSWER_S / 0.1)):  # the server may not be listening yet
            client.sendto(b"!", (node, port))
            with suppress(TimeoutError):
                assert client.recv(100) == b"datagrams!"
                break
        else:
            raise AssertionError("no datagram came back")
