"""A rootless cluster with an isolated pod network. The tests run in order."""

import errno
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.contracts.ingress_ports import LOCALHOST_HOSTS
from pybernetes.linux.pids import wait_gone
from pybernetes.machinery.host_restrictions import NAMESPACE_LIMIT
from pybernetes.operations.faults import service_faults
from pybernetes.operations.inspection import status
from pybernetes.pytest import Clusters, CommandError, Pyb
from pybernetes.testing.ports import free_port
from tests.support import rootless_user
from tests.support.local_cluster import PYBERNETES, run
from tests.support.python_image import IMAGE, python_archive
from tests.support.routes import ingress
from tests.support.waiting import until, until_logged

from ..machines.test_bootstrap_kubeconfig import CLOSED, PROBE_SCRIPT
from ..node.test_rootless_runtime import NOBODY, as_non_root

pytestmark = [pytest.mark.needs("setpriv"), pytest.mark.timeout(300)]

WAIT_S = 120
SERVER = """
import socket, threading
def echo(udp=socket.socket(type=socket.SOCK_DGRAM)):
    udp.bind(("", 80))
    while True:
        udp.sendto(*udp.recvfrom(99))
threading.Thread(target=echo).start()
server = socket.create_server(("", 80))
while True:
    with server.accept()[0] as client:
        if client.recv(9999):
            client.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + socket.gethostname().encode())
"""
CLIENT = """
import os, socket, ssl, sys
def get(connection, path="/", token=""):
    connection.sendall(f"GET {path} HTTP/1.1\\r\\nHost: x\\r\\nConnection: close\\r\\n"
        f"Authorization: Bearer {token}\\r\\n\\r\\n".encode())
    print(connection.recv(9999).split()[1].decode())
account, name = "/var/run/secrets/kubernetes.io/serviceaccount/", "kubernetes.default.svc"
tls = ssl.create_default_context(cafile=account + "ca.crt")
api = tls.wrap_socket(socket.create_connection((name, 443)), server_hostname=name)
get(api, "/api", open(account + "token").read())
endpoint = socket.create_connection((sys.argv[2], sys.argv[3]))
get(tls.wrap_socket(endpoint, server_hostname=sys.argv[2]), "/api", open(account + "token").read())
for host in ("web", sys.argv[1]):
    get(socket.create_connection((host, 80)))
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.sendto(b"echo", ("web", 80))
print(udp.recv(99).decode())
"""
NO_USER_NAMESPACES = (
    *("unshare", "--user", "--map-root-user", "sh", "-c"),
    'echo 0 > /proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all "$@"',
    "sh",
)


class Rootless:
    """The cluster, and a namespace with two replicas that listen on port 80."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.wrapper: Sequence[str] = ()
        self.host_port = free_port()
        self.pyb: Pyb

    def run(self, *arguments: str) -> str:
        """Run `pybernetes` as the unprivileged user."""
        environment = {**os.environ, "HOME": str(self.home), "XDG_STATE_HOME": str(self.home)}
        environment["PYBERNETES_PROXY_RESOLV_CONF"] = os.devnull  # no query leaves the machine
        command = (*self.wrapper, PYBERNETES, *arguments, f"--data-dir={self.home / 'data'}")
        return run(*command, env=environment, prefix=as_non_root())

    @property
    def spec(self) -> ClusterSpec:
        spec = load(self.home / "data")
        assert spec is not None
        return spec

    def pods(self) -> list[Any]:
        return list(self.pyb.list("pods", "app=web"))

    def wait_ready(self) -> None:
        for name in "ab":
            self.pyb.wait("pod", name, "Ready", timeout_s=WAIT_S)
        self.pyb.settle()

    def assert_pods_are_connected(self) -> None:
        self.wait_ready()
        first, second = self.pods()
        client = ("python3", "-IS", "-c", CLIENT, second["status"]["podIP"])
        endpoint = (self.spec.api_endpoint, str(self.spec.api_port))
        output = self.pyb.exec(first["metadata"]["name"], *client, *endpoint)
        assert output.split() == ["200", "200", "200", "200", "echo"]


def web(name: str, **port: int) -> dict[str, Any]:
    container = {
        "name": "web",
        "image": IMAGE,
        "command": ["python3", "-IS", "-c", SERVER],
        "ports": [{"containerPort": 80, **port}],
        "startupProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": WAIT_S},
        "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": WAIT_S},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "web"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    }


SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{name: http, port: 80}, {name: echo, port: 80, protocol: UDP}]
"""


