"""The pod network of three machines: two neighbors, and one behind a router with a smaller MTU.

The workers join with a bootstrap kubeconfig. Clients and servers run in the test process.
"""

import json
import signal
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import permutations

import pytest
import yaml

from pybernetes.services.proxy.core.firewall import tunnel_device, tunnel_id, tunnel_table
from tests.support.machines.endpoints import PORT, Endpoint
from tests.support.routes import ingress
from tests.support.waiting import until

from ..network.test_pod_dns import API_VERSION
from .test_bootstrap_kubeconfig import PODS, Worker, assert_proxy_can_be_revoked, up

pytestmark = [pytest.mark.needs("iptables"), pytest.mark.timeout(400)]

TCP = socket.SOCK_STREAM
UDP = socket.SOCK_DGRAM
SMALL_MTU = 1400
HOST_PORT = 8080
NODE_PORT = 30080
VXLAN_PORT = 8472
DEVICE = tunnel_device(PODS)
HOST_QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\4host\6docker\10internal\0\0\1\0\1"
UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
ROUTER_FILTER = """
table ip strict {
    chain output { type filter hook output priority 0; ip protocol icmp drop; }
    chain forward { type filter hook forward priority 0; ip protocol icmp drop; }
}
"""
NO_POD_ADDRESSES = f"""
table bridge cloud {{
    chain forward {{ type filter hook forward priority 0; ip saddr {PODS} drop; }}
}}
"""


def manifest(kind, name, spec, api_version="v1", **metadata):
    metadata["name"] = name
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


def idle_pod(node):
    """Return a pod that needs the shell image, unless its cluster runs the host's programs."""
    ports = [{"containerPort": PORT, "hostPort": HOST_PORT}]
    main = {"name": "main", "image": "shell:1", "ports": ports}
    main["command"] = ["sh", "-c", "echo started; exec sleep infinity"]
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [main]}
    return manifest("Pod", node, spec, labels={"node": node})


def service(name, node, node_port=0):
    port = {"port": 80, "targetPort": PORT, "nodePort": node_port}
    ports = [port | {"name": each.lower(), "protocol": each} for each in ("TCP", "UDP")]
    return manifest(
        "Service", name, {"type": "LoadBalancer", "selector": {"node": node}, "ports": ports}
    )


def create(machine, *objects):
    machine.kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(objects))


def start_pod(stack, control, machine, node, agent_directory):
    create(control, idle_pod(node))
    pod = control.kubectl_json("wait", f"pod/{node}", "--for=condition=Ready", "--timeout=90s")
    endpoint = Endpoint.of_pod(machine, agent_directory, pod)
    stack.enter_context(endpoint.serving())
    return endpoint


def balancer_address(control, name):
    address = "--for=jsonpath={.status.loadBalancer.ingress[0].ip}"
    service = control.kubectl_json("wait", name, address, "--timeout=90s")
    return service["status"]["loadBalancer"]["ingress"][0]["ip"]


def route_devices(machine):
    """Return the network device for each machine that this machine has a route to."""
    routes = json.loads(machine.run("ip", "-j", "route", "show", "proto", "112"))
    return {each["gateway"]: each["dev"] for each in routes}


def network_state(machine):
    return machine.run("sh", "-c", "ip -4 route show table all; ip -br link; nft list tables")


def initialize_as_cloud_controller(control, machine):
    """Stand in for a cloud controller manager; return the addresses that it sets."""
    node = control.kubectl_json("get", f"node/{machine.name}")
    annotations = node["metadata"]["annotations"]
    spec = node["spec"]
    assert annotations["alpha.kubernetes.io/provided-node-ip"] == machine.address
    assert {"key": UNINITIALIZED, "value": "true", "effect": "NoSchedule"} in spec["taints"]
    assert spec["providerID"] == "test://far"
    addresses = [
        {"type": "InternalIP", "address": machine.address},
        {"type": "ExternalIP", "address": "203.0.113.7"},
    ]
    patch = json.dumps({"status": {"addresses": addresses}})
    control.kubectl("patch", "node/far", "--subresource=status", "--type=merge", "-p", patch)
    control.kubectl("taint", "node", "far", f"{UNINITIALIZED}-")
    return addresses


def assert_pods_reach_each_other(pods):
    """Check pod-to-pod traffic.

    Each datagram is sent once, so none may be lost to path MTU discovery.
    """
    for client, server in permutations(pods, 2):
        until(lambda c=client, s=server: c.reaches(s.address))
    sizes = [(UDP, each) for each in (1472, 1420, 1350, 1300, 20_000)] + [(TCP, 1_000_000)]
    for client, server in permutations(pods, 2):
        for kind, size in sizes:
            response = client.query(server.address, PORT, kind, size)
            assert response == (server.name, client.address), (client.name, kind, size)


