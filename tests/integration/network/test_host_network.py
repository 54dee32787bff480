"""A root cluster coexisting with firewalls, VPNs, kind and a local resolver, on lab machines."""

import socket
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
import yaml

from pybernetes.cluster import host_network
from pybernetes.services.proxy.core import wire
from tests.support import shell_image
from tests.support.machines.clusters import RUNTIME, load_on_machines
from tests.support.machines.endpoints import PORT, Endpoint
from tests.support.machines.namespaces import entered
from tests.support.waiting import until

from ..machines.test_bootstrap_kubeconfig import CLOSED, Worker, up

pytestmark = [pytest.mark.needs("iptables"), pytest.mark.timeout(240)]

EXTERNAL_IP = "203.0.113.9"
LIKE_UFW = """*filter
:INPUT DROP
:FORWARD DROP
:OUTPUT ACCEPT
:user-forward -
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A OUTPUT -o lo -j ACCEPT
-A OUTPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -j user-forward
-A FORWARD -j REJECT --reject-with icmp-port-unreachable
COMMIT
"""
DEFAULT_DENY = """flush ruleset
table inet host {
    chain input {
        type filter hook input priority 0; policy drop
        iif lo accept
        ct state established,related accept
    }
    chain forward { type filter hook forward priority 0; jump user-forward; counter drop; }
    chain user-forward {}
}
table ip second {
    chain forward { type filter hook forward priority 1; policy drop; }
}
"""
KILL_SWITCH = """table inet vpn {
    chain output { type filter hook output priority 0; policy drop; oif lo accept; }
    chain forward { type filter hook forward priority 0; policy drop; }
}
"""


def pod(name, **more):
    container = {"name": "main", "image": "shell:1", "command": ["sleep", "1000"]}
    spec = {"terminationGracePeriodSeconds": 0, "dnsPolicy": "Default", "containers": [container]}
    metadata = {"name": name, "labels": {"app": name}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | more}


@contextmanager
def cluster(host, outside, *flags):
    """Start a cluster with a client pod, and a server pod behind a Service."""
    host.pybernetes("up", RUNTIME, *flags)
    load_on_machines(shell_image.archive(), host)
    host.kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(map(pod, ("client", "server"))))
    host.kubectl("expose", "pod/server", f"--port={PORT}", f"--external-ip={EXTERNAL_IP}")
    host.kubectl("wait", "pods", "--all", "--for=condition=Ready", "--timeout=60s")
    agent = host.data_dir / "nodes/node-1"
    pods = host.kubectl_json("get", "pods")["items"]
    client, server = (Endpoint.of_pod(host, agent, each) for each in pods)
    service = host.kubectl("get", "service/server", "-o=jsonpath={.spec.clusterIP}")
    external = Endpoint.of_machine(outside)

    def wait_for_connectivity():
        for address in (server.address, service, EXTERNAL_IP, external.address):
            until(lambda address=address: client.reaches(address))
        query = wire.build_query(b"id", wire.encode_name("server.default.svc.cluster.local"), 1)
        response = client.exchange(host.spec.dns_address, 53, query, socket.SOCK_DGRAM)
        assert socket.inet_aton(service) in response
        assert client.exchange(host.spec.kubernetes_address, 443, b"", socket.SOCK_STREAM) == b""

    with server.serving(), external.serving():
        yield SimpleNamespace(
            client=client, server=server, service=service, wait=wait_for_connectivity
        )


@contextmanager
def host_server(host):
    """Yield the port of an unrelated server on all addresses."""
    with host.socket() as server:
        server.bind(("", 0))
        server.listen()
        yield server.getsockname()[1]


def connects(endpoint, address, port):
    with endpoint.new_socket() as client:
        client.settimeout(0.3)
        return client.connect_ex((address, port)) == 0


