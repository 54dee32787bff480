"""NetworkPolicies in a real cluster, which has a private network namespace. Tests run in order.

Clients are sockets that the test creates in a pod's network namespace.
"""

import asyncio
import json
import socket
from contextlib import contextmanager

import pytest
import yaml

from pybernetes.cli.why.connection import Query, explain
from pybernetes.client.connect import connect
from pybernetes.cluster.spec import ClusterError
from pybernetes.contracts import policy_table
from pybernetes.linux.node_networks import socket_inside
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.operations.faults import service_faults
from pybernetes.testbed import accounts
from tests.support.bridge_filter import turn_off_bridge_filter
from tests.support.local_cluster import PYBERNETES, LocalCluster, run, running
from tests.support.network_policies import app
from tests.support.own_network import own_network
from tests.support.python_image import IMAGE, provide_python_image

pytestmark = [pytest.mark.needs("root", "ip", "nft", "kubectl"), pytest.mark.timeout(300)]

WAIT_S = 60
DROPPED_S = 0.2
"""The connect timeout after which a SYN counts as dropped: the kernel completes a handshake at
once, even for a busy server.
"""
NODE_PORT = 30080
HOST_PORT = 8080
SERVER = """
import socket
server = socket.create_server(("", 80))
while True:
    with server.accept()[0] as client:
        client.send(socket.gethostname().encode())
"""
DNS = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}
GATEWAY = DNS | {"podSelector": {"matchLabels": {"k8s-app": "pybernetes-gateway"}}}


def manifest(kind, name, spec, **labels):
    version = "v1" if kind in ("Pod", "Service") else "networking.k8s.io/v1"
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}


def pod(name, port=None, **labels):
    container = {"name": "main", "image": IMAGE, "command": ["sleep", "infinity"]}
    if port is not None:
        container["command"] = ["python3", "-IS", "-c", SERVER]
        container["ports"] = [{"name": "web", "containerPort": 80, **port}]
        container["readinessProbe"] = {"tcpSocket": {"port": 80}, "periodSeconds": 1}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container]}
    return manifest("Pod", name, spec, **{"app": name, **labels})


def policy(name, pods, **rules):
    spec = {"podSelector": pods, "policyTypes": [each.title() for each in rules], **rules}
    return manifest("NetworkPolicy", name, spec)


class World:
    def __init__(self, cluster):
        self.cluster = cluster
        self.spec = cluster.spec
        self.kubectl = cluster.kubectl
        self.settle = cluster.settle
        self.ip = {}
        self._namespaces = {}

    def apply(self, *objects):
        self.kubectl("apply", "--warnings-as-errors", "-f-", stdin=yaml.safe_dump_all(objects))

    def refresh(self):
        self.kubectl("wait", "pods", "--all", "--for=condition=Ready", f"--timeout={WAIT_S}s")
        self.settle()
        for each in self.cluster.kubectl_json("get", "pods,services")["items"]:
            meta = each["metadata"]
            if each["kind"] == "Pod":
                self.ip[meta["name"]] = each["status"]["podIP"]
                pattern = f"nodes/*/pods/{meta['uid']}/netns"
                (self._namespaces[meta["name"]],) = self.cluster.data_dir.glob(pattern)
            else:
                self.ip[f"svc/{meta['name']}"] = each["spec"]["clusterIP"]

    @contextmanager
    def connection(self, client, address, port, timeout_s):
        """Open a connection; yield None if the SYN is dropped."""
        with socket_inside(self._namespaces[client], socket.AF_INET) as sock:
            sock.settimeout(timeout_s)
            try:
                sock.connect((self.ip.get(address, address), port))
            except TimeoutError:
                yield None
            else:
                yield sock

    def connects(self, client, address, port=80):
        with self.connection(client, address, port, DROPPED_S) as sock:
            return sock is not None

    def fetch(self, client, address, port=80, request=b""):
        with self.connection(client, address, port, WAIT_S) as sock:
            assert sock is not None
            sock.sendall(request)
            return sock.recv(999).decode()

    def why(self, client, to, port="", kubeconfig=None):
        async def ask():
            async with connect(kubeconfig or self.spec.kubeconfig) as api:
                return await explain(api, self.spec, Query("default", client, to, "", port))

        return asyncio.run(ask()).splitlines()

    def assert_guest_reaches_only_the_lobby(self):
        """As with kube-proxy, a SYN that gets the Service's other backend is dropped."""
        served_count = dropped_count = 0
        while served_count < 5 or not dropped_count:
            with self.connection("guest", "svc/both", 80, DROPPED_S) as sock:
                if sock is None:
                    dropped_count += 1
                else:
                    sock.settimeout(WAIT_S)
                    assert sock.recv(999) == b"lobby"
                    served_count += 1

    def assert_guest_is_denied(self):
        assert [self.connects(each, "vault") for each in ("clerk", "guest")] == [True, False]
        assert not self.connects("guest", "svc/vault")