def assert_services_work(control, pods, hosts, outside):
    """Check Service traffic: `web` has its pod behind the router, and `first` on the control-plane
    machine.
    """
    create(control, service("web", "far", NODE_PORT), service("first", "node-1"))
    spec = control.spec
    first = balancer_address(control, "service/first")
    web = control.kubectl_json("get", "service/web")["spec"]["clusterIP"]
    query = b"\0\1\1\0\0\1\0\0\0\0\0\0\3web\7default\3svc\7cluster\5local\0\0\1\0\1"
    for client in pods:
        for address, name in ((web, "far"), (first, "one")):
            until(lambda c=client, a=address: c.reaches(a, 80))
            for kind, size in ((UDP, 1472), (UDP, 20_000), (TCP, 100_000)):
                server, source_address = client.query(address, 80, kind, size)
                keeps_source = address == web and client.name != name  # a load balancer masquerades
                assert (server, source_address == client.address) == (name, keeps_source)
        assert socket.inet_aton(web) in client.exchange(spec.dns_address, 53, query, UDP)
    for host, pod in zip(hosts, pods, strict=True):
        gateway = pod.address.rpartition(".")[0] + ".1"
        response = pod.exchange(spec.dns_address, 53, HOST_QUERY, UDP)
        assert response.endswith(socket.inet_aton(gateway))
        assert outside.query(host.address, NODE_PORT, TCP, 100_000)[0] == "far"
        assert outside.query(host.address, HOST_PORT) == (pod.name, outside.address)
        for client in (*pods, *hosts):
            assert client.query(pod.address)[0] == client.query(gateway, HOST_PORT)[0] == pod.name
            assert client.query(gateway, NODE_PORT)[0] == "far"
    node_ip = pods[2].address.rpartition(".")[0] + ".1"
    assert outside.query(hosts[2].address, NODE_PORT, UDP) == ("far", node_ip)
    with hosts[0].new_socket() as bound:  # its replies must return through the tunnel too
        bound.bind((hosts[0].address, 0))
        bound.settimeout(60)
        bound.connect((pods[2].address, PORT))
    return web


def assert_ingress_and_policies_work(control, pods, web):
    one, near, far = pods
    create(control, ingress("web", "web.test"))
    address = balancer_address(control, "ingress/web")
    for client in pods:
        until(lambda c=client: c.get(address), f"far {client.address}")
    rule = {"from": [{"podSelector": {"matchLabels": {"node": "near"}}}]}
    spec = {"podSelector": {}, "ingress": [rule]}
    create(control, manifest("NetworkPolicy", "from-near", spec, "networking.k8s.io/v1"))
    for client, server in ((one, near), (one, far), (far, one)):
        until(lambda c=client, s=server: c.reaches(s.address), False)
    until(lambda: one.reaches(web, 80), False)
    until(lambda: one.get(address), "403")
    until(lambda: near.get(address), f"far {near.address}")
    for target in ((one.address, PORT), (far.address, PORT), (web, 80)):
        assert near.query(*target)[1] == near.address
    control.kubectl("delete", "networkpolicy/from-near")


def assert_only_machines_may_use_the_tunnel(machine, pod, allowed, source, others):
    """Each sender encapsulates a datagram to `pod`; the allowed one sends last."""
    with pod.new_socket(UDP) as server:
        server.settimeout(60)
        server.bind(("", 9000))
        for number, sender in enumerate((*others, allowed)):
            addresses = socket.inet_aton(source.address) + socket.inet_aton(pod.address)
            head = struct.pack("!BxHxxxxBBxx", 0x45, 29, 64, socket.IPPROTO_UDP) + addresses
            checksum = -sum(struct.unpack("!10H", head)) % 0xFFFF
            inner = head[:10] + checksum.to_bytes(2) + head[12:]
            inner += struct.pack("!HHHxxB", 9000, 9000, 9, number)
            frame = b"\x0a\x59" + socket.inet_aton(machine.address) + b"\2\0\0\0\0\1\x08\0" + inner
            with sender.new_socket(UDP) as client:
                vxlan = struct.pack("!BxxxI", 8, tunnel_id(PODS) << 8)
                client.sendto(vxlan + frame, (machine.address, VXLAN_PORT))
        assert server.recv(9) == bytes([len(others)])


def assert_strangers_reach_only_the_api(control, stranger, pods, web):
    """The stranger routes the cluster's ranges to a machine that has a peer on each path."""
    stranger.run("ip", "route", "add", "10.0.0.0/8", "via", control.address)
    client = Endpoint.of_machine(stranger)
    targets = [(pod.address, PORT) for pod in pods]
    targets += [(web, 80), (control.spec.node_ip(1), NODE_PORT)]
    with ThreadPoolExecutor(len(targets)) as threads:
        assert not any(threads.map(lambda target: client.reaches(*target), targets))
    stranger.call(socket.create_connection, (control.address, control.spec.api_port)).close()