def test_default_deny_firewalls_are_opened_only_for_the_cluster(lab):
    host = lab.add("host")
    outside = lab.add("outside")
    outside.run("ip", "route", "add", "10.0.0.0/8", "via", host.address)
    host.run("iptables-restore", stdin=LIKE_UFW)
    tables = ["nftables table inet host", "nftables table ip second"]
    with cluster(host, outside) as pods, host_server(host) as port:
        for load, text, forbid, names in (
            ("iptables-restore", LIKE_UFW, "iptables -A user-forward -j DROP", ["iptables"]),
            ("nft -f -", DEFAULT_DENY, "nft add rule inet host user-forward drop", tables),
        ):
            host.run(*load.split(), stdin=text)
            pods.wait()
            assert host.call(host_network.firewalls) == names
            assert host_network.firewall_restrictions(host.spec) == []
            for address in (host.spec.node_ip(1), pods.service, host.address):
                assert not connects(pods.client, address, port)
            assert not connects(Endpoint.of_machine(outside), pods.server.address, PORT)
            host.run(*forbid.split())
            assert not connects(pods.client, outside.address, PORT)
            assert pods.client.query(pods.server.address) == ("host", pods.client.address)

        host.run("nft", "flush", "chain", "inet", "host", "user-forward")
        saved = "".join(host.run("nft", "list", *each.split()[1:]) for each in tables)
        host.run("nft", "-f", "-", stdin=f"flush ruleset\n{saved}{KILL_SWITCH}")
        until(lambda: len(host_network.firewall_restrictions(host.spec)), 1)
        ((cause, fix),) = host_network.firewall_restrictions(host.spec)
        assert "table inet vpn" in cause
        assert fix in host.pybernetes("up")
        assert not connects(pods.client, outside.address, PORT)
        host.run("sh", "-c", fix.removeprefix("sudo "))
        pods.wait()
        until(lambda: host_network.firewall_restrictions(host.spec), [])
        host.run("iptables-restore", stdin=LIKE_UFW)
        pods.wait()
    host.pybernetes("down")
    assert "pybernetes" not in host.run("nft", "list", "ruleset")


@pytest.mark.invariant
def test_pods_obey_an_iptables_kill_switch_while_it_is_on(lab):
    host = lab.add("host")
    outside = lab.add("outside")
    host.run("iptables", "-P", "FORWARD", "DROP")  # as Docker does

    def restrictions():
        return host_network.firewall_restrictions(host.spec)

    def wait_until_blocked():
        until(lambda: not connects(pods.client, outside.address, PORT))
        until(
            lambda: pods.client.reaches(pods.server.address) and pods.client.reaches(pods.service)
        )

    with cluster(host, outside) as pods:
        pods.wait()
        host.run("iptables-restore", stdin=LIKE_UFW.replace("OUTPUT ACCEPT", "OUTPUT DROP"))
        until(lambda: len(restrictions()), 1)
        wait_until_blocked()
        host.run("sh", "-c", restrictions()[0].fix.removeprefix("sudo "))
        pods.wait()
        until(restrictions, [])

        host.run(
            "iptables-restore",
            stdin="*filter\n:INPUT ACCEPT\n:FORWARD ACCEPT\n:OUTPUT ACCEPT\nCOMMIT\n",
        )
        for interface, wait in (("wg0", wait_until_blocked), ("lan", pods.wait)):
            rule = f"OUTPUT ! -o {interface} -m addrtype ! --dst-type LOCAL -j REJECT"
            host.run("iptables", "-I", *rule.split())
            until(lambda each=interface: f"16 -o {each} -m comment" in host.run("iptables", "-S"))
            wait()
            host.run("iptables", "-D", *rule.split())
            until(lambda: "DROP" not in host.run("iptables", "-S"))
            pods.wait()
    host.pybernetes("down")
    assert "pybernetes" not in host.run("iptables", "-S")


def test_pods_are_reachable_with_legacy_iptables_and_docker_28(lab):
    host = lab.add("host")
    outside = lab.add("outside")
    outside.run("ip", "route", "add", "10.0.0.0/8", "via", host.address)
    host.run("iptables-legacy-restore", stdin=LIKE_UFW)
    before = host.run("iptables-legacy", "-S")
    # a rule left by an older version
    host.run("iptables-legacy", "-A", "FORWARD", "-d", "10.244.0.0/16", "-j", "ACCEPT")
    with cluster(host, outside, f"--api-address={host.address}") as pods:
        pods.wait()
        peer = {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": "outside"},
            "spec": {"podCIDR": "10.244.9.0/24"},
            "status": {"addresses": [{"type": "ExternalIP", "address": outside.address}]},
        }
        host.kubectl("create", "-f", "-", stdin=yaml.safe_dump(peer))
        docker = f"""*filter
            :DOCKER -
            -A DOCKER ! -i {host.spec.bridge} -o {host.spec.bridge} -j DROP
            -I FORWARD -o {host.spec.bridge} -m conntrack --ctstate NEW -j DOCKER
            COMMIT
        """
        for _ in ("start", "restart"):
            script = "\n".join(map(str.strip, docker.splitlines()))
            host.run("iptables-restore", "--noflush", stdin=script)
            until(lambda: Endpoint.of_machine(outside).reaches(pods.server.address))
    host.pybernetes("down")
    assert host.run("iptables-legacy", "-S") == before
    assert "pybernetes" not in host.run("iptables", "-S")