def vault_policy():
    return policy("vault", app("vault"), ingress=[{"from": [{"podSelector": app("clerk")}]}])


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with own_network():
        run("ip", "link", "set", "lo", "up")
        with running(LocalCluster(tmp_path_factory.mktemp("policy") / "cluster")) as cluster:
            turn_off_bridge_filter(cluster.spec, is_in_own_network=True)
            provide_python_image(cluster)
            test_world = World(cluster)
            ports = [{"port": 80, "nodePort": NODE_PORT}]
            test_world.apply(
                vault_policy(),
                pod("vault", {"hostPort": HOST_PORT}, tier="web"),
                pod("lobby", {}, tier="web"),
                pod("clerk"),
                pod("guest"),
                manifest(
                    "Service",
                    "vault",
                    {"type": "LoadBalancer", "selector": {"app": "vault"}, "ports": ports},
                ),
                manifest("Service", "both", {"selector": {"tier": "web"}, "ports": [{"port": 80}]}),
            )
            test_world.refresh()
            yield test_world
            test_world.apply(policy("vault", {}, ingress=[]))
            test_world.settle()
            assert "policy" in run("nft", "list", "tables")
        assert "pybernetes" not in run("nft", "list", "tables")


@pytest.mark.core
def test_policy_admits_only_allowed_clients_on_every_pod_address(world):
    node = world.spec.node_ip(1)
    balancer = world.kubectl("get", "svc/vault", "-o=jsonpath={.status.loadBalancer.ingress[0].ip}")
    for target in (("vault",), ("svc/vault",), (balancer,), (node, NODE_PORT), (node, HOST_PORT)):
        assert world.fetch("clerk", *target) == "vault"
        assert not world.connects("guest", *target)
    assert world.fetch("vault", "svc/vault") == "vault"
    with socket.create_connection((world.ip["svc/vault"], 80), WAIT_S) as from_node:
        assert from_node.recv(99) == b"vault"
    world.assert_guest_reaches_only_the_lobby()


def test_why_command_names_the_deciding_policy(world):
    assert world.why("clerk", "pod/vault", "web") == [
        "pod default/clerk -> pod default/vault, port 80/TCP: allowed",
        "  egress: allowed: no NetworkPolicy isolates it",
        "  ingress: allowed by NetworkPolicy default/vault, spec.ingress[0]",
    ]
    data_dir_flag = f"--data-dir={world.cluster.data_dir}"
    lines = run(PYBERNETES, "why", "pod/guest", "--to=svc/both", data_dir_flag).splitlines()
    assert lines[0].endswith("service default/both, port 80/TCP: allowed to 1 of 2 backends")
    denial = "    ingress: denied: isolated by NetworkPolicy default/vault, and no rule matches"
    assert denial in lines
    for address, port in ((world.ip["svc/vault"], ""), (world.spec.node_ip(1), str(NODE_PORT))):
        assert denial in world.why("guest", address, port)
    assert world.why("guest", world.ip["vault"], "53/udp")[0].endswith("port 53/UDP: denied")
    for to, port, error in (
        ("deploy/a", "", "must be svc/NAME, pod/NAME or an IPv4 address"),
        ("svc/vault", "81", "has no such port"),
        ("pod/clerk", "", "give a number with --port"),
        ("pod/vault", "65536", "must be between 1 and 65535"),
    ):
        with pytest.raises(ClusterError, match=error):
            world.why("guest", to, port)
    with pytest.raises(NotFound, match='services "none" not found'):
        world.why("guest", "svc/none")


