"""A cluster on two machines: each is a network namespace, and a wire joins them."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from pybernetes.cluster.spec import load
from pybernetes.machinery.dataclass import dataclass

from .test_names_in_pods import API_VERSION

pytestmark = [
    pytest.mark.needs("root", "ip", "iptables"),
    pytest.mark.timeout(240),
]

BIN = Path(sys.executable).parent
STOP_S = 20
LIFETIME_S = 40
WEB = {
    "apiVersion": "apps/v1",
    "kind": "DaemonSet",
    "metadata": {"name": "web"},
    "spec": {
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [
                    {
                        "name": "main",
                        "image": "python:3",
                        "command": ["python3", "-u", "-m", "http.server", "8000"],
                        "ports": [{"containerPort": 8000, "hostPort": 8080}],
                        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
                    }
                ],
            },
        },
    },
}
GET = """
import sys, urllib.request
print(*(urllib.request.urlopen(each, timeout=5).status for each in sys.argv[1:]))
"""
REACHED = """
import socket, sys
from concurrent.futures import ThreadPoolExecutor
def reached(target):
    host, port = target.split(":")
    with socket.socket() as client:
        client.settimeout(float(sys.argv[1]))
        return "" if client.connect_ex((host, int(port))) else target
print(*ThreadPoolExecutor(10).map(reached, sys.argv[2:]))
"""
CLOSED = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}}
"""
WAIT = """
import socket, sys, time
while socket.socket().connect_ex((sys.argv[1], 80)):
    time.sleep(0.1)
print("connected")
"""


@dataclass(frozen=True, slots=True)
class Machine:
    """A network namespace with an address."""

    name: str
    address: str
    directory: Path

    def start(self, program: str, *flags: str) -> "subprocess.Popen[bytes]":
        self.directory.mkdir(exist_ok=True)
        with (self.directory / f"{program}.log").open("ab") as log:
            command = self._command(str(BIN / program), *flags)
            return subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

    def run(self, *command: str, stdin: str = "") -> str:
        done = subprocess.run(
            self._command(*command), input=stdin, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def _command(self, *command: str) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.name}", *command]


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True)


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[tuple[Machine, Machine]]:
    mark = os.getpid() % 100_000
    names = [f"pybm{mark}{side}" for side in "ab"]
    made = [Machine(name, f"192.0.2.{i}", tmp_path / name) for i, name in enumerate(names, start=1)]
    with ExitStack() as held:
        for name in names:
            ip("netns", "add", name)
            held.callback(ip, "netns", "del", name)
        ip(
            "link",
            "add",
            "lan",
            "netns",
            names[0],
            "type",
            "veth",
            "peer",
            "lan",
            "netns",
            names[1],
        )
        for each in made:
            ip("-n", each.name, "link", "set", "lo", "up")
            ip("-n", each.name, "address", "add", f"{each.address}/24", "dev", "lan")
            ip("-n", each.name, "link", "set", "lan", "up")
            each.run("iptables", "-P", "FORWARD", "DROP")  # as Docker does
        yield made[0], made[1]


def assert_proxy_can_be_revoked(one: Machine, kubectl: tuple[str, ...], invitation: Path) -> None:
    as_proxy = ("kubectl", f"--kubeconfig={invitation}", "--context=proxy", "auth")
    name = one.run(*as_proxy, "whoami", "-o=jsonpath={.status.userInfo.username}")
    label = name.replace("system:kube-proxy:", "pybernetes.io/proxy=")
    assert "endpointslices" in one.run(*as_proxy, "can-i", "--list")
    one.run(*as_proxy, "can-i", "watch", "configmaps/kube-dns", "-n=kube-system")
    one.run(*kubectl, "delete", "clusterrolebindings", "-l", label)
    assert "endpointslices" not in one.run(*as_proxy, "can-i", "--list")


