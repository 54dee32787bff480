"""`pybernetes up` after a package upgrade fails no request, and makes nothing unready."""

import errno
import json
import signal
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPException

import pytest
import yaml
from dnslib import DNSRecord

from pybernetes.cluster import launch
from pybernetes.cluster.plan import HANDOVER_SOCKET
from pybernetes.linux.files import socket_address
from tests.support.machines.clusters import IMAGE, RUNTIME, load_busybox
from tests.support.machines.endpoints import PORT, Endpoint
from tests.support.machines.ha_cluster import HaCluster
from tests.support.routes import ingress
from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.needs("busybox"), pytest.mark.timeout(400)]

NODE_PORT = 30080
DNS = "10.96.0.10"
TIMEOUT_S = 30
REQUESTS_PER_S = 150
SERVE = f"mkdir /tmp/www; echo ok > /tmp/www/index.html; exec httpd -f -p {PORT} -h /tmp/www"
OK = "200 ok"


def deploy(machine, machines=1):
    """Create three replicas, a Service, an Ingress and a policy; return the Ingress's address."""
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", SERVE]}
    main["readinessProbe"] = {"httpGet": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 30}
    labels = {"labels": {"app": "web"}}
    pods = {"metadata": labels, "spec": {"terminationGracePeriodSeconds": 0, "containers": [main]}}
    web_spec = {"selector": {"matchLabels": labels["labels"]}, "template": pods}
    idle = {"name": "main", "image": IMAGE, "command": ["sleep", "3600"]}
    clients = {
        "selector": {"matchLabels": {"app": "client"}},
        "template": {
            "metadata": {"labels": {"app": "client"}},
            "spec": {"terminationGracePeriodSeconds": 0, "containers": [idle]},
        },
    }
    ports = [{"port": 80, "targetPort": PORT, "nodePort": NODE_PORT}]
    policy = {"podSelector": web_spec["selector"], "ingress": [{"ports": [{"port": PORT}]}]}
    objects = [
        {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        for version, kind, name, spec in (
            ("apps/v1", "Deployment", "web", {"replicas": 3, **web_spec}),
            ("apps/v1", "DaemonSet", "client", clients),
            (
                "v1",
                "Service",
                "web",
                {"type": "NodePort", "selector": {"app": "web"}, "ports": ports},
            ),
            ("networking.k8s.io/v1", "NetworkPolicy", "web", policy),
        )
    ]
    objects.append(ingress("web", "web.test"))
    machine.kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(objects))
    machine.kubectl("rollout", "status", "deployment/web")
    machine.kubectl(
        "wait", "daemonset/client", f"--for=jsonpath={{.status.numberReady}}={machines}"
    )
    address = "--for=jsonpath={.status.loadBalancer.ingress[0].ip}"
    ready_ingress = machine.kubectl_json("wait", "ingress/web", address)
    return ready_ingress["status"]["loadBalancer"]["ingress"][0]["ip"]


def client_pod(control_plane, machine):
    selectors = (
        "--selector=app=client",
        f"--field-selector=spec.nodeName={machine.spec.node_name(1)}",
    )
    (pod,) = control_plane.kubectl_json("get", "pods", *selectors)["items"]
    return Endpoint.of_pod(machine, machine.data_dir / "nodes" / "node-1", pod)


class Client(HTTPConnection):
    """An HTTP client that never retries.

    With `keeps_alive`, it reconnects only after `Connection: close`.
    """

    def __init__(self, source, address, port=80, *, keeps_alive=False):
        super().__init__(address, port)
        self.place = source
        self.keeps_alive = keeps_alive

    def __str__(self):
        where = f"{self.place.address} to {self.host}:{self.port}"
        return where + " with keep-alive" * self.keeps_alive

    def connect(self):
        address = self.host
        if address[0].isalpha():
            query = DNSRecord.question(address).pack()
            response = self.place.exchange(DNS, 53, query, socket.SOCK_DGRAM, TIMEOUT_S)
            address = str(DNSRecord.parse(response).get_a().rdata)
        self.sock = self.place.new_socket()
        self.sock.settimeout(TIMEOUT_S)
        self.sock.connect((address, self.port))

    def get(self):
        try:
            self.request("GET", "/", headers={"Host": "web.test"})
            response = self.getresponse()
            outcome = f"{response.status} {response.read().decode().strip()}"
        except (OSError, HTTPException) as error:
            outcome = repr(error)
        if outcome != OK or not self.keeps_alive:
            self.close()
        return outcome