def test_why_command_respects_the_rbac_of_the_user(world, tmp_path):
    world.kubectl("create", "role", "pods", "--verb=get", "--resource=pods")
    world.kubectl("create", "rolebinding", "pods", "--role=pods", "--serviceaccount=default:dev")
    spec = world.spec
    as_user = accounts.of_service_account(
        spec.kubeconfig, tmp_path, spec.pki, None, "dev", "default"
    )
    kubeconfig = asyncio.run(as_user)
    lines = world.why("guest", "pod/vault", kubeconfig=kubeconfig)
    assert lines[0].endswith(": unknown")
    assert lines[2] == "  ingress: you may not list the NetworkPolicies of namespace default"
    with pytest.raises(Forbidden):
        world.why("guest", "svc/vault", kubeconfig=kubeconfig)


def test_egress_rules_cover_dns_the_api_server_and_the_gateway(world):
    def reached():
        dns = world.spec.dns_address
        gateway = world.ip["gateway"]
        targets = ((dns, 53), ("svc/kubernetes", 443), (gateway, 80), ("svc/both", 80))
        return [world.connects("guest", *each) for each in targets]

    def status(client, host):
        request = f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()
        return world.fetch(client, "gateway", request=request).split()[1]

    backend = {"service": {"name": "both", "port": {"number": 80}}}
    world.apply(manifest("Ingress", "web", {"defaultBackend": backend}))
    address = "jsonpath={.status.loadBalancer.ingress[0].ip}"
    world.kubectl("wait", "ingress/web", f"--for={address}", f"--timeout={WAIT_S}s")
    world.ip["gateway"] = world.kubectl("get", "ingress/web", f"-o={address}")
    world.apply(policy("guest", app("guest"), egress=[]))
    world.settle()
    assert reached() == [False] * 4

    (api,) = world.cluster.kubectl_json("get", "endpointslice/kubernetes")["endpoints"]
    peers = [DNS, GATEWAY, {"ipBlock": {"cidr": f"{api['addresses'][0]}/32"}}]
    world.apply(policy("guest", app("guest"), egress=[{"to": peers}]))
    world.settle()
    assert reached() == [True, True, True, False]
    assert status("guest", "a") == "403"
    assert world.why("guest", world.spec.dns_address)[0].endswith("DNS, port 53/UDP: allowed")
    world.kubectl("delete", "netpol/guest", "ingress/web")
    world.settle()


def test_nftables_table_is_restored_after_a_flush(world):
    run("nft", "flush", "ruleset")
    while "policy" not in run("nft", "list", "tables"):
        pass
    assert f"{world.ip['vault']} . {world.ip['vault']}" in run("nft", "list", "ruleset")
    world.assert_guest_is_denied()


def test_new_pod_waits_for_the_proxy_which_restarts_without_apiserver(world):
    service_faults.pause(world.spec, "proxy")
    try:
        world.assert_guest_is_denied()
        world.apply(pod("late", {}, app="vault"))
        world.kubectl("wait", "pod/late", "--for=jsonpath={.status.podIP}", f"--timeout={WAIT_S}s")
        late = world.cluster.kubectl_json("get", "pod/late")
        assert not [*world.cluster.data_dir.glob(f"nodes/*/pods/{late['metadata']['uid']}/netns")]
        service_faults.pause(world.spec, "apiserver")
    finally:
        service_faults.thaw(world.spec, "proxy")
    try:
        world.cluster.kill("proxy")
        while not serves(world):
            pass
        world.assert_guest_reaches_only_the_lobby()
        world.assert_guest_is_denied()
    finally:
        service_faults.thaw(world.spec, "apiserver")
    world.refresh()
    assert [world.connects(each, "late") for each in ("clerk", "guest")] == [True, False]
    world.kubectl("delete", "pod/late", "--now")  # it is behind the other tests' Service
    world.refresh()


def serves(world):
    try:
        return world.fetch("clerk", "svc/vault") == "vault"
    except ConnectionError:
        return False


def test_table_is_removed_if_policies_were_deleted_during_downtime(world):
    service_faults.pause(world.spec, "proxy")
    world.kubectl("delete", "netpol", "--all")
    world.cluster.kill("proxy")
    while "policy" in run("nft", "list", "tables"):
        pass
    world.settle()
    assert world.fetch("guest", "svc/vault") == "vault"
    annotations = json.loads(
        world.kubectl("get", "node/node-1", "-o=jsonpath={.metadata.annotations}")
    )
    assert annotations[policy_table.ANNOTATION] == policy_table.ENFORCED
    world.apply(vault_policy())  # the core test may run after this one
    world.settle()
