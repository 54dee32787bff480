"""The kernel drops exactly the packets whose sides are cut, for generated faults."""

import random
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ipaddress import IPv4Address, IPv4Network
from itertools import product

import pytest

from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, Kind, NodeFaults
from pybernetes.services.proxy.core import nft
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
LAST_FRAME = b"\xff" * 6 + MAC + b"\x88\xb5" + bytes(46)
"""Has an experimental EtherType, which passes like ARP."""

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


class Bridge:
    """A bridge with a pod's port and another one."""

    def __init__(self, stack):
        run("ip", "link", "add", "br0", "up", "type", "bridge", "ageing_time", "0")
        self.ends = []
        for port in ("pybpod", "other"):
            run(
                "ip", "link", "add", port, "up", "master", "br0", "type", "veth", "peer", f"x{port}"
            )
            run("ip", "link", "set", f"x{port}", "up")
            end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
            end.bind((f"x{port}", ETH_P_ALL))
            end.settimeout(60)
            self.ends.append(stack.enter_context(end))

    def passes(self, source, destination, *, is_from_pod):
        sender, receiver = self.ends if is_from_pod else reversed(self.ends)
        frame = frame_of(source, destination)
        sender.send(frame)
        sender.send(LAST_FRAME)
        return frame in list(iter(lambda: receiver.recv(2048), LAST_FRAME))


def frame_of(source, destination):
    protocol = socket.IPPROTO_UDP if source.protocol == UDP else socket.IPPROTO_TCP
    addresses = IPv4Address(source.address).packed + IPv4Address(destination.address).packed
    header = struct.pack(">BxHxxxxBB", 0x45, 48, 64, protocol)
    total = sum(struct.unpack(">9H", header + addresses))
    checksum = (0xFFFF - total % 0xFFFF).to_bytes(2)
    transport = struct.pack(">HH24x", source.port, destination.port)
    return b"\2\0\0\0\0\2" + MAC + IPV4.to_bytes(2) + header + checksum + addresses + transport


@pytest.fixture
def bridge():
    with own_network(), ExitStack() as stack:
        try:
            Nftables().commit(nft.deletion(TABLE), nft.BRIDGE)
        except OSError as error:
            pytest.skip(f"the kernel has no nftables for bridges: {error}")
        yield Bridge(stack)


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


def assert_enforces(bridge, faults):
    cuts = cuts_of(faults)
    Nftables().commit(ruleset.creation(TABLE, cuts), nft.BRIDGE)
    for (pod, node), (other, side) in product(PODS.items(), SIDES.items()):
        pod_end = pod._replace(protocol=other.protocol)
        is_cut = cuts.faults.is_cut(node, node if side == NO_SIDE else side)
        observed = {
            "sent": bridge.passes(pod_end, other, is_from_pod=True),
            "received": bridge.passes(other, pod_end, is_from_pod=False),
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


def test_packets_pass_unless_their_sides_are_cut(bridge):
    for seed in range(40):
        rng = random.Random(seed)
        assert_enforces(bridge, [random_fault(rng) for _ in range(rng.randint(1, 3))])


def test_200_nodes_fit_the_send_buffer_of_an_ordinary_user(bridge):
    nodes = [f"node-{number}" for number in range(1, 201)]
    as_zone = [Fault(Kind.ISOLATE, frozenset(nodes[1::2]), frozenset(nodes[::2]))]
    one_by_one = [Fault(Kind.ISOLATE, frozenset([node])) for node in nodes]
    for faults in (as_zone, one_by_one):
        assert_enforces(bridge, faults)
        messages = ruleset.creation(TABLE, cuts_of(faults))
        assert sum(len(nft.encode(content)) for _, _, content in messages) < 200_000


def test_only_spared_legs_and_the_hosts_calls_to_an_agent_pass_a_fault(bridge):
    cuts = cuts_of([Fault(Kind.ISOLATE, frozenset(["node-2"]))])
    agent = Front("10.244.1.1", 10250)
    cuts = Cuts(cuts.faults, cuts.landmarks._replace(agents=frozenset([agent])))
    pod = Front("10.244.1.5", 80)
    first, second, third = (Front(HOST_IP, port) for port in (40000, 40001, 40002))
    backend = Backend(pod.address, pod.port)
    Nftables().commit(ruleset.creation(TABLE, cuts, [SparedLeg(first, backend)]), nft.BRIDGE)
    Nftables().commit(ruleset.sparing(TABLE, [SparedLeg(second, backend)]), nft.BRIDGE)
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
        assert bridge.passes(client, server, is_from_pod=False) == passes
        assert bridge.passes(server, client, is_from_pod=True) == passes


def test_no_packet_passes_while_the_table_is_replaced(bridge):
    messages = ruleset.creation(TABLE, cuts_of([Fault(Kind.ISOLATE, frozenset(["node-2"]))]))
    Nftables().commit(messages, nft.BRIDGE)
    sender, receiver = bridge.ends
    frame = frame_of(Front("10.244.1.5", 40000), Front("10.244.2.5", 80))
    with ThreadPoolExecutor(1) as thread:
        commits = [thread.submit(Nftables().commit, messages, nft.BRIDGE) for _ in range(50)]
        while not commits[-1].done():
            sender.send(frame)
    assert not any(commit.exception() for commit in commits)
    sender.send(LAST_FRAME)
    assert list(iter(lambda: receiver.recv(2048), LAST_FRAME)).count(frame) == 0