def assert_each_machine_enforces_policies(
    machines: tuple[Machine, Machine], kubectl: tuple[str, ...], pods: list[str]
) -> None:
    one = machines[0]
    one.run(*kubectl, "create", "-f", "-", stdin=CLOSED)
    for name, own in zip(one.run(*kubectl, "get", "pods", "-o=name").split(), pods, strict=True):
        probe = (*kubectl, "exec", name, "--", "python3", "-c", REACHED, "0.3", *pods)
        while one.run(*probe).split() != [own]:
            pass
    for machine in machines:
        while "policy" not in machine.run("nft", "list", "tables"):
            pass
        assert machine.run(sys.executable, "-c", REACHED, "30", *pods).split() == pods
    one.run(*kubectl, "delete", "networkpolicy/closed")


@pytest.mark.needs("nft")
@pytest.mark.usefixtures("kubectl")
def test_a_machine_joins_with_a_token_and_its_pods_are_reached_like_all_others(
    machines: tuple[Machine, Machine], tmp_path: Path
) -> None:
    one, two = machines
    data, invitation = f"--data-dir={tmp_path / 'cluster'}", tmp_path / "join.kubeconfig"
    pybernetes, kubectl = (
        str(BIN / "pybernetes"),
        ("kubectl", f"--kubeconfig={tmp_path}/cluster/kubeconfig"),
    )
    with ExitStack() as held:
        held.callback(one.run, pybernetes, "down", data)
        one.run(
            pybernetes,
            "up",
            data,
            "--runtime=process",
            f"--api-address={one.address}",
            f"--certificate-lifetime={LIFETIME_S}s",
            "--images=never",
        )
        invitation.write_text(one.run(pybernetes, "token", data))
        agent = (
            f"--bootstrap-kubeconfig={invitation}",
            "--node-name=node-b",
            "--runtime=process",
            "--images=never",
        )
        proxy = (f"--kubeconfig={invitation}",)
        for program, flags in (("pybernetes-nodeagent", agent), ("pybernetes-proxy", proxy)):
            held.callback(lambda p=program, f=flags: two.start(p, *f, "--cleanup").wait(STOP_S))
            running = two.start(program, *flags)
            held.callback(running.wait, STOP_S)
            held.callback(running.send_signal, signal.SIGTERM)
        one.run(*kubectl, "wait", "node/node-b", "--for=create", "--timeout=90s")
        one.run(*kubectl, "wait", "node/node-b", "--for=condition=Ready", "--timeout=90s")
        one.run(*kubectl, "create", "-f", "-", stdin=yaml.safe_dump(WEB))
        one.run(*kubectl, "create", "service", "clusterip", "web", "--tcp=80:8000")
        one.run(*kubectl, "rollout", "status", "ds/web", "--timeout=60s")
        listed = one.run(*kubectl, "get", "pods", "-o=jsonpath={.items[*].status.podIP}").split()
        asked = [f"http://{address}:8000/" for address in listed]
        for machine in machines:
            ports = [f"http://{each.address}:8080/" for each in machines]
            assert machine.run(sys.executable, "-c", GET, *asked, *ports) == "200 200 200 200\n"
        requests = one.run(*kubectl, "get", "csr", "-o=name").split()
        one.run(*kubectl, "certificate", "approve", *requests)
        approved_s = time.monotonic()
        where = "-o=jsonpath={.endpoints[0].addresses[0]}:{.ports[0].port}"
        endpoint = one.run(*kubectl, "get", "endpointslice/kubernetes", where)
        for pod in one.run(*kubectl, "get", "pods", "-o=name").split():
            said = one.run(*kubectl, "exec", pod, "--", "python3", "-c", GET, *asked, "http://web/")
            assert said == "200 200 200\n"
            client = ("python3", "-c", API_VERSION, endpoint)
            assert one.run(*kubectl, "exec", pod, "--", *client) == "200\n"
        assert_each_machine_enforces_policies(machines, kubectl, [f"{it}:8000" for it in listed])

        # Once all first certificates have expired, a new API server accepts only renewed ones.
        time.sleep(max(0.0, approved_s + LIFETIME_S - time.monotonic()))
        processes = json.loads(one.run(pybernetes, "status", data, "--json"))["processes"]
        os.kill(next(it["pid"] for it in processes if it["name"] == "apiserver"), signal.SIGKILL)
        one.run(pybernetes, "up", data)
        one.run(*kubectl, "expose", "service/web", "--name=later", "--target-port=8000")
        later = one.run(*kubectl, "get", "service/later", "-o=jsonpath={.spec.clusterIP}")
        assert two.run(sys.executable, "-c", WAIT, later) == "connected\n"
        for pod in one.run(*kubectl, "get", "pods", "-o=name").split():
            assert one.run(*kubectl, "exec", pod, "--", "echo", "hello") == "hello\n"

        assert_proxy_can_be_revoked(one, kubectl, invitation)
        one.run(*kubectl, "delete", "ds/web")
    assert "10.24" not in two.run("ip", "route")