@pytest.mark.parametrize("subnet", [0, 1], ids=["direct", "vxlan"])
def test_firewalled_nodes_only_need_to_allow_each_other(lab, subnet):
    one = lab.add("one")
    two = lab.add("two", subnet)
    for machine, peer in ((one, two), (two, one)):
        rule = f"add rule inet host input ip saddr {peer.address} accept\n"
        machine.run("nft", "-f", "-", stdin=DEFAULT_DENY + rule)
    up(one)
    worker = Worker(two, one)
    for name, node in (("client", "node-1"), ("server", "two")):
        one.kubectl("create", "-f", "-", stdin=yaml.safe_dump(pod(name, nodeName=node)))
    one.kubectl("expose", "pod/server", f"--port={PORT}")
    one.kubectl("wait", "pods", "--all", "--for=condition=Ready", "--timeout=60s")
    first, second = one.kubectl_json("get", "pods")["items"]
    client = Endpoint.of_pod(one, one.data_dir / "nodes/node-1", first)
    service = one.kubectl("get", "service/server", "-o=jsonpath={.spec.clusterIP}")
    with (server := Endpoint.of_pod(two, worker.directory, second)).serving():
        until(lambda: client.reaches(server.address) and client.reaches(service))
        assert Endpoint.of_machine(one).query(service)[0] == "two"
    kubelet = (second["status"]["hostIP"], 10250)
    one.call(socket.create_connection, kubelet, timeout=60).close()


def test_cluster_coexists_with_a_vpn_networkd_and_a_loopback_resolver(lab):
    host = lab.add("host")
    outside = lab.add("outside")
    host.path("/etc/resolv.conf").write_text("nameserver 127.0.1.1\n")
    rules = host.run("ip", "rule")
    with cluster(host, outside) as pods, host.socket(socket.SOCK_DGRAM) as resolver:
        vpn = f"""route add 0.0.0.0/1 via {outside.address}
            route add 10.0.0.0/8 via {outside.address}
            route add 10.244.0.0/17 via {outside.address} table 52
            rule add priority 50 lookup 52"""
        host.run("ip", "-batch", "-", stdin=vpn)
        until(lambda: host.call(host_network.route_restrictions, host.spec), [])
        pods.wait()
        for priority in ("49", "100"):  # as systemd-networkd does
            host.run("ip", "rule", "flush", "priority", priority)
        pods.wait()

        resolv_conf = host.kubectl("exec", "client", "--", "cat", "/etc/resolv.conf")
        assert resolv_conf == "nameserver 10.96.0.0\n"  # the stand-in for a loopback resolver
        resolver.bind(("127.0.1.1", 53))
        resolver.settimeout(60)
        query = wire.build_query(b"id", wire.encode_name("example.test"), 1)
        with pods.client.new_socket(socket.SOCK_DGRAM) as client:
            client.sendto(query, ("10.96.0.0", 53))
            assert resolver.recv(512)[2:] == query[2:]

        host.run("ip", "route", "add", "10.244.9.0/24", "via", outside.address)
        ((cause, _),) = host.call(host_network.route_restrictions, host.spec)
        assert cause == "10.244.9.0/24 on interface lan overlaps the cluster's --pod-cidr"
    host.pybernetes("down")
    host.run("ip", "rule", "delete", "priority", "50")
    assert host.run("ip", "rule") == rules
    assert host.run("nft", "list", "tables") == ""


def test_another_bridge_can_use_the_same_pod_cidr(lab):
    host = lab.add("host")
    host.run("sh", "-c", "echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables")
    host.pybernetes("up", RUNTIME)
    host.kubectl("create", "-f", "-", stdin=CLOSED)
    until(lambda: "pybernetes-policy" in host.run("nft", "list", "tables"))
    script = """ip link add kind up type bridge
        for n in 1 2; do
            ip netns add node$n
            ip link add node$n up master kind type veth peer name eth0 netns node$n
            ip -n node$n address add 10.244.$n.5/16 dev eth0
            ip -n node$n link set eth0 up
        done"""
    host.run("sh", "-ec", script)

    def node(number):
        @contextmanager
        def network():
            with (
                host.path(f"/run/netns/node{number}").open() as netns,
                entered(netns.fileno(), "net"),
            ):
                yield

        return Endpoint("kind", f"10.244.{number}.5", network)

    with node(2).serving():
        assert node(1).query("10.244.2.5") == ("kind", "10.244.1.5")