def clients_at(source, ingress_address, *node_addresses):
    return [
        Client(source, "web.default.svc.cluster.local"),
        *(Client(source, each, NODE_PORT) for each in node_addresses),
        Client(source, ingress_address),
        Client(source, ingress_address, keeps_alive=True),
    ]


@contextmanager
def assert_no_request_fails(clients):
    def keep_requesting(client):
        outcomes = Counter([client.get()])
        while not stop.wait(len(clients) / REQUESTS_PER_S):
            outcomes[client.get()] += 1
        return outcomes + Counter([client.get()])

    stop = threading.Event()
    with ExitStack() as stack:
        for client in clients:
            until(stack.enter_context(closing(client)).get, OK)
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
        stack.callback(stop.set)
        running = {str(each): pool.submit(keep_requesting, each) for each in clients}
        yield
    outcomes = {name: each.result() for name, each in running.items()}
    print(sum(each.total() for each in outcomes.values()), "requests")
    assert {name: each for name, each in outcomes.items() if set(each) != {OK}} == {}


@contextmanager
def assert_readiness_unchanged(machine):
    paths = ("/api/v1/nodes", "/api/v1/namespaces/default/pods")
    before = {path: json.loads(machine.kubectl("get", "--raw", path)) for path in paths}
    yield
    for path, listed in before.items():
        after = json.loads(machine.kubectl("get", "--raw", path))
        assert [*map(readiness, after["items"])] == [*map(readiness, listed["items"])]


def readiness(found):
    """Include `lastTransitionTime`, which reveals even a brief change."""
    status = found["status"]
    (ready,) = (each for each in status["conditions"] if each["type"] == "Ready")
    containers = [
        (each["containerID"], each["state"]) for each in status.get("containerStatuses", ())
    ]
    return found["metadata"]["name"], ready["status"], ready["lastTransitionTime"], containers


def install_new_version(machine):
    record = machine.spec.run / launch.FILE
    record.write_text(json.dumps({**json.loads(record.read_text()), "code": "earlier"}))


def upgrade(machine, *flags):
    install_new_version(machine)
    assert "The package has changed" in machine.pybernetes("up", *flags)


def pid_of(machine, name):
    return int((machine.spec.run / f"{name}.pid").read_text().split()[0])


def is_running(machine, pid):
    try:
        return machine.path(f"/proc/{pid}/cmdline").read_bytes() != b""
    except FileNotFoundError, ProcessLookupError:
        return False


@contextmanager
def slow_request(machine):
    """Yield a connection to the Service whose request is not complete yet."""
    address = machine.kubectl_json("get", "service/web")["spec"]["clusterIP"]
    with machine.socket() as connection:
        connection.settimeout(TIMEOUT_S)
        connection.connect((address, 80))
        connection.sendall(b"GET / HTTP/1.0\r\n")
        yield connection


def assert_a_closed_port_refuses(machine):
    """A listener that the proxy has inherited holds SYNs again once the handover is over."""
    address = machine.kubectl_json("get", "service/web")["spec"]["clusterIP"]

    def set_target_port(port):
        patch = [{"op": "replace", "path": "/spec/ports/0/targetPort", "value": port}]
        machine.kubectl("patch", "service/web", "--type=json", f"--patch={json.dumps(patch)}")

    def connect_error():
        with machine.socket() as connection:
            return connection.connect_ex((address, 80))

    set_target_port(PORT + 1)
    until(connect_error, errno.ECONNREFUSED)
    assert {connect_error() for _ in range(20)} == {errno.ECONNREFUSED}
    set_target_port(PORT)


