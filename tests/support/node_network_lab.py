"""A cluster of two nodes, with a server on each kind of port of a node network."""

import os
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.machinery.errors import ApiError
from pybernetes.pytest import CommandError, Pyb
from pybernetes.testing.ports import free_port
from tests.support.waiting import until

IMAGE = "localhost:1/python:1"
WAIT_S = 120
PORT = 9100
NODES = ("node-1", "node-2")
SERVER = f"""
import os, signal, socket, threading
def reply(client):
    return f"{{socket.gethostname()}} {{client[0]}}".encode()
def serve_udp(udp=socket.socket(type=socket.SOCK_DGRAM)):
    udp.bind(("", {PORT}))
    while True:
        client = udp.recvfrom(99)[1]
        udp.sendto(reply(client), client)
threading.Thread(target=serve_udp).start()
def serve(connection, client):
    with connection:
        request = connection.recv(9999)
        if request.startswith(b"GET /v2/"):
            error = b'{{"errors": [{{"code": "UNKNOWN", "message": "from %s"}}]}}' % reply(client)
            connection.sendall(b"HTTP/1.0 404 Not Found\\r\\n\\r\\n" + error)
        elif request:
            connection.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + reply(client))
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
server = socket.create_server(("", {PORT}))
while True:
    threading.Thread(target=serve, args=server.accept()).start()
"""
"""Answers with its hostname and its client's IP. As a registry, it fails with that message."""
CLIENT = """
import socket, ssl, sys
for target in sys.argv[1:]:
    scheme, host, port = target.split(":")
    sock = socket.socket(type=socket.SOCK_DGRAM if scheme == "udp" else socket.SOCK_STREAM)
    sock.settimeout(2 if scheme == "syn" else 20)
    try:
        sock.connect((host, int(port)))
    except OSError as error:
        print(type(error).__name__)
        continue
    if scheme == "tls":
        authority = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
        sock = ssl.create_default_context(cafile=authority).wrap_socket(sock, server_hostname=host)
    if scheme in ("tls", "syn"):
        print("connected")
        continue
    sock.send(b"GET / HTTP/1.0\\r\\n\\r\\n")
    print(sock.recv(9999).decode().splitlines()[-1])
"""


def pod(name: str, node: str, *, host_network: bool = False, host_port: int = 0) -> dict[str, Any]:
    probe = {"port": PORT, "host": "127.0.0.1"} if host_network else {"port": PORT}
    container = {
        "name": "server",
        "image": IMAGE,
        "command": ["python3", "-IS", "-c", SERVER],
        "ports": [{"containerPort": PORT, "hostPort": host_port}],
        "readinessProbe": {"httpGet": probe, "periodSeconds": 1, "timeoutSeconds": WAIT_S},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "nodeName": node,
            "hostNetwork": host_network,
            "dnsPolicy": "ClusterFirstWithHostNet",
            "terminationGracePeriodSeconds": 0,
            "containers": [container],
        },
    }


def service(name: str, app: str, *, target_port: int = PORT, **spec: str) -> dict[str, Any]:
    ports = [
        {"name": protocol.lower(), "protocol": protocol, "port": PORT, "targetPort": target_port}
        for protocol in ("TCP", "UDP")
    ]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"type": "NodePort", "selector": {"app": app}, "ports": ports, **spec},
    }


class Lab:
    """The pods `host-N` with hostNetwork, and `web-N` with a hostPort, on each node N."""

    def __init__(self, data_dir: Path, run_command: Callable[..., str]) -> None:
        self.data_dir = data_dir
        self.run = run_command
        self.host_port = free_port()
        self.pyb: Pyb

    @property
    def spec(self) -> ClusterSpec:
        spec = load(self.data_dir)
        assert spec is not None
        return spec

    def up(self, *flags: str) -> str:
        return self.run("up", *flags, f"--owner={os.getpid()}")

    def deploy(self) -> None:
        for number, node in enumerate(NODES, start=1):
            self.pyb.apply(
                pod(f"host-{number}", node, host_network=True),
                pod(f"web-{number}", node, host_port=self.host_port),
            )
        self.pyb.apply(
            service("web", "web-2"),
            service("host", "host-2"),
            service("local", "web-2", externalTrafficPolicy="Local"),
            service("closed", "web-2", target_port=PORT + 1),
        )
        self.wait_ready()

    def wait_ready(self) -> None:
        for name in ("host-1", "host-2", "web-1", "web-2"):
            self.pyb.wait("pod", name, "Ready", timeout_s=WAIT_S)
        self.pyb.settle()

    def ip(self, name: str) -> str:
        return str(self.pyb.get("pod", name)["status"]["podIP"])

    def node_port(self, name: str, protocol: str = "TCP") -> int:
        ports = self.pyb.get("service", name)["spec"]["ports"]
        return next(int(port["nodePort"]) for port in ports if port["protocol"] == protocol)

    def ask(self, client: str, *targets: str) -> list[str]:
        """Return a line for each `SCHEME:HOST:PORT`: the answer, or the error of `connect`."""
        return self.pyb.exec(client, "python3", "-IS", "-c", CLIENT, *targets).splitlines()

    def servers(self, client: str, *targets: str) -> list[str]:
        """Return the hostname of the server that answers at each target."""
        return [line.split()[0] for line in self.ask(client, *targets)]

    def pull_error(self, node: str, registry: str) -> str:
        """Return why a node cannot pull an image that a registry lacks."""
        puller = pod("puller", node)
        puller["spec"]["containers"][0]["image"] = f"{registry}/missing:1"

        def waiting() -> dict[str, str]:
            statuses = self.pyb.get("pod", "puller")["status"].get("containerStatuses", [{}])
            return dict(statuses[0].get("state", {}).get("waiting", {}))

        self.pyb.apply(puller)
        until(lambda: waiting().get("reason") in ("ErrImagePull", "ImagePullBackOff"), True)
        message = waiting()["message"]
        self.pyb.delete("pod", "puller")
        return message

    def wait_connected(self) -> None:
        """Wait until every kind of listener in node 2's network answers."""
        node_ip = self.spec.node_ip(2)
        ports = (PORT, self.host_port, self.node_port("web"))
        targets = [f"tcp:{node_ip}:{port}" for port in ports]

        def servers() -> list[str]:
            try:
                return self.servers("host-1", *targets)
            except CommandError, ApiError:  # the pod or its agent is restarting
                return []

        until(servers, ["node-2", "web-2", "web-2"])
        assert get(node_ip, self.node_port("web")).startswith("web-2")

    def namespaces(self) -> dict[str, str]:
        return {file.name: file.read_text() for file in self.spec.node_networks.glob("*.id")}


def get(host: str, port: int) -> str:
    connection = HTTPConnection(host, port, timeout=WAIT_S)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    finally:
        connection.close()
