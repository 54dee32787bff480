"""The own networks of a cluster's nodes, as root and rootless. The tests run in order."""

import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.linux import close_wait, namespaces
from pybernetes.pytest import Clusters, CommandError
from pybernetes.testing.ports import free_port
from pybernetes.uninterrupted import in_own_thread
from tests.support.bridge_filter import turn_off_bridge_filter
from tests.support.image_layers import archive
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.node_network_lab import IMAGE, NODES, PORT, WAIT_S, Lab, get, pod, service
from tests.support.python_image import ENV, python_layer
from tests.support.requirements import require
from tests.support.rootless_user import rootless_user
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)

HALF_CLOSE = """
import os, select, socket, sys
sock = socket.create_connection((sys.argv[1], int(sys.argv[2])))
sock.send(b"GET /")
poll = select.poll()
poll.register(sock, select.POLLRDHUP)
poll.poll()
print(sock.getsockname()[1], flush=True)
if os.fork() == 0:
    os.closerange(0, 3)
    select.select([], [], [], 120)
"""
"""Leaves a connection that only the server has closed, and prints its local port."""
PRINT_CONNTRACK = "print(open('/proc/net/nf_conntrack').read())"
FETCH = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1], timeout=20).read().decode())"


def request(connection: socket.socket) -> bytes:
    connection.sendall(b"GET /")
    return connection.recv(1)


def network_policy(**spec: object) -> dict[str, object]:
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "deny"},
        "spec": spec,
    }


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
            user.up("--nodes=2")
            user.load(image)
            lab = Lab(user.home / "data", user.run)
        else:
            home = tmp_path_factory.mktemp("node-networks")
            flag = f"--data-dir={home / 'data'}"
            lab = Lab(home / "data", lambda *arguments: run(PYBERNETES, *arguments, flag))
            stack.callback(lab.run, "down", "--purge")
            lab.up("--nodes=2", "--runtime=process", f"--api-port={free_port()}")
            (home / "image.tar").write_bytes(image)
            lab.run("load", home / "image.tar")
        cluster = stack.enter_context(pyb_factory.existing(lab.spec.kubeconfig))
        lab.pyb = cluster.in_namespace("default")
        turn_off_bridge_filter(lab.spec)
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
            assert answers == [f"{server} {lab.ip(client)}"] * 2
        apis = [
            "tls:kubernetes.default.svc:443",
            f"tls:{spec.api_endpoint}:{spec.api_port}",
            *(f"tls:{spec.node_ip(number)}:{spec.ports[f'node-{number}']}" for number in (1, 2)),
        ]
        assert lab.ask(client, *apis) == ["connected"] * len(apis)
    assert lab.servers("host-2", f"tcp:host:{PORT}") == ["node-2"]


def test_a_port_that_a_service_lacks_does_not_lead_to_a_host_server(lab: Lab):
    unused_ip = str(IPv4Network(lab.spec.service_cidr)[9])
    with socket.create_server(("", 0)) as host_server:
        _, port = host_server.getsockname()
        for client in ("host-1", "web-1"):
            answers = lab.ask(client, f"syn:web:{port}", f"syn:{unused_ip}:{port}")
            assert answers == ["ConnectionRefusedError"] * 2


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
    node_port = lab.node_port("web")
    addresses = (f"{lab.ip('web-2')}:{PORT}", f"web:{PORT}", f"{lab.spec.node_ip(2)}:{node_port}")
    lab.pyb.apply(network_policy(podSelector={"matchLabels": {"app": "web-2"}}))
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


def test_network_policies_also_act_within_a_node(lab: Lab):
    lab.pyb.apply(pod("near", "node-2"))
    lab.pyb.wait("pod", "near", "Ready", timeout_s=WAIT_S)
    node_ip = lab.spec.node_ip(2)
    addresses = [f"{lab.ip('web-2')}:{PORT}", f"web:{PORT}", f"{node_ip}:{lab.node_port('web')}"]
    addresses.append(f"{node_ip}:{PORT}")
    assert lab.servers("near", *(f"tcp:{each}" for each in addresses)) == [*["web-2"] * 3, "node-2"]
    only_dns = [{"ports": [{"port": 53, "protocol": "UDP"}]}]
    selector = {"matchLabels": {"app": "near"}}
    lab.pyb.apply(network_policy(podSelector=selector, policyTypes=["Egress"], egress=only_dns))
    try:
        lab.pyb.settle()
        assert lab.ask("near", *(f"syn:{each}" for each in addresses)) == ["TimeoutError"] * 4
    finally:
        lab.pyb.delete("networkpolicy", "deny")
        lab.pyb.delete("pod", "near")
        lab.pyb.settle()


