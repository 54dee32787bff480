"""Pod egress, and the source addresses that servers see.

One network namespace is the cluster's host, and another is the external network.
"""

import json
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from pybernetes.cluster.run_dir import pause_marker
from pybernetes.cluster.spec import load
from tests.support.python_image import IMAGE, python_archive

from ..machines.test_bootstrap_kubeconfig import WAIT_SCRIPT, machines

__all__ = ["machines"]

pytestmark = pytest.mark.needs("root", "ip", "iptables", "nft", "kubectl")

ROUTED = "198.51.100.7"
"""A second external address, with a route back to the pods."""
SERVER = """
import socket, socketserver, threading
class Tcp(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(self.client_address[0].encode())
class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(self.client_address[0].encode(), self.client_address)
threading.Thread(target=socketserver.UDPServer(("", 8000), Udp).serve_forever).start()
server = socketserver.TCPServer(("", 8000), Tcp)
print("listening", flush=True)
server.serve_forever()
"""
PRINT_SOURCE_IPS = """
import socket, sys
for target in sys.argv[1:]:
    kind, host, port = target.split(":")
    with socket.socket(type={"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}[kind]) as client:
        client.settimeout(30)
        client.connect((host, int(port)))
        if kind == "udp":
            client.send(b"?")
        print(client.recv(99).decode())
"""


def pod(name, node):
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["python3", "-c", SERVER],
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]},
    }


def service(outside_ip):
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "server"},
        "spec": {
            "selector": {"app": "server"},
            "externalIPs": [outside_ip],
            "ports": [
                {"name": each.lower(), "protocol": each, "port": 80, "targetPort": 8000}
                for each in ("UDP", "TCP")
            ],
        },
    }


def test_egress_is_masqueraded_and_backends_see_the_client_ip(machines, tmp_path):
    host, outside = machines
    pybernetes = "pybernetes"
    data = f"--data-dir={tmp_path / 'cluster'}"
    kubectl = ("kubectl", f"--kubeconfig={tmp_path}/cluster/kubeconfig")
    outside.run("ip", "address", "add", f"{ROUTED}/32", "dev", "lan")
    outside.run("ip", "route", "add", "10.0.0.0/8", "via", host.address)
    host.run("ip", "route", "add", ROUTED, "via", outside.address)
    host.run("sh", "-c", "echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables")
    before = host.run("iptables", "-S")

    def source_ips(name, *targets):
        return host.run(
            *kubectl, "exec", name, "--", "python3", "-c", PRINT_SOURCE_IPS, *targets
        ).split()

    with ExitStack() as stack:
        external_server = outside.start(sys.executable, "-c", SERVER, stdout=subprocess.PIPE)
        assert stack.enter_context(external_server.stdout).readline() == "listening\n"
        stack.callback(host.run, pybernetes, "down", data)
        flags = ("--runtime=process", "--nodes=2", f"--no-masquerade={ROUTED}/32")
        host.run(pybernetes, "up", data, *flags, "--no-masquerade=203.0.113.0/24")
        (tmp_path / "image.tar").write_bytes(python_archive())
        host.run(pybernetes, "load", data, tmp_path / "image.tar")
        objects = [pod("client", "node-1"), pod("server", "node-2"), service(host.address)]
        host.run(*kubectl, "create", "-f", "-", stdin=yaml.safe_dump_all(objects))
        host.run(*kubectl, "wait", "pods", "--all", "--for=condition=Ready", "--timeout=60s")
        pods_json = host.run(*kubectl, "get", "pods", "-o=json")
        client, server = (each["status"] for each in json.loads(pods_json)["items"])
        cluster_ip = host.run(*kubectl, "get", "svc/server", "-o=jsonpath={.spec.clusterIP}")
        host.run(sys.executable, "-c", WAIT_SCRIPT, cluster_ip)

        expected = {
            f"tcp:{outside.address}:8000": host.address,
            f"udp:{outside.address}:8000": host.address,
            f"tcp:{ROUTED}:8000": client["podIP"],
            f"tcp:{server['podIP']}:8000": client["podIP"],
            f"tcp:{cluster_ip}:80": client["podIP"],
            f"udp:{cluster_ip}:80": client["podIP"],
        }
        assert source_ips("client", *expected) == [*expected.values()]
        interfaces = host.run(
            *kubectl, "exec", "client", "--", "sh", "-c", "cat /proc/net/if_inet6 || true"
        )
        assert "eth0" not in interfaces  # a link-local address would bypass NetworkPolicy
        host_ip = load(tmp_path / "cluster").gateway_ip
        assert source_ips("server", f"tcp:{cluster_ip}:80") == [host_ip]
        from_host = host.run(sys.executable, "-c", PRINT_SOURCE_IPS, f"tcp:{cluster_ip}:80")
        assert from_host.strip() == host_ip

        host.run("nft", "flush", "ruleset")
        while host.run("nft", "list", "tables").count("pybernetes") < 3:
            pass
        processes = json.loads(host.run(pybernetes, "status", data, "--json"))["processes"]
        proxy = next(each["pid"] for each in processes if each["name"] == "proxy")
        # otherwise it is restarted after 5 s
        pause_marker(tmp_path / "cluster" / "run", "proxy").touch()
        host.kill(proxy, signal.SIGSTOP)
        try:  # egress does not pass through the proxy
            assert source_ips("client", f"tcp:{outside.address}:8000") == [host.address]
        finally:
            host.kill(proxy, signal.SIGKILL)
        host.run(sys.executable, "-c", WAIT_SCRIPT, cluster_ip)
        assert source_ips("client", *expected) == [*expected.values()]
        host.run("iptables", "-P", "FORWARD", "DROP")  # as before the flush
    assert "pybernetes" not in host.run("nft", "list", "tables")
    assert host.run("iptables", "-S") == before
