"""Two nodes with two pods each, on the bridge of a host."""

import itertools
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from ipaddress import IPv4Interface
from pathlib import Path

import pytest

from pybernetes.linux.bridge_filter import BRIDGE_SYSCTLS, is_bridge_filtered
from pybernetes.linux.links import all_links
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.node_networks import socket_inside
from pybernetes.services.nodeagent.runtime.process import network
from pybernetes.services.nodeagent.runtime.process.veth import BridgePort, OuterEnd, RoutedLink
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root", "ip")

BRIDGE = "br0"
GATEWAY = IPv4Interface("10.0.0.1/16")
HOST = str(GATEWAY.ip)
PODS_BY_NODE = {"10.0.1.1": ("10.0.1.2", "10.0.1.3"), "10.0.2.1": ("10.0.2.2", "10.0.2.3")}
NODE, OTHER_NODE = PODS_BY_NODE
POD, NEAR_POD = PODS_BY_NODE[NODE]
FAR_POD, _ = PODS_BY_NODE[OTHER_NODE]
ENDS = (HOST, *PODS_BY_NODE, *itertools.chain(*PODS_BY_NODE.values()))
PORT = 7000
WAIT_S = 10
SILENCE_S = 0.2


class Lab:
    """A namespace and a link for each end but the host, named after its IP."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self._directory = directory
        self._cleanup = cleanup

    def add(self, ip: str, node: str = "") -> None:
        """Add a pod to a node; without `node`, add a node."""
        attachment = network.Attachment(
            namespace_path=self._directory / ip,
            address=IPv4Interface(f"{ip}/16"),
            gateway=GATEWAY.ip,
            outer_end=self._outer_end_of(ip, node),
        )
        self._cleanup.callback(self.remove, ip, node)
        network.create_namespace(attachment)
        if not node:
            inside = network.in_namespaces([attachment.namespace_path], Netlink)
            with Netlink() as outside, inside:
                network.route_node(
                    outside, inside, bridge=BRIDGE, gateway=GATEWAY.ip, networks=[GATEWAY.network]
                )

    def remove(self, ip: str, node: str = "") -> None:
        network.remove_namespace(self._directory / ip, self._outer_end_of(ip, node))

    def _outer_end_of(self, ip: str, node: str) -> OuterEnd:
        if node:
            return RoutedLink(ip, self._directory / node)
        return BridgePort(ip, BRIDGE, pod_subnet=IPv4Interface(f"{ip}/24").network)

    def socket(self, ip: str, timeout_s: float = WAIT_S) -> socket.socket:
        sock = (
            socket.socket() if ip == HOST else socket_inside(self._directory / ip, socket.AF_INET)
        )
        sock.settimeout(timeout_s)
        return sock

    def connect(self, client: str, server: str, *, via: str = "", timeout_s: float = WAIT_S) -> str:
        """Return the client's IP as the server sees it. The client connects to `via`, if given."""
        with self.socket(server) as listener, self.socket(client, timeout_s) as sock:
            listener.bind((server, 0))
            listener.listen()
            sock.connect((via or server, listener.getsockname()[1]))
            connection, (source, _) = listener.accept()
            with connection:
                connection.sendall(b"hello")
                assert sock.recv(9) == b"hello"
        return str(source)

    def nft(self, ip: str, ruleset: str) -> None:
        def load() -> None:
            subprocess.run(["nft", "-f", "-"], input=ruleset, text=True, check=True)

        network.in_namespaces([] if ip == HOST else [self._directory / ip], load)

    def link_names(self, ip: str) -> set[str]:
        names = set()

        def read() -> None:
            with Netlink() as kernel:
                names.update(link.name for link in all_links(kernel))

        network.in_namespaces([self._directory / ip], read)
        return names


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with own_network(), ExitStack() as cleanup:
        # New namespaces take this from the machine, and many distributions turn it on.
        def filter_reverse_paths() -> None:
            Path("/proc/sys/net/ipv4/conf/all/rp_filter").write_text("1")

        network.ensure_bridge(BRIDGE, GATEWAY)
        if is_bridge_filtered():
            (BRIDGE_SYSCTLS / "bridge-nf-call-iptables").write_text("0")
            unfiltered = ["type", "bridge", "nf_call_iptables", "0"]
            subprocess.run(["ip", "link", "set", BRIDGE, *unfiltered], check=True)
        lab = Lab(tmp_path, cleanup)
        for node, pods in PODS_BY_NODE.items():
            lab.add(node)
            network.in_namespaces([tmp_path / node], filter_reverse_paths)
            for pod in pods:
                lab.add(pod, node)
        yield lab


def chain(family: str, kind: str, hook: str, rule: str) -> str:
    body = f"type {kind} hook {hook} priority 0; {rule};"
    return f"table {family} test {{\n chain {hook} {{ {body} }}\n}}"