def test_a_single_machine_upgrade_is_seamless_and_survives_proxy_failures(lab):
    machine = lab.add("one")
    script = "ip -4 route show table all; nft list tables"
    network_state = partial(machine.run, "sh", "-c", script)
    before = network_state()
    machine.pybernetes("up", RUNTIME)
    load_busybox(machine)
    address = deploy(machine)
    host = Endpoint.of_machine(machine)
    clients = [
        *clients_at(host, address, "127.0.0.1"),
        *clients_at(client_pod(machine, machine), address, machine.spec.node_ip(1)),
        Client(host, "127.0.0.1"),
    ]
    socket_file = machine.spec.run / HANDOVER_SOCKET
    with assert_no_request_fails(clients), assert_readiness_unchanged(machine):
        with slow_request(machine) as connection:
            old = pid_of(machine, "proxy")
            upgrade(machine)
            assert pid_of(machine, "proxy") != old
            connection.sendall(b"\r\n")
            with connection.makefile("rb") as response:
                assert response.read().endswith(b"\r\n\r\nok\n")
        until(partial(is_running, machine, old), False)

        # A successor that dies before it has taken over.
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as successor:
            with socket_address(socket_file) as path:
                successor.connect(path)
            assert successor.recv(1, socket.MSG_PEEK)
        old = pid_of(machine, "proxy")
        upgrade(machine)
        until(partial(is_running, machine, old), False)
    assert_a_closed_port_refuses(machine)

    socket_file.unlink()  # as with the proxy of an earlier release
    old = pid_of(machine, "proxy")
    upgrade(machine)
    assert not is_running(machine, old)
    for client in clients:
        with closing(client):
            until(client.get, OK)

    with slow_request(machine):
        old = pid_of(machine, "proxy")
        upgrade(machine)
        assert is_running(machine, old)
        machine.pybernetes("down")
    until(machine.pids, set())
    assert network_state() == before
    assert not socket_file.exists()


def test_a_hung_proxy_is_killed_and_draining_is_limited(lab):
    machine = lab.add("one")
    machine.env["PYBERNETES_PROXY_HANDOVER_DRAIN_S"] = "1"
    machine.pybernetes("up", RUNTIME)
    load_busybox(machine)
    client = Client(Endpoint.of_machine(machine), deploy(machine))
    old = pid_of(machine, "proxy")
    machine.kill(old, signal.SIGSTOP)
    upgrade(machine)
    assert not is_running(machine, old)
    until(client.get, OK)
    with slow_request(machine) as connection:
        upgrade(machine)
        with pytest.raises(ConnectionResetError):
            connection.recv(1)


@pytest.mark.needs("etcdctl")
def test_a_rolling_upgrade_fails_no_request_and_keeps_the_quorum(lab):
    cluster = HaCluster(lab, 4)
    machines = cluster.machines
    outside = Endpoint.of_machine(lab.add("outside"))
    first, second, third = cluster.control_plane
    address = deploy(first, len(machines))
    clients = [Client(outside, each.address, NODE_PORT) for each in machines]
    clients += [Client(outside, each.address) for each in cluster.control_plane]
    for machine in machines:
        for source in (Endpoint.of_machine(machine), client_pod(first, machine)):
            clients += clients_at(source, address, machine.address)
    with assert_no_request_fails(clients), assert_readiness_unchanged(first):
        for machine in machines:
            was_leader = cluster.store_leader() is machine
            upgrade(machine)
            if was_leader:
                assert cluster.store_leader() is not machine

    third.power_off()
    install_new_version(first)
    store = pid_of(first, "store-1")
    refused = first.attempt("pybernetes", "up")
    assert refused.returncode == 1
    assert f"1 of 3 control-plane machines did not respond ({third.address})" in refused.stderr
    assert is_running(first, store)
    upgrade(machines[-1])  # a worker runs no store member
    upgrade(first, "--force")
    second.kubectl("create", "configmap", "written")