def get(address: str) -> str:
    with urlopen(f"http://{address}/", timeout=WAIT_S) as response:
        return str(response.read().decode())


@pytest.fixture(scope="module")
def rootless(request: pytest.FixtureRequest, pyb_factory: Clusters) -> Iterator[Rootless]:
    """This test has its own cluster and networks: it may run during or after the rest."""
    for check in (("unshare", "--map-root-user", "--net", "true"), ("test", "-r", __file__)):
        if subprocess.run([*as_non_root(), *check], check=False).returncode != 0:
            pytest.skip("the non-root user cannot create namespaces or read the tests")
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        if os.getuid() == 0:
            os.chown(home, NOBODY, NOBODY)
        environment = Rootless(Path(home))
        rootless_user.create(environment.home / "data", getattr(request, "param", 82))
        environment.run("up", "--runtime=process", f"--owner={os.getpid()}")
        try:
            (environment.home / "image.tar").write_bytes(python_archive())
            environment.run("load", f"{home}/image.tar")
            with pyb_factory.existing(environment.spec.kubeconfig) as cluster:
                environment.pyb = cluster.namespace()
                environment.pyb.apply(web("a", hostPort=environment.host_port), web("b"), SERVICE)
                environment.wait_ready()
                yield environment
        finally:
            environment.run("down")


@pytest.mark.core
@pytest.mark.parametrize("rootless", [84], indirect=True, ids=["own cluster"])
def test_pods_reach_the_api_server_services_and_each_other(rootless: Rootless) -> None:
    rootless.assert_pods_are_connected()


def test_the_host_reaches_services_node_ports_and_host_ports(rootless: Rootless) -> None:
    node = rootless.spec.node_ip(1)
    service = rootless.pyb.get("service", "web")["spec"]
    address = rootless.pyb.address("web", "http")
    assert address == f"{service['clusterIP']}:64080"
    assert {get(address), get(f"{node}:{service['ports'][0]['nodePort']}")} <= {"a", "b"}
    assert get(f"{node}:{rootless.host_port}") == "a"


def test_a_pod_reaches_a_udp_node_port(rootless: Rootless) -> None:
    node_port = rootless.pyb.get("service", "web")["spec"]["ports"][1]["nodePort"]
    program = (
        "import socket; udp = socket.socket(type=socket.SOCK_DGRAM);"
        f"udp.connect(({rootless.spec.node_ip(1)!r}, {node_port}));"
        "udp.send(b'echo'); print(udp.recv(99).decode())"
    )
    assert rootless.pyb.exec("a", "python3", "-IS", "-c", program) == "echo\n"


def test_the_host_and_pods_reach_a_load_balancer(rootless: Rootless) -> None:
    (balancer,) = rootless.pyb.get("service", "web")["status"]["loadBalancer"]["ingress"]
    assert get(f"{balancer['ip']}:64080") in ("a", "b")
    program = f"import socket; print(socket.socket().connect_ex(({balancer['ip']!r}, 80)))"
    assert rootless.pyb.exec("a", "python3", "-IS", "-c", program) == "0\n"


