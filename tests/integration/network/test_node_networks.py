"""The own networks of a strict cluster's nodes, as root and rootless. The tests run in order."""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.linux.bridge_filter import is_bridge_filtered
from pybernetes.machinery.errors import ApiError
from pybernetes.pytest import Clusters, CommandError, Pyb
from pybernetes.testing.ports import free_port
from tests.support.image_layers import archive
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.python_image import ENV, python_layer
from tests.support.requirements import require
from tests.support.rootless_user import rootless_user
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)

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
        if connection.recv(9999):
            connection.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + reply(client))
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
server = socket.create_server(("", {PORT}))
while True:
    threading.Thread(target=serve, args=server.accept()).start()
"""
"""Answers with its hostname and its client's IP."""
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
FETCH = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1], timeout=20).read().decode())"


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
        return self.pyb.get("pod", name)["status"]["podIP"]

    def node_port(self, name: str, protocol: str = "TCP") -> int:
        ports = self.pyb.get("service", name)["spec"]["ports"]
        return next(port["nodePort"] for port in ports if port["protocol"] == protocol)

    def ask(self, client: str, *targets: str) -> list[str]:
        """Return a line for each `SCHEME:HOST:PORT`: the answer, or the error of `connect`."""
        return self.pyb.exec(client, "python3", "-IS", "-c", CLIENT, *targets).splitlines()

    def servers(self, client: str, *targets: str) -> list[str]:
        """Return the hostname of the server that answers at each target."""
        return [line.split()[0] for line in self.ask(client, *targets)]

    def wait_connected(self) -> None:
        """Wait until every kind of listener in node 2's network answers."""
        node_ip = self.spec.node_ip(2)
        ports = (PORT, self.host_port, self.node_port("web"))
        targets = [f"tcp:{node_ip}:{port}" for port in ports]

        def servers() -> list[str]:
            try:
                return self.servers("host-1", *targets)
            except (CommandError, ApiError):  # the pod or its agent is restarting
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


def request(connection: socket.socket) -> bytes:
    connection.sendall(b"GET /")
    return connection.recv(1)


def host_state() -> list[str]:
    """Return the host's links and mounted namespaces."""
    mounts = Path("/proc/self/mounts").read_text().splitlines()
    return [*(name for _, name in socket.if_nameindex()), *(m for m in mounts if "nsfs" in m)]


@pytest.fixture(scope="module", params=["root", "rootless"])
def lab(request, tmp_path_factory, pyb_factory: Clusters) -> Iterator[Lab]:
    require("root")
    image = archive(IMAGE, python_layer(), Env=list(ENV))
    with ExitStack() as stack:
        if request.param == "rootless":
            user = stack.enter_context(rootless_user())
            user.up("--strict", "--nodes=2")
            user.load(image)
            lab = Lab(user.home / "data", user.run)
        else:
            home = tmp_path_factory.mktemp("node-networks")
            flag = f"--data-dir={home / 'data'}"
            lab = Lab(home / "data", lambda *arguments: run(PYBERNETES, *arguments, flag))
            stack.callback(lab.run, "down", "--purge")
            lab.up("--strict", "--nodes=2", "--runtime=process", f"--api-port={free_port()}")
            (home / "image.tar").write_bytes(image)
            lab.run("load", home / "image.tar")
        cluster = stack.enter_context(pyb_factory.existing(lab.spec.kubeconfig))
        lab.pyb = cluster.in_namespace("default")
        lab.deploy()
        yield lab


def test_each_node_has_its_own_ports_and_hostname(lab: Lab):
    first = lab.spec.node_ip(1)
    second = lab.spec.node_ip(2)
    assert [lab.ip("host-1"), lab.ip("host-2")] == [first, second]
    for scheme in ("tcp", "udp"):
        targets = [f"{scheme}:{ip}:{PORT}" for ip in (first, second)]
        for client in ("host-1", "web-1"):
            assert lab.ask(client, *targets) == [f"{node} {lab.ip(client)}" for node in NODES]
    assert lab.servers("host-2", f"tcp:127.0.0.1:{PORT}", f"tcp:node-2:{PORT}") == ["node-2"] * 2
    if lab.spec.privileged:
        assert get(second, PORT) == f"node-2 {lab.spec.gateway_ip}"
    with pytest.raises(ConnectionRefusedError):
        get("127.0.0.1", PORT)


