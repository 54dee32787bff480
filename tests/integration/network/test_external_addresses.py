"""Addresses outside a root cluster's CIDRs: load balancers, externalIPs and extra ServiceCIDRs.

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
from tests.support.python_image import python_archive

from ..machines.test_bootstrap_kubeconfig import PROBE_SCRIPT, WAIT_SCRIPT, machines
from .test_pod_egress import PRINT_SOURCE_IPS, SERVER, pod

__all__ = ["machines"]

pytestmark = [pytest.mark.needs("root", "ip", "iptables", "kubectl"), pytest.mark.timeout(240)]

POOL, BALANCER = "192.0.2.64/32", "192.0.2.64"
"""A load balancer pool and address on the LAN, so the machine must answer ARP for it."""
EXTRA_CIDR = "10.82.0.0/24"
EXTRA_IP = "10.82.0.9"


def service(name, **spec):
    ports = [
        {"name": x.lower(), "protocol": x, "port": 80, "targetPort": 8000} for x in ("UDP", "TCP")
    ]
    spec = {"selector": {"app": "server"}, "ports": ports, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def service_cidr(name, cidr):
    kind = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR"}
    return {**kind, "metadata": {"name": name}, "spec": {"cidrs": [cidr]}}


class Lab:
    def __init__(self, host, directory):
        self.host = host
        self.directory = directory

    def pybernetes(self, *arguments):
        return self.host.run("pybernetes", *arguments, f"--data-dir={self.directory}")

    def kubectl(self, *arguments, stdin=""):
        kubeconfig = f"--kubeconfig={self.directory}/kubeconfig"
        return self.host.run("kubectl", kubeconfig, *arguments, stdin=stdin)

    def create(self, *objects):
        self.kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(objects))

    def routing(self):
        return self.host.run("sh", "-c", "ip -4 rule; ip -4 route show table all")

    def wait_without(self, text):
        while text in self.routing():
            pass


def source_ips(machine, *targets):
    return machine.run(sys.executable, "-c", PRINT_SOURCE_IPS, *targets).split()


def test_external_addresses_are_served_and_cleaned_up(machines, tmp_path):
    host, outside = machines
    lab = Lab(host, tmp_path / "cluster")
    outside.run("ip", "route", "add", "10.0.0.0/8", "via", host.address)
    before = lab.routing()
    with pytest.raises(AssertionError, match=r"overlaps 192.0.2.11/32 \(this machine or another"):
        lab.pybernetes("up", "--load-balancer-cidr=192.0.2.0/24")

    with ExitStack() as stack:
        external_server = outside.start(sys.executable, "-c", SERVER, stdout=subprocess.PIPE)
        assert stack.enter_context(external_server.stdout).readline() == "listening\n"
        stack.callback(lab.pybernetes, "down")
        lab.pybernetes("up", "--runtime=process", f"--load-balancer-cidr={POOL}")
        (tmp_path / "image.tar").write_bytes(python_archive())
        lab.pybernetes("load", tmp_path / "image.tar")
        lab.create(service_cidr("more", EXTRA_CIDR), service_cidr("lan", "192.0.2.0/24"))
        lab.create(pod("client", "node-1"), pod("server", "node-1"))
        lab.kubectl(
            "wait", "pods/client", "pods/server", "servicecidr/more", "--for=condition=Ready"
        )
        ranges = [f"{outside.address}/32"]
        lab.create(
            service(
                "front",
                type="LoadBalancer",
                loadBalancerSourceRanges=ranges,
                externalTrafficPolicy="Local",
            ),
            service("neighbor", externalIPs=[outside.address], clusterIP=EXTRA_IP),
        )
        outside.run(sys.executable, "-c", WAIT_SCRIPT, BALANCER)
        host.run(sys.executable, "-c", WAIT_SCRIPT, outside.address)

        assert (
            source_ips(outside, f"tcp:{BALANCER}:80", f"udp:{BALANCER}:80") == [outside.address] * 2
        )
        assert host.run(sys.executable, "-c", PROBE_SCRIPT, "0.5", f"{BALANCER}:80").split() == []
        targets = [f"{kind}:{x}:80" for x in (outside.address, EXTRA_IP) for kind in ("tcp", "udp")]
        status = json.loads(lab.kubectl("get", "pod/client", "-o=json"))["status"]
        client = status["podIP"]
        host_ip = load(lab.directory).gateway_ip
        output = lab.kubectl("exec", "client", "--", "python3", "-c", PRINT_SOURCE_IPS, *targets)
        assert output.split() == [host_ip] * 2 + [client] * 2  # an external IP masquerades
        assert source_ips(host, *targets) == [host_ip] * 4
        # An external IP captures only its Service port, and a ServiceCIDR does not capture the LAN.
        assert source_ips(host, f"tcp:{outside.address}:8000") == [host.address]
        assert (
            outside.run(sys.executable, "-c", PROBE_SCRIPT, "0.5", f"{EXTRA_IP}:80").split() == []
        )

        processes = json.loads(lab.pybernetes("status", "--json"))["processes"]
        pids = {each["name"]: each["pid"] for each in processes}
        pause_marker(lab.directory / "run", "proxy").touch()  # otherwise it is restarted after 5 s
        host.kill(pids["proxy"], signal.SIGSTOP)
        change = {"spec": {"externalIPs": ["198.51.100.7"]}}
        lab.kubectl("patch", "service/neighbor", "--patch", json.dumps(change))
        (lab.directory / "proxy" / "table.json").unlink()
        for name in ("proxy", "controller"):
            host.kill(pids[name], signal.SIGKILL)
        lab.wait_without(f"to {outside.address}")
        assert source_ips(host, "tcp:198.51.100.7:80") == [host_ip]
        assert source_ips(outside, f"tcp:{BALANCER}:80") == [outside.address]
    assert lab.routing() == before