@pytest.mark.needs("kubectl", "nft")
def test_without_an_api_address_a_neighbor_with_a_route_gets_nothing(
    machines: tuple[Machine, Machine], tmp_path: Path
) -> None:
    one, neighbor = machines
    pybernetes, data = str(BIN / "pybernetes"), f"--data-dir={tmp_path / 'cluster'}"
    kubectl = ("kubectl", f"--kubeconfig={tmp_path}/cluster/kubeconfig")
    one.run("iptables", "-P", "FORWARD", "ACCEPT")
    one.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    neighbor.run("ip", "route", "add", "10.0.0.0/8", "via", one.address)
    with ExitStack() as held:
        held.callback(one.run, pybernetes, "down", data)
        one.run(pybernetes, "up", data, "--runtime=process", "--images=never")
        one.run(*kubectl, "create", "-f", "-", stdin=yaml.safe_dump(WEB))
        one.run(*kubectl, "create", "service", "nodeport", "web", "--tcp=80:8000")
        one.run(*kubectl, "rollout", "status", "ds/web", "--timeout=60s")
        spec = load(tmp_path / "cluster")
        (pod,) = json.loads(one.run(*kubectl, "get", "pods", "-o=json"))["items"]
        service = json.loads(one.run(*kubectl, "get", "service/web", "-o=json"))["spec"]
        one.run(sys.executable, "-c", WAIT, service["clusterIP"])
        node_ports = (service["ports"][0]["nodePort"], 8080, spec.ports["node-1"], spec.api_port)
        targets = [
            f"{pod['status']['podIP']}:8000",
            f"{service['clusterIP']}:80",
            f"{spec.kubernetes_address}:443",
            f"{spec.dns_address}:53",
            *(f"{spec.node_ip(1)}:{port}" for port in node_ports),
        ]
        probe = ("python3", "-c", REACHED)
        assert one.run(*probe, "30", *targets).split() == targets
        in_pod = (*kubectl, "exec", pod["metadata"]["name"], "--")
        assert one.run(*in_pod, *probe, "30", *targets).split() == targets
        assert neighbor.run(*probe, "1", *targets).split() == []

        processes = json.loads(one.run(pybernetes, "status", data, "--json"))["processes"]
        proxy = next(it["pid"] for it in processes if it["name"] == "proxy")
        os.kill(proxy, signal.SIGSTOP)  # or it would restore the table at once
        one.run("nft", "delete", "table", "ip", f"pybernetes-{spec.bridge}")
        assert neighbor.run(*probe, "30", targets[0]).split() == targets[:1]  # it was the table
        os.kill(proxy, signal.SIGKILL)
        while spec.bridge not in one.run("nft", "list", "tables"):
            time.sleep(0.1)
    assert "pybernetes" not in one.run("nft", "list", "tables")