def test_host_network_pods_reach_pods_services_and_both_apis(lab: Lab):
    spec = lab.spec
    direct = f"tcp:{lab.ip('web-2')}:{PORT}"
    assert lab.ask("host-1", direct) == [f"web-2 {spec.node_ip(1)}"]
    for client in ("host-1", "web-1"):
        for name, server in (("web", "web-2"), ("host", "node-2")):
            answers = lab.ask(client, f"tcp:{name}:{PORT}", f"udp:{name}:{PORT}")
            source = lab.ip(client) if is_bridge_filtered() else spec.gateway_ip
            assert answers == [f"{server} {source}"] * 2
        apis = [
            "tls:kubernetes.default.svc:443",
            f"tls:{spec.api_endpoint}:{spec.api_port}",
            *(f"tls:{spec.node_ip(number)}:{spec.ports[f'node-{number}']}" for number in (1, 2)),
        ]
        assert lab.ask(client, *apis) == ["connected"] * len(apis)
    assert lab.servers("host-2", f"tcp:host:{PORT}") == ["node-2"]


def test_node_ports_and_host_ports_answer_at_their_node(lab: Lab):
    first = lab.spec.node_ip(1)
    second = lab.spec.node_ip(2)
    tcp_port = lab.node_port("web")
    udp_port = lab.node_port("web", "UDP")
    for client in ("host-1", "host-2", "web-1"):
        targets = [f"tcp:{first}:{tcp_port}", f"udp:{first}:{udp_port}"]
        targets += [f"tcp:{ip}:{lab.host_port}" for ip in (first, second)]
        assert lab.servers(client, *targets) == ["web-2", "web-2", "web-1", "web-2"]
    on_loopback = (f"tcp:127.0.0.1:{port}" for port in (tcp_port, lab.host_port))
    assert lab.servers("host-1", *on_loopback) == ["web-2", "web-1"]
    assert lab.servers("host-2", f"tcp:127.0.0.1:{lab.host_port}") == ["web-2"]
    for address in (first, second, "127.0.0.1"):
        assert get(address, tcp_port).startswith("web-2")
        assert get(address, lab.node_port("local")).startswith("web-2")
        assert get(address, lab.node_port("host")).startswith("node-2")
    assert get(first, lab.host_port).startswith("web-1")
    assert get(second, lab.host_port).startswith("web-2")


def test_a_node_port_answers_as_with_kube_proxy(lab: Lab):
    first = lab.spec.node_ip(1)
    second = lab.spec.node_ip(2)
    closed = lab.node_port("closed")
    local = lab.node_port("local")
    for client in ("web-1", "host-1"):
        assert lab.ask(client, f"syn:{first}:{closed}") == ["ConnectionRefusedError"]
    # Node 1 has no endpoint, so it serves only its own clients.
    for client in ("web-2", "host-2"):
        assert lab.ask(client, f"syn:{first}:{local}") == ["TimeoutError"]
    for client in ("web-1", "host-1"):
        assert lab.servers(client, f"tcp:{first}:{local}") == ["web-2"]
    if is_bridge_filtered():
        targets = (f"tcp:{second}:{lab.node_port('web')}", f"tcp:{second}:{local}")
        assert lab.ask("web-1", *targets) == [f"web-2 {second}", f"web-2 {lab.ip('web-1')}"]


@pytest.mark.needs("kubectl")
def test_the_host_and_pods_reach_each_other(lab: Lab):
    local_port = free_port()
    forward = ("port-forward", "host-2", f"{local_port}:{PORT}")
    with LocalCluster.of(lab.spec).watch(*forward) as lines:
        lines.read_until(lambda line: "Forwarding" in line)
        assert get("127.0.0.1", local_port) == "node-2 127.0.0.1"
    with socket.create_server((lab.spec.gateway_ip, 0)) as server:
        target = f"syn:host.docker.internal:{server.getsockname()[1]}"
        assert lab.ask("host-2", target) == lab.ask("web-2", target) == ["connected"]


def test_network_policies_stop_pods_but_no_node(lab: Lab):
    if not is_bridge_filtered():
        pytest.skip("needs br_netfilter")
    policy = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "deny"},
        "spec": {"podSelector": {"matchLabels": {"app": "web-2"}}},
    }
    node_port = lab.node_port("web")
    addresses = (f"{lab.ip('web-2')}:{PORT}", f"web:{PORT}", f"{lab.spec.node_ip(2)}:{node_port}")
    lab.pyb.apply(policy)
    try:
        lab.pyb.settle()
        assert lab.ask("web-1", *(f"syn:{each}" for each in addresses)) == ["TimeoutError"] * 3
        assert lab.servers("host-2", *(f"tcp:{each}" for each in addresses)) == ["web-2"] * 3
        assert lab.servers("web-1", f"tcp:host:{PORT}") == ["node-2"]
        assert lab.ask("web-1", "tls:kubernetes.default.svc:443") == ["connected"]
        assert get(lab.spec.node_ip(2), node_port).startswith("web-2")
    finally:
        lab.pyb.delete("networkpolicy", "deny")
        lab.pyb.settle()