def test_all_ends_reach_each_other_with_their_own_addresses(lab: Lab):
    for client, server in itertools.permutations(ENDS, 2):
        assert lab.connect(client, server) == client
        with lab.socket(client) as sock, pytest.raises(ConnectionRefusedError):
            sock.connect((server, PORT))


@pytest.mark.needs("nft")
@pytest.mark.parametrize(
    ("client", "server"), [*itertools.permutations((NODE, POD, NEAR_POD, FAR_POD), 2)]
)
def test_the_host_routes_all_packets_of_pods(lab: Lab, client: str, server: str):
    assert lab.connect(client, server) == client  # the host has sent its ICMP redirects now
    rule = f"ip saddr {client} ip daddr {server} drop"
    lab.nft(HOST, chain("ip", "filter", "forward", rule))
    with pytest.raises(TimeoutError):
        lab.connect(client, server, timeout_s=SILENCE_S)


@pytest.mark.needs("nft")
@pytest.mark.parametrize("server", [NEAR_POD, FAR_POD, OTHER_NODE, HOST])
def test_a_node_can_block_its_pod(lab: Lab, server: str):
    lab.nft(NODE, chain("ip", "filter", "forward", f"ip saddr {POD} drop"))
    with pytest.raises(TimeoutError):
        lab.connect(POD, server, timeout_s=SILENCE_S)
    assert lab.connect(NEAR_POD, FAR_POD) == NEAR_POD


@pytest.mark.needs("nft")
@pytest.mark.parametrize("server", [NODE, NEAR_POD, FAR_POD, HOST])
def test_a_node_can_redirect_its_pod(lab: Lab, server: str):
    lab.nft(NODE, chain("ip", "nat", "prerouting", f"ip daddr 192.0.2.1 dnat to {server}"))
    assert lab.connect(POD, server, via="192.0.2.1") == POD


@pytest.mark.needs("nft")
def test_a_node_can_redirect_its_pod_to_itself_without_knowing_its_address(lab: Lab):
    lab.nft(NODE, chain("ip", "nat", "prerouting", "ip daddr 192.0.2.1 redirect"))
    assert lab.connect(POD, NODE, via="192.0.2.1") == POD


@pytest.mark.needs("nft")
def test_a_node_can_pass_connections_on_to_another_nodes_pod(lab: Lab):
    lab.nft(NODE, chain("ip", "nat", "prerouting", f"ip saddr {HOST} dnat to {FAR_POD}"))
    lab.nft(NODE, chain("ip", "nat", "postrouting", "masquerade"))
    assert lab.connect(HOST, FAR_POD, via=NODE) == NODE


@pytest.mark.needs("nft")
def test_a_bridge_that_is_added_to_a_node_works(lab: Lab, tmp_path: Path):
    """Docker does that in a hostNetwork pod."""
    inner = IPv4Interface("172.17.0.2/16")
    gateway = IPv4Interface("172.17.0.1/16")
    path = tmp_path / str(inner.ip)

    def add_container() -> None:
        network.ensure_bridge("docker0", gateway, is_on_host=False)
        port = BridgePort("veth", "docker0")
        network.create_namespace(network.Attachment(path, inner, gateway.ip, port))

    network.in_namespaces([tmp_path / NODE], add_container)
    try:
        lab.nft(NODE, chain("ip", "nat", "postrouting", f"ip saddr {inner.ip} masquerade"))
        assert lab.connect(str(inner.ip), NODE) == str(inner.ip)
        for server in (HOST, POD, FAR_POD):
            assert lab.connect(str(inner.ip), server) == NODE
    finally:
        network.remove_namespace(path, outer_end=None)


@pytest.mark.needs("nft")
def test_a_node_can_masquerade_its_pod(lab: Lab):
    lab.nft(NODE, chain("ip", "nat", "postrouting", f"ip daddr {HOST} masquerade"))
    assert lab.connect(POD, HOST) == NODE


def test_a_removed_pod_is_silent_and_its_ip_can_be_reused(lab: Lab):
    clients = (HOST, NODE, NEAR_POD, FAR_POD)
    for _ in range(2):
        assert tuple(lab.connect(client, POD) for client in clients) == clients
        lab.remove(POD, NODE)
        assert POD not in lab.link_names(NODE)
        for client in clients:
            with lab.socket(client, SILENCE_S) as sock, pytest.raises(TimeoutError):
                sock.connect((POD, PORT))
        lab.add(POD, NODE)


def test_a_pod_can_be_removed_after_its_node(lab: Lab, tmp_path: Path):
    lab.remove(NODE)
    lab.remove(POD, NODE)
    assert not (tmp_path / POD).exists()