@pytest.mark.parametrize("client", ["host-1", "web-1"])
def test_a_node_tracks_its_pods_connections_as_with_kube_proxy(lab: Lab, client: str):
    if not Path("/proc/net/nf_conntrack").exists():
        pytest.skip("needs a kernel that lists connections in /proc")
    server = (lab.spec.node_ip(2), str(lab.host_port))
    local_port = lab.pyb.exec(client, "python3", "-IS", "-c", HALF_CLOSE, *server).strip()
    ports = f"sport={local_port} dport={lab.host_port} "

    def entry() -> tuple[str, int]:
        table = lab.pyb.exec("host-1", "python3", "-IS", "-c", PRINT_CONNTRACK)
        (line,) = [line for line in table.splitlines() if ports in line]
        _, _, _, _, timeout_s, state, *_ = line.split()
        return state, int(timeout_s)

    until(lambda: entry()[0], "CLOSE_WAIT")  # once the client's delayed ACK has left
    assert 3600 - WAIT_S < entry()[1] <= 3600


def test_the_pod_network_remembers_half_closed_connections_for_an_hour(lab: Lab):
    pid = os.getpid() if lab.spec.privileged else run_dir.pid_of(lab.spec.run, "network")

    def read_timeout() -> str:
        namespaces.enter(Path(f"/proc/{pid}/ns/net"))
        return close_wait.SYSCTL.read_text()

    assert in_own_thread(read_timeout) == "3600\n"


def test_a_node_pulls_from_its_own_localhost(lab: Lab):
    assert "from node-2 127.0.0.1" in lab.pull_error("node-2", f"localhost:{PORT}")
    assert "from web-2 " in lab.pull_error("node-1", f"localhost:{lab.node_port('web')}")
    # The host's localhost has this port too, and leads to one of the nodes.
    assert "from web-1 " in lab.pull_error("node-1", f"127.0.0.1:{lab.host_port}")
    assert "from web-2 " in lab.pull_error("node-2", f"127.0.0.1:{lab.host_port}")


def test_a_node_pulls_from_the_hosts_localhost_at_its_other_ports(lab: Lab):
    with ImageRegistry() as registry:
        lab.pull_error("node-2", f"localhost:{registry.port}")
    assert {request.path for request in registry.requests} == {"/v2/missing/manifests/1"}


def test_a_node_pulls_from_the_clusters_addresses(lab: Lab):
    cluster_ip = lab.pyb.get("service", "web")["spec"]["clusterIP"]
    for address in (cluster_ip, lab.ip("web-2")):
        # The server answers, but without the TLS that a registry at such an address needs.
        assert "[SSL" in lab.pull_error("node-1", f"{address}:{PORT}")


@pytest.mark.parametrize("process", ["node-2", "proxy", "supervisor"])
def test_node_networks_outlive_a_killed_process(lab: Lab, process: str):
    before = lab.namespaces()
    directory = lab.spec.run
    is_supervisor = process == "supervisor"
    pid = run_dir.supervisor_pid(directory) if is_supervisor else run_dir.pid_of(directory, process)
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


def test_pods_get_new_sandboxes_when_their_nodes_network_is_replaced(lab: Lab):
    before = lab.namespaces()
    (lab.spec.node_networks / f"{lab.spec.node_ip(2)}.id").unlink()
    run_dir.end([run_dir.pid_of(lab.spec.run, "node-2")], grace_s=0)
    until(lambda: len(lab.namespaces().items() - before.items()), 1)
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


def test_down_removes_the_networks_and_up_restores_them(lab: Lab):
    for each in lab.pyb.list("pods"):  # their restarts would be delayed
        lab.pyb.delete("pod", each["metadata"]["name"])
    lab.run("down")
    assert lab.spec.bridge not in host_state()
    assert list(lab.spec.node_networks.iterdir()) == []
    lab.up()
    lab.deploy()
    lab.wait_connected()
    assert lab.ask("web-1", "tls:kubernetes.default.svc:443") == ["connected"]