def assert_repairs(control, far, pods):
    """Check that deleted network state is restored, and a Node with a wrong pod CIDR is ignored."""
    before = route_devices(far.machine)
    spec = {"podCIDR": pods[0].address + "/32"}
    status = {"addresses": [{"type": "ExternalIP", "address": "192.0.2.99"}]}
    create(control, manifest("Node", "wrong", spec) | {"status": status})
    events = ("get", "events", "--field-selector=reason=NotRouted", "-o=custom-columns=:message")
    until(lambda: "overlaps that of the older node node-1" in control.kubectl(*events))
    far.machine.run("nft", "delete", "table", "ip", tunnel_table(PODS))
    until(lambda: tunnel_table(PODS) in far.machine.run("nft", "list", "tables"))
    far.machine.run("ip", "link", "delete", DEVICE)
    until(lambda: route_devices(far.machine), before)
    index = far.machine.call(socket.if_nametoindex, DEVICE)
    far.stop("proxy", signal.SIGKILL)
    until(lambda: pods[2].reaches(pods[0].address))  # the tunnel outlives the proxy
    far.machine.run("ip", "neighbour", "flush", "dev", DEVICE, "nud", "permanent")
    far.start("proxy")
    until(lambda: pods[2].reaches(pods[0].address))
    assert far.machine.call(socket.if_nametoindex, DEVICE) == index


def test_pods_services_and_policies_work_over_direct_routes_and_vxlan(lab):
    one, near, far = machines = lab.add("one"), lab.add("near"), lab.add("far", subnet=1)
    stranger = lab.add("outside")
    outside = Endpoint.of_machine(stranger)
    lab.router.run("nft", "-f", "-", stdin=ROUTER_FILTER)
    lab.router.run("ip", "link", "set", "subnet1", "mtu", str(SMALL_MTU))
    far.run("ip", "link", "set", "lan", "mtu", str(SMALL_MTU))
    for each in machines:
        each.run("iptables", "-P", "FORWARD", "DROP")  # as Docker does
        each.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")
    before = network_state(far)
    up(one)
    with ExitStack() as stack:
        pods = [start_pod(stack, one, one, "node-1", one.data_dir / "nodes" / "node-1")]
        neighbor = Worker(near, one)
        until(lambda: route_devices(one), {near.address: "lan"})
        assert DEVICE not in network_state(one)
        remote = Worker(far, one, "--cloud-provider=external", "--provider-id=test://far")
        addresses = initialize_as_cloud_controller(one, far)
        one.kubectl("certificate", "approve", *one.kubectl("get", "csr", "-o=name").split())
        for each in (neighbor, remote):
            pods.append(start_pod(stack, one, each.machine, each.machine.name, each.directory))
        assert_pods_reach_each_other(pods)
        assert route_devices(one) == {near.address: "lan", far.address: DEVICE}
        assert route_devices(far) == {one.address: DEVICE, near.address: DEVICE}
        assert far.path(f"/sys/class/net/{DEVICE}/mtu").read_text() == f"{SMALL_MTU - 50}\n"
        hosts = [Endpoint.of_machine(each) for each in machines]
        web = assert_services_work(one, pods, hosts, outside)
        assert_strangers_reach_only_the_api(one, stranger, pods, web)
        for name in ("near", "far"):
            until(lambda n=name: one.attempt("kubectl", "logs", n).stdout, "started\n")
        client = ("python3", "-c", API_VERSION, f"{one.address}:{one.spec.api_port}")
        assert one.kubectl("exec", "far", "--", *client) == "200\n"
        assert one.kubectl("get", "--raw", "/api/v1/nodes/far/proxy/healthz") == "ok"
        assert_only_machines_may_use_the_tunnel(far, pods[2], hosts[0], pods[0], [outside, pods[0]])
        assert_ingress_and_policies_work(one, pods, web)
        assert_repairs(one, remote, pods)

        # The neighbor gets another address, on a network that drops packets from pod IPs.
        lab.router.run("nft", "-f", "-", stdin=NO_POD_ADDRESSES)
        near.run("ip", "address", "add", "192.0.2.50/24", "dev", "lan")
        neighbor.stop("nodeagent")
        neighbor.start("nodeagent", "--external-ip=192.0.2.50", "--vxlan=always")
        until(lambda: route_devices(one), {"192.0.2.50": DEVICE, far.address: DEVICE})
        assert_pods_reach_each_other(pods)
        assert near.address not in one.run("ip", "neighbour", "show", "dev", DEVICE)
        assert one.kubectl_json("get", "node/far")["status"]["addresses"] == addresses
    assert_proxy_can_be_revoked(one, neighbor.bootstrap_kubeconfig)
    neighbor.stop("nodeagent")
    remote.remove()
    assert network_state(far) == before
    one.kubectl("delete", "node/near", "node/far")
    until(lambda: "vx" in network_state(one), False)
    assert route_devices(one) == {}
