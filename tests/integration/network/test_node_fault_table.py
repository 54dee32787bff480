"""The kernel drops exactly the packets whose sides are cut, for generated faults."""

import random
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ipaddress import IPv4Address, IPv4Network
from itertools import product
from pathlib import Path

import pytest

from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, Kind, NodeFaults
from pybernetes.services.proxy.core import firewall, nft
from pybernetes.services.proxy.core.faults import ruleset
from pybernetes.services.proxy.core.faults.cuts import NO_SIDE, Cuts, find_landmarks
from pybernetes.services.proxy.core.faults.ruleset import SparedLeg
from pybernetes.services.proxy.core.nodes import NodeInfo, Nodes
from pybernetes.services.proxy.core.table import UDP, Backend, Front, Origin, Route
from pybernetes.services.proxy.firewall.nftables import Nftables
from tests.support.local_cluster import run
from tests.support.own_network import own_network

pytestmark = [pytest.mark.needs("root", "ip"), pytest.mark.core]

TABLE = "pybernetes-faults-test"
SERVICES = IPv4Network("10.96.0.0/16")
HOST_IP = "10.244.0.1"
IPV4 = 0x0800
ETH_P_ALL = 3
MAC = b"\2\0\0\0\0\1"
HOST_MAC = b"\2\0\0\0\0\2"
FROM_ADDRESSES = slice(26, None)
"""The part of a frame that a router leaves as it is."""

API = Front(HOST_IP, 6443)
AGENT = Front(HOST_IP, 10250)
DNS = Front("10.96.0.10", 53, UDP)
GATEWAY = Front("10.96.0.7", 80)
NODE_PORT = Front(HOST_IP, 30080, UDP)
EXTERNAL_IP = Front("198.51.100.7", 80)
ROUTES = [
    Route("default/kubernetes", "", Front("10.96.0.1", 443), (Backend(*API[:2]),)),
    Route("default/web", "", NODE_PORT, ()),
    Route("default/web", "", EXTERNAL_IP, (), origin=Origin.EXTERNAL),
]
PODS = {Front(f"10.244.{index}.255", 80): f"node-{index + 1}" for index in (0, 1, 2, 3, 199)}
SIDES = PODS | {
    API: CONTROL_PLANE,
    Front("10.96.0.1", 443): CONTROL_PLANE,
    DNS: CONTROL_PLANE,
    AGENT: "node-1",
    NODE_PORT: "node-1",
    Front(HOST_IP, 30080): OUTSIDE,
    Front("10.244.1.1", 30080): "node-2",
    Front("10.96.0.9", 80): NO_SIDE,
    EXTERNAL_IP: NO_SIDE,
    EXTERNAL_IP._replace(port=81): OUTSIDE,
    GATEWAY: OUTSIDE,
}


class Host:
    """Routes each packet from the pods' link to another link, and the reverse."""

    def __init__(self, stack):
        for name, value in {"forwarding": "1", "rp_filter": "0"}.items():
            for links in ("all", "default"):
                Path("/proc/sys/net/ipv4/conf", links, name).write_text(value)
        run("ip", "link", "set", "lo", "up")
        self.ends = []
        for link in ("pybpods", "other"):
            settings = ("up", "arp", "off", "address", HOST_MAC.hex(":"))
            run("ip", "link", "add", link, *settings, "type", "veth", "peer", f"x{link}")
            run("ip", "link", "set", f"x{link}", "up")
            end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
            end.bind((f"x{link}", ETH_P_ALL))
            end.settimeout(60)
            self.ends.append(stack.enter_context(end))
        run("ip", "route", "add", "default", "dev", "pybpods")
        run("ip", "route", "add", "default", "dev", "other", "table", "1")
        run("ip", "rule", "add", "iif", "pybpods", "lookup", "1")

    def passes(self, source, destination, *, is_from_pod):
        sender, _ = self.ends if is_from_pod else reversed(self.ends)
        frame = frame_of(source, destination)
        sender.send(frame)
        return frame[FROM_ADDRESSES] in self.arrived(is_from_pod=is_from_pod)

    def arrived(self, *, is_from_pod):
        """Return the packets that have passed since the last call."""
        sender, receiver = self.ends if is_from_pod else reversed(self.ends)
        last = frame_of(Front("192.0.2.1", 1), Front("192.0.2.2", 1))
        sender.send(last)
        return list(iter(lambda: receiver.recv(2048)[FROM_ADDRESSES], last[FROM_ADDRESSES]))

    def sends(self, source, destination, *, priority=0):
        """Return whether a datagram of a local socket reaches the pods."""
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
            sock.bind((source.address, source.port))
            sock.sendto(b"hello", (destination.address, destination.port))
        return any(packet.endswith(b"hello") for packet in self.arrived(is_from_pod=False))


def frame_of(source, destination):
    protocol = socket.IPPROTO_UDP if source.protocol == UDP else socket.IPPROTO_TCP
    addresses = IPv4Address(source.address).packed + IPv4Address(destination.address).packed
    header = struct.pack(">BxHxxxxBB", 0x45, 48, 64, protocol)
    total = sum(struct.unpack(">9H", header + addresses))
    checksum = (0xFFFF - total % 0xFFFF).to_bytes(2)
    transport = struct.pack(">HH24x", source.port, destination.port)
    return HOST_MAC + MAC + IPV4.to_bytes(2) + header + checksum + addresses + transport


@pytest.fixture
def host():
    with own_network(), ExitStack() as stack:
        yield Host(stack)