@pytest.mark.needs("kubectl")
def test_ingress_redirects_to_a_port_that_the_client_can_reach(rootless: Rootless) -> None:
    rootless.pyb.apply(ingress("web", "", nginx={"force-ssl-redirect": "true"}))
    ready_ingress = rootless.pyb.wait(
        "ingress", "web", lambda current: current["status"]["loadBalancer"]
    )
    rootless.pyb.settle()
    address = ready_ingress["status"]["loadBalancer"]["ingress"][0]["ip"]
    program = (
        "import ssl, sys, urllib.request as u; any_certificate = ssl._create_unverified_context();"
        "print(u.urlopen(sys.argv[1], context=any_certificate).url)"
    )
    arguments = ("-IS", "-c", program)
    client = ("python3", *arguments)
    assert rootless.pyb.exec("a", *client, f"http://{address}/") == f"https://{address}/\n"
    assert (
        run(sys.executable, *arguments, f"http://{address}:64080/").strip()
        == f"https://{address}:64443/"
    )
    flags = ("get", "endpoints", "pybernetes-ingress", "--namespace=kube-system")
    endpoint = "{.subsets[0].addresses[0].ip}:{.subsets[0].ports[?(@.appProtocol=='https')].port}"
    url = f"https://{rootless.pyb.kubectl(*flags, f'-ojsonpath={endpoint}')}/"
    assert rootless.pyb.exec("a", *client, url) == f"{url}\n"


@pytest.mark.parametrize("is_missed", [False, True])
def test_a_pod_reaches_a_localhost_url_until_its_ingress_is_deleted(
    rootless: Rootless, is_missed: bool
) -> None:
    rootless.pyb.apply(ingress("auth", "auth.localhost"))
    url = until(lambda: status.urls(rootless.spec).get("Ingress"))[0]
    program = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).status)"
    client = ("python3", "-IS", "-c", program, url.replace("localhost", "auth.localhost"))
    until(lambda: rootless.pyb.exec("a", *client), "200\n", ignoring=(CommandError,))

    if is_missed:
        service_faults.pause(rootless.spec, "proxy")
    for each in rootless.pyb.list("ingresses"):
        rootless.pyb.delete("ingresses", each["metadata"]["name"])
    if is_missed:
        service_faults.kill(rootless.spec, "proxy")
        service_faults.thaw(rootless.spec, "proxy")
    system = rootless.pyb.cluster.run(rootless.pyb.cluster.access()).client

    def has_hosts() -> bool:
        service = rootless.pyb.cluster.run(system.get(Service, "pybernetes-ingress", "kube-system"))
        return LOCALHOST_HOSTS in service.metadata.annotations

    until(has_hosts, False)
    rootless.run("up")  # waits until the proxy is ready


@pytest.mark.needs("kubectl")
def test_the_api_server_reaches_a_pod(rootless: Rootless) -> None:
    path = f"/api/v1/namespaces/{rootless.pyb.namespace}/pods/b/proxy/"
    assert rootless.pyb.kubectl("get", "--raw", path) == "b"


@pytest.mark.parametrize("address", ["gateway", "host.k3d.internal.", "127.1.2.3"])
def test_a_pod_reaches_a_server_outside_the_cluster(rootless: Rootless, address: str) -> None:
    if "cannot reach nodes" in (rootless.spec.logs / "proxy.log").read_text():
        pytest.skip("this kernel has no NAT in nftables")
    host = address if address[0].isdigit() else rootless.spec.gateway_ip
    with socket.create_server((host, 0)) as server, ThreadPoolExecutor() as threads:
        server.settimeout(WAIT_S)
        target = host if address == "gateway" else address, server.getsockname()[1]
        program = f"import socket; print(socket.create_connection({target}).recv(9))"
        output = threads.submit(rootless.pyb.exec, "a", "python3", "-IS", "-c", program)
        with server.accept()[0] as client:
            client.sendall(b"hello")
        assert output.result() == "b'hello'\n"


def test_a_closed_port_refuses_a_pod_at_every_address_even_after_the_proxy_is_killed(
    rootless: Rootless,
) -> None:
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 81}]}
    metadata = {"name": "closed"}
    rootless.pyb.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    rootless.pyb.settle()
    spec = rootless.pyb.get("service", "closed")["spec"]
    node = rootless.spec.node_ip(1)
    targets = [(spec["clusterIP"], 81), (node, spec["ports"][0]["nodePort"]), (node, free_port())]
    program = f"import socket; print(*(socket.socket().connect_ex(each) for each in {targets}))"
    for _ in range(2):
        output = rootless.pyb.exec("a", "python3", "-IS", "-c", program)
        assert output.split() == [str(errno.ECONNREFUSED)] * 3
        service_faults.kill(rootless.spec, "proxy")
        rootless.run("up")  # waits until the proxy is ready
    rootless.pyb.delete("service", "closed")


