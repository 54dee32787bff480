"""A worker that joins with a bootstrap kubeconfig, and a neighbor that has not joined."""

import json
import signal
import sys
import time
from ipaddress import IPv4Network

import pytest
import yaml

from tests.support.machines.clusters import wait_until_ready
from tests.support.machines.lab import Lab, Machine
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("iptables"), pytest.mark.timeout(240)]

PODS = IPv4Network("10.244.0.0/16")
RUNTIME = ("--runtime=process", "--images=never")
"""`pybernetes load` cannot give an image to a node agent that was started by hand."""
STOP_S = 60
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
PROBE_SCRIPT = """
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
WAIT_SCRIPT = """
import socket, sys, time
while socket.socket().connect_ex((sys.argv[1], 80)):
    time.sleep(0.1)
print("connected")
"""


class Worker:
    """The node agent and the proxy of a machine that joins with `pybernetes token`."""

    def __init__(self, machine: Machine, control: Machine, *agent_flags: str) -> None:
        self.machine = machine
        self.directory = machine.directory / "agent"
        self.bootstrap_kubeconfig = machine.directory / "join.kubeconfig"
        self.bootstrap_kubeconfig.write_text(control.pybernetes("token"))
        agent = (
            f"--bootstrap-kubeconfig={self.bootstrap_kubeconfig}",
            f"--data-dir={self.directory}",
        )
        self._flags = {
            "nodeagent": (*agent, *RUNTIME, *agent_flags),
            "proxy": (f"--kubeconfig={self.bootstrap_kubeconfig}",),
        }
        self._running = {}
        for service in self._flags:
            self.start(service)
        wait_until_ready(control, machine)

    def start(self, service: str, *more: str) -> None:
        command = (f"pybernetes-{service}", *self._flags[service], *more)
        self._running[service] = self.machine.start(*command)

    def stop(self, service: str, number: int = signal.SIGTERM) -> None:
        self._running[service].send_signal(number)
        self._running[service].wait(STOP_S)

    def remove(self) -> None:
        for service, flags in self._flags.items():
            self.stop(service)
            self.machine.run(f"pybernetes-{service}", *flags, "--cleanup")


@pytest.fixture
def machines(lab: Lab) -> tuple[Machine, Machine]:
    pair = lab.add("one"), lab.add("two")
    for each in pair:
        each.run("iptables", "-P", "FORWARD", "DROP")  # as Docker does
    return pair


def up(machine: Machine, *flags: str) -> None:
    machine.pybernetes("up", *RUNTIME, f"--api-address={machine.address}", *flags)


def pid_of(machine: Machine, service: str) -> int:
    processes = json.loads(machine.pybernetes("status", "--json"))["processes"]
    return next(each["pid"] for each in processes if each["name"] == service)


def assert_proxy_can_be_revoked(one: Machine, bootstrap_kubeconfig: object) -> None:
    as_proxy = ("kubectl", f"--kubeconfig={bootstrap_kubeconfig}", "--context=proxy", "auth")
    name = one.run(*as_proxy, "whoami", "-o=jsonpath={.status.userInfo.username}")
    label = name.replace("system:kube-proxy:", "pybernetes.io/proxy=")
    assert "endpointslices" in one.run(*as_proxy, "can-i", "--list")
    one.run(*as_proxy, "can-i", "watch", "configmaps/kube-dns", "-n=kube-system")
    one.kubectl("delete", "clusterrolebindings", "-l", label)
    assert "endpointslices" not in one.run(*as_proxy, "can-i", "--list")


def test_a_joined_machine_renews_its_certificates(machines: tuple[Machine, Machine]) -> None:
    one, two = machines
    up(one, f"--certificate-lifetime={LIFETIME_S}s")
    Worker(two, one)
    one.kubectl("create", "-f", "-", stdin=yaml.safe_dump(WEB))
    one.kubectl("rollout", "status", "ds/web", "--timeout=60s")
    one.kubectl("certificate", "approve", *one.kubectl("get", "csr", "-o=name").split())

    # Once all first certificates have expired, a new API server accepts only renewed ones.
    time.sleep(LIFETIME_S)
    one.kill(pid_of(one, "apiserver"))
    one.pybernetes("up")
    one.kubectl("create", "service", "clusterip", "web", "--tcp=80:8000")
    address = one.kubectl("get", "service/web", "-o=jsonpath={.spec.clusterIP}")
    assert two.run(sys.executable, "-c", WAIT_SCRIPT, address) == "connected\n"
    for pod in one.kubectl("get", "pods", "-o=name").split():
        assert one.kubectl("exec", pod, "--", "echo", "hello") == "hello\n"


def test_cluster_is_unreachable_from_other_hosts_without_an_api_address(
    machines: tuple[Machine, Machine],
) -> None:
    one, neighbor = machines
    one.run("iptables", "-P", "FORWARD", "ACCEPT")
    one.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    neighbor.run("ip", "route", "add", "10.0.0.0/8", "via", one.address)
    one.pybernetes("up", *RUNTIME)
    one.kubectl("create", "-f", "-", stdin=yaml.safe_dump(WEB))
    one.kubectl("create", "service", "nodeport", "web", "--tcp=80:8000")
    one.kubectl("rollout", "status", "ds/web", "--timeout=60s")
    spec = one.spec
    (pod,) = one.kubectl_json("get", "pods")["items"]
    service = one.kubectl_json("get", "service/web")["spec"]
    one.run(sys.executable, "-c", WAIT_SCRIPT, service["clusterIP"])
    node_ports = (service["ports"][0]["nodePort"], 8080, spec.ports["node-1"])
    targets = [
        f"{spec.api_endpoint}:{spec.api_port}",
        f"{pod['status']['podIP']}:8000",
        f"{service['clusterIP']}:80",
        f"{spec.kubernetes_address}:443",
        f"{spec.dns_address}:53",
        *(f"{spec.node_ip(1)}:{port}" for port in node_ports),
    ]
    probe = ("python3", "-c", PROBE_SCRIPT)
    assert one.run(*probe, "30", *targets).split() == targets
    in_pod = ("exec", pod["metadata"]["name"], "--")
    assert one.kubectl(*in_pod, *probe, "30", *targets).split() == targets
    assert neighbor.run(*probe, "1", *targets).split() == []

    proxy = pid_of(one, "proxy")
    one.kill(proxy, signal.SIGSTOP)  # otherwise the proxy would restore the table at once
    one.run("nft", "delete", "table", "ip", f"pybernetes-{spec.bridge}")
    # proves that the table blocked it
    assert neighbor.run(*probe, "30", targets[0]).split() == targets[:1]
    one.kill(proxy)
    until(lambda: spec.bridge in one.run("nft", "list", "tables"))
    one.pybernetes("down")
    assert "pybernetes" not in one.run("nft", "list", "tables")