def cuts_of(faults):
    nodes = NodeFaults(tuple(faults)).sides() - {CONTROL_PLANE}
    networks = {node: (f"10.244.{int(node.removeprefix('node-')) - 1}.0/24",) for node in nodes}
    recorded = NodeFaults(tuple(faults), networks)
    landmarks = find_landmarks(
        recorded,
        {route.front: route for route in ROUTES},
        Nodes({"node-1": NodeInfo(HOST_IP, agent_port=AGENT.port)}, (), SERVICES),
        services=(SERVICES,),
        host_ip=HOST_IP,
        dns=[DNS],
        outside=[GATEWAY],
    )
    return Cuts(recorded, landmarks)


def assert_enforces(host, faults):
    cuts = cuts_of(faults)
    Nftables().commit(ruleset.creation(TABLE, cuts))
    for (pod, node), (other, side) in product(PODS.items(), SIDES.items()):
        pod_end = pod._replace(protocol=other.protocol)
        is_cut = cuts.faults.is_cut(node, node if side == NO_SIDE else side)
        observed = {
            "sent": host.passes(pod_end, other, is_from_pod=True),
            "received": host.passes(other, pod_end, is_from_pod=False),
            "relay": not cuts.is_cut(cuts.side_of(pod_end), cuts.side_of(other)),
        }
        assert observed == dict.fromkeys(observed, not is_cut), (faults, node, other)


def random_fault(rng):
    names = list(PODS.values())
    rng.shuffle(names)
    count = rng.randint(1, 3)
    kind = rng.choice([Kind.STOP, Kind.PAUSE, *[Kind.ISOLATE] * 4])
    peer_count = rng.randint(0, 2) if kind is Kind.ISOLATE else 0
    peers = rng.sample([*names[count:], CONTROL_PLANE], peer_count)
    return Fault(kind, frozenset(names[:count]), frozenset(peers))


def test_packets_pass_unless_their_sides_are_cut(host):
    for seed in range(40):
        rng = random.Random(seed)
        assert_enforces(host, [random_fault(rng) for _ in range(rng.randint(1, 3))])


def test_200_nodes_fit_the_send_buffer_of_an_ordinary_user(host):
    nodes = [f"node-{number}" for number in range(1, 201)]
    as_zone = [Fault(Kind.ISOLATE, frozenset(nodes[1::2]), frozenset(nodes[::2]))]
    one_by_one = [Fault(Kind.ISOLATE, frozenset([node])) for node in nodes]
    for faults in (as_zone, one_by_one):
        assert_enforces(host, faults)
        messages = ruleset.creation(TABLE, cuts_of(faults))
        assert sum(len(nft.encode(content)) for _, _, content in messages) < 200_000


def test_only_spared_legs_and_the_hosts_calls_to_an_agent_pass_a_fault(host):
    cuts = cuts_of([Fault(Kind.ISOLATE, frozenset(["node-2"]))])
    agent = Front("10.244.1.1", 10250)
    cuts = Cuts(cuts.faults, cuts.landmarks._replace(agents=frozenset([agent])))
    pod = Front("10.244.1.5", 80)
    first, second, third = (Front(HOST_IP, port) for port in (40000, 40001, 40002))
    backend = Backend(pod.address, pod.port)
    Nftables().commit(ruleset.creation(TABLE, cuts, [SparedLeg(first, backend)]))
    Nftables().commit(ruleset.sparing(TABLE, [SparedLeg(second, backend)]))
    expected = {
        (first, pod): True,
        (second, pod): True,
        (third, pod): False,
        (first, pod._replace(port=81)): False,
        (first._replace(address="10.244.2.5"), pod): False,
        (third, agent): True,
        (Front("10.244.2.5", 40000), agent): False,
    }
    for (client, server), passes in expected.items():
        assert host.passes(client, server, is_from_pod=False) == passes
        assert host.passes(server, client, is_from_pod=True) == passes


def test_no_packet_passes_while_the_table_is_replaced(host):
    messages = ruleset.creation(TABLE, cuts_of([Fault(Kind.ISOLATE, frozenset(["node-2"]))]))
    Nftables().commit(messages)
    sender, _ = host.ends
    frame = frame_of(Front("10.244.1.5", 40000), Front("10.244.2.5", 80))
    with ThreadPoolExecutor(1) as thread:
        commits = [thread.submit(Nftables().commit, messages) for _ in range(50)]
        while not commits[-1].done():
            sender.send(frame)
    assert not any(commit.exception() for commit in commits)
    assert frame[FROM_ADDRESSES] not in host.arrived(is_from_pod=True)


def test_a_host_program_with_the_port_of_a_closed_leg_is_cut_off_without_an_error(host):
    run("ip", "address", "add", HOST_IP, "dev", "pybpods")
    pod = Front("10.244.1.5", 80, UDP)
    spared_leg, translated_leg = (Front(HOST_IP, port, UDP) for port in (40000, 40001))
    cuts = cuts_of([Fault(Kind.ISOLATE, frozenset(["node-2", "node-3"]))])
    spared = [SparedLeg(spared_leg, Backend(pod.address, pod.port))]
    Nftables().commit(firewall.nat(IPv4Network("10.244.0.0/16"), (), keeps_clients=True))
    Nftables().commit(ruleset.creation(TABLE, cuts, spared, may_rewrite=True))
    assert host.sends(spared_leg, pod, priority=firewall.SPARED_PRIORITY)
    assert host.sends(translated_leg, pod, priority=int(IPv4Address("10.244.2.5")))
    assert [host.sends(leg, pod) for leg in (spared_leg, translated_leg)] == [False, False]