@pytest.mark.parametrize("process", ["node-2", "proxy", "supervisor"])
def test_node_networks_outlive_a_killed_process(lab: Lab, process: str):
    before = lab.namespaces()
    directory = lab.spec.run
    is_supervisor = process == "supervisor"
    pid = run_dir.locked_by(directory) if is_supervisor else run_dir.pid_of(directory, process)
    assert pid
    run_dir.end([pid], grace_s=0)
    lab.up()
    lab.wait_connected()
    assert lab.namespaces() == before
    assert lab.pyb.get("pod", "host-2")["status"]["containerStatuses"][0]["restartCount"] == 0


def test_an_isolated_node_takes_its_ports_along(lab: Lab):
    node_ip = lab.spec.node_ip(2)
    ports = (PORT, lab.host_port, lab.node_port("web"))
    lab.run("node", "isolate", "node-2")
    try:
        from_outside = (f"syn:{node_ip}:{port}" for port in ports)
        assert lab.ask("host-1", *from_outside) == ["TimeoutError"] * len(ports)
        from_inside = (f"tcp:{node_ip}:{port}" for port in ports)
        assert lab.servers("host-2", *from_inside) == ["node-2", "web-2", "web-2"]
        on_loopback = [f"tcp:127.0.0.1:{port}" for port in ports]
        on_loopback.append(f"udp:127.0.0.1:{lab.node_port('web', 'UDP')}")
        assert lab.servers("host-2", *on_loopback) == ["node-2", "web-2", "web-2", "web-2"]
    finally:
        lab.run("node", "heal")
    lab.wait_connected()


def test_a_node_that_boots_has_forgotten_its_connections(lab: Lab):
    node_ip = lab.spec.node_ip(2)
    lab.pyb.apply(service("near", "web-1"))
    lab.pyb.settle()
    before = lab.namespaces()
    with socket.create_connection((node_ip, lab.node_port("near")), WAIT_S) as connection:
        lab.run("node", "stop", "node-2")
        lab.run("node", "heal")
        until(lambda: len(lab.namespaces().items() - before.items()), 1)
        lab.wait_connected()
        with pytest.raises(ConnectionResetError):
            request(connection)


def test_an_ingress_outlives_the_first_node(lab: Lab):
    backend = {"service": {"name": "web", "port": {"number": PORT}}}
    ingress = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": "web"},
        "spec": {"defaultBackend": backend, "rules": [{"host": "web.localhost"}]},
    }

    def server(client: str) -> str:
        try:
            answer = lab.pyb.exec(client, "python3", "-IS", "-c", FETCH, "http://web.localhost")
        except CommandError as error:  # the Ingress is not served yet
            return str(error)
        return answer.split()[0]

    lab.pyb.apply(ingress)
    until(lambda: server("host-1"), "web-2")
    lab.run("node", "stop", "node-1")
    try:
        assert [server("web-2"), server("host-2")] == ["web-2", "web-2"]
    finally:
        lab.run("node", "heal")
    lab.wait_connected()
    assert server("host-1") == "web-2"
    lab.pyb.delete("ingress", "web")


def test_a_new_holder_gets_new_node_networks(lab: Lab):
    if lab.spec.privileged:
        pytest.skip("only a rootless cluster has a holder")
    before = lab.namespaces()
    run_dir.end([run_dir.pid_of(lab.spec.run, "network")], grace_s=0)
    until(lambda: len(lab.namespaces().items() - before.items()), len(NODES))
    lab.wait_connected()


def test_an_added_node_gets_a_network_and_takes_it_along(lab: Lab):
    before = host_state()
    node_port = lab.node_port("web")
    lab.up("--nodes=3")
    lab.pyb.settle()
    assert lab.servers("web-1", f"tcp:{lab.spec.node_ip(3)}:{node_port}") == ["web-2"]
    lab.up("--nodes=2")
    assert (len(lab.namespaces()), host_state()) == (len(NODES), before)
    lab.wait_connected()


def test_down_removes_the_networks_and_strict_decides_whether_they_return(lab: Lab):
    def down() -> None:
        for each in lab.pyb.list("pods"):  # their restarts would be delayed
            lab.pyb.delete("pod", each["metadata"]["name"])
        lab.run("down")

    down()
    assert lab.spec.bridge not in host_state()
    assert list(lab.spec.node_networks.iterdir()) == []
    lab.up("--no-strict")
    lab.pyb.apply(pod("host-2", "node-2", host_network=True))
    lab.pyb.wait("pod", "host-2", "Ready", timeout_s=WAIT_S)
    assert get("127.0.0.1", PORT) == "node-2 127.0.0.1"
    down()
    lab.up("--strict")
    lab.deploy()
    lab.wait_connected()
    assert lab.ask("web-1", "tls:kubernetes.default.svc:443") == ["connected"]