def test_network_policies_are_enforced(rootless: Rootless) -> None:
    pyb = rootless.pyb
    node = rootless.spec.node_ip(1)
    a, b = (f"{each['status']['podIP']}:80" for each in rootless.pods())
    targets = (a, f"{node}:{rootless.host_port}", b)

    def reached() -> list[str]:
        pyb.settle()
        return pyb.exec("b", "python3", "-IS", "-c", PROBE_SCRIPT, "0.3", *targets).split()

    pyb.apply(CLOSED)
    assert reached() == [b]
    assert get(targets[1]) == "a"
    pyb.apply(
        CLOSED.replace("{podSelector: {}}", "{podSelector: {}, ingress: [{ports: [{port: 80}]}]}")
    )
    assert reached() == [*targets]
    pyb.delete("networkpolicy", "closed")  # it would drop the datagrams of later tests


@pytest.mark.invariant
def test_pod_network_survives_kills_of_cluster_components(rootless: Rootless) -> None:
    before = [pod["status"]["containerStatuses"][0]["containerID"] for pod in rootless.pods()]
    for name in ("supervisor", "node-1", "proxy"):
        service_faults.kill(rootless.spec, name)
    rootless.run("up")
    rootless.assert_pods_are_connected()
    old_proxy = run_dir.running_pids(rootless.spec.run)["proxy"]
    service_faults.kill(rootless.spec, "supervisor")
    rootless.run("up")
    until_logged((rootless.spec.logs / "proxy.log").read_text, 'event="took over" unclaimed=0')
    assert wait_gone(old_proxy, WAIT_S)
    rootless.assert_pods_are_connected()
    assert before == [
        pod["status"]["containerStatuses"][0]["containerID"] for pod in rootless.pods()
    ]


def test_pods_restart_when_the_network_holder_is_killed(rootless: Rootless) -> None:
    def is_restarted(pod: Any) -> bool:
        (status,) = pod["status"]["containerStatuses"]
        return bool(status["restartCount"] and status["ready"])

    run_dir.end([run_dir.running_pids(rootless.spec.run)["network"]], 0)
    for name in "ab":
        rootless.pyb.wait("pod", name, is_restarted, timeout_s=WAIT_S)
    rootless.run("up")  # waits for the proxy
    rootless.assert_pods_are_connected()


@pytest.mark.invariant
def test_down_leaves_no_process_in_the_namespaces(rootless: Rootless) -> None:
    def user_namespace_of(process: Path) -> str:
        try:
            return os.readlink(process / "ns" / "user")
        except OSError:  # the process has exited or belongs to another user
            return ""

    holder = run_dir.running_pids(rootless.spec.run)["network"]
    cluster_namespace = user_namespace_of(Path("/proc", str(holder)))
    inside = [
        int(each.name)
        for each in Path("/proc").glob("[0-9]*")
        if user_namespace_of(each) == cluster_namespace
    ]
    node_agent = run_dir.running_pids(rootless.spec.run)["node-1"]
    assert {holder, node_agent} < set(inside)  # the others are shims and containers
    rootless.run("down")
    assert [pid for pid in inside if not wait_gone(pid, WAIT_S)] == []
    assert [*rootless.spec.run.glob("network*"), *rootless.spec.data_dir.rglob("netns")] == []


def test_missing_user_namespaces_are_reported_in_an_event(rootless: Rootless) -> None:
    cause = str(NAMESPACE_LIMIT)
    rootless.wrapper = NO_USER_NAMESPACES
    assert cause in rootless.run("up", f"--owner={os.getpid()}")
    for name in "ab":
        rootless.pyb.delete("pod", name)
    pod = web("shared")
    pod["spec"]["containers"] = [{"name": "sleep", "image": IMAGE, "command": ["sleep", "900"]}]
    rootless.pyb.apply(pod)
    rootless.pyb.wait("pod", "shared", "Ready", timeout_s=WAIT_S)
    rootless.pyb.settle()
    events = [each for each in rootless.pyb.list("events") if each["reason"] == "NotIsolated"]
    assert {each["message"].partition(", because ")[2] for each in events} == {cause}
