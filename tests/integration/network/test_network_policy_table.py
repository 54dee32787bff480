"""The nftables table enforces the same verdicts as the pure policy evaluation.

Packets are written to a TUN device in a private network namespace. Accepted packets are routed
straight back to the device.
"""

import asyncio
import errno
import fcntl
import os
import random
import socket
import struct
from contextlib import suppress
from itertools import count, product
from pathlib import Path

import pytest

from pybernetes.contracts import policy_table
from pybernetes.services.proxy.core import nft
from pybernetes.services.proxy.core.policy.model import NamedPort
from pybernetes.services.proxy.core.policy.state import Update
from pybernetes.services.proxy.core.table import Backend, Front
from pybernetes.services.proxy.firewall.nftables import NETLINK_NETFILTER, Nftables
from pybernetes.services.proxy.policy.kernel_table import KernelTable
from tests.support import network_policies as given
from tests.support.local_cluster import run
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root", "ip")

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
NAMESPACES = ("default", "blue")
APPS = ("a", "b", "c")
ADDRESSES = [f"10.244.1.{each}" for each in range(2, 8)]
OUTSIDE = ["192.0.2.9", "192.0.2.200"]
PORTS = [("TCP", 80), ("TCP", 8081), ("UDP", 53), ("UDP", 80)]
FRONTS = [Front("10.96.0.20", 443, "TCP"), Front("10.96.0.21", 443, "UDP")]
GATEWAY = Front("10.96.0.30", 80)


class Wire:
    def __init__(self, device):
        self._device = device
        self._ports = count(1024)

    def passes(self, source, destination, protocol, port):
        ports = struct.pack(">HH", next(self._ports), port)
        if protocol == "TCP":
            number = socket.IPPROTO_TCP
            body = ports + struct.pack(">8xBBH4x", 5 << 4, 2, 1024)
        else:
            number = socket.IPPROTO_UDP
            body = ports + struct.pack(">H2x", 8)
        addresses = socket.inet_aton(source) + socket.inet_aton(destination)
        header = struct.pack(">BxH4xBB", 0x45, 20 + len(body), 64, number)
        checksum = -sum(struct.unpack(">9H", header + addresses)) % 0xFFFF
        os.write(self._device, header + checksum.to_bytes(2) + addresses + body)
        with suppress(BlockingIOError):
            while True:
                if os.read(self._device, 2048).endswith(addresses + body):
                    return True
        return False


@pytest.fixture
def wire():
    if not Path("/dev/net/tun").exists():
        pytest.skip("the kernel has no TUN devices")
    with own_network(), open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"wire", IFF_TUN_NO_PI))
        os.set_blocking(device.fileno(), False)
        run("ip", "-batch", "-", stdin="link set wire up\nroute add default dev wire\n")
        for name, value in {
            "ipv4/ip_forward": "1",
            "ipv4/conf/all/rp_filter": "0",
            "ipv4/conf/wire/rp_filter": "0",
            "netfilter/nf_conntrack_checksum": "0",
        }.items():
            Path("/proc/sys/net", name).write_text(value)
        yield Wire(device.fileno())


def selector(rng, key, values):
    operator = rng.choice(["In", "In", "NotIn", "Exists", "DoesNotExist", None])
    sampled = rng.sample(values, rng.randint(1, 2)) if operator in ("In", "NotIn") else []
    expressions = [{"key": key, "operator": operator, "values": sampled}] if operator else []
    return {"matchExpressions": expressions}


def rule(rng, side):
    pods = selector(rng, "app", APPS)
    namespaces = selector(rng, "team", ("x", "y"))
    peers = [
        {"podSelector": pods},
        {"namespaceSelector": namespaces},
        {"podSelector": pods, "namespaceSelector": namespaces},
        {"ipBlock": {"cidr": "10.244.1.4/31"}},
        {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["192.0.2.128/25", "10.244.0.0/21"]}},
    ]
    ports = [
        {"port": 80},
        {"port": 81, "endPort": 9000},
        {"protocol": "UDP"},
        {"port": "web"},
        {"port": "dns", "protocol": "UDP"},
    ]
    return {
        side: rng.sample(peers, rng.randint(0, 2)),
        "ports": rng.sample(ports, rng.randint(0, 2)),
    }


def change(rng, state):
    namespace = rng.choice(NAMESPACES)
    name = rng.choice("pqr")
    rules = {
        direction: [rule(rng, side) for _ in range(rng.randint(0, 2))]
        for direction, side in rng.sample(
            [("ingress", "from"), ("egress", "to")], rng.randint(1, 2)
        )
    }
    key, spec = given.policy(name, selector(rng, "app", APPS), namespace, **rules)
    port = NamedPort("web", *rng.choice(PORTS))
    _, pod = given.pod(name, rng.choice(ADDRESSES), namespace, port, app=rng.choice(APPS))
    labels = rng.choice([{}, {"team": "x"}, {"team": "y"}])
    state.apply(
        rng.choice(
            [
                Update(policies=[(key, rng.choice([spec, spec, None]))]),
                Update(pods=[(key, rng.choice([pod, pod, pod, None]))]),
                Update(namespaces=[(("", namespace), labels)]),
            ]
        )
    )
    front = rng.choice(FRONTS)
    ports = [port for protocol, port in PORTS if protocol == front.protocol]
    backends = [Backend(*each) for each in product([*ADDRESSES, OUTSIDE[0]], ports)]
    state.put_route(front, tuple(rng.sample(backends, rng.randint(1, 5))))
    state.compile_fronts()


async def compare(wire, seed):
    rng = random.Random(seed)
    state = given.state(blue={})
    outcomes = set()
    table = KernelTable(Nftables(), given.PODS)
    for _ in range(25):
        for _ in range(4):
            change(rng, state)
            await table.write(state.compiler)
        clients = [*ADDRESSES, *OUTSIDE]
        for client, server, (protocol, port) in product(clients, [*clients, given.DNS], PORTS):
            if client != server:
                allowed = state.allows(client, Backend(server, port), protocol, False)
                assert wire.passes(client, server, protocol, port) == allowed, (
                    client,
                    server,
                    port,
                )
                outcomes.add(allowed)
        for client, front in product(clients, state.compiler.backends):
            backends = state.compiler.backends[front]
            allowed = any(state.allows(client, each, front.protocol, False) for each in backends)
            assert wire.passes(client, front.address, front.protocol, front.port) == allowed
    assert outcomes == {True, False}

    snapshot = state.as_update()
    state.apply(Update(*([(key, None) for key, _ in each] for each in snapshot)))
    for front in FRONTS:
        state.put_route(front, ())
    state.compile_fronts()
    assert state.compiler.elements.counts == {}


@pytest.mark.parametrize("seed", range(int(os.environ.get("POLICY_SEEDS", "2"))))
def test_kernel_filtering_matches_policy_verdicts_after_every_change(wire, seed, capfd):
    asyncio.run(compare(wire, seed))
    assert "cannot update" not in "".join(capfd.readouterr())


def test_pod_reaches_the_gateway_only_if_its_egress_policy_allows_it(wire):
    gateway = {
        "namespaceSelector": {},
        "podSelector": {"matchLabels": {"k8s-app": "pybernetes-gateway"}},
    }
    peers = {
        "a": gateway,
        "b": {"ipBlock": {"cidr": f"{GATEWAY.address}/32"}},
        "c": {"podSelector": {}},
    }
    state = given.state()
    policies = [given.policy(app, given.app(app), egress=[{"to": [peers[app]]}]) for app in APPS]
    pods = [given.pod(*each) for each in zip(APPS, ADDRESSES, strict=False)]
    state.apply(Update(policies, pods=pods, gateways=[(("default", "gateway"), (GATEWAY,))]))
    state.compile_fronts()
    asyncio.run(KernelTable(Nftables(), given.PODS).write(state.compiler))
    verdicts = [wire.passes(each, GATEWAY.address, "TCP", GATEWAY.port) for each in ADDRESSES[:3]]
    assert verdicts == [True, True, False]


def test_service_with_too_many_backends_falls_back_to_the_userspace_proxy(wire):
    state = given.state()
    closed = given.policy("closed", {}, egress=[])
    state.apply(Update([closed], pods=[given.pod("a", ADDRESSES[0])]))
    table = KernelTable(Nftables(), given.PODS)
    verdicts = []
    for size in (128, 129, 128):
        state.put_route(FRONTS[0], tuple(Backend(OUTSIDE[0], 1 + each) for each in range(size)))
        state.compile_fronts()
        asyncio.run(table.write(state.compiler))
        verdicts.append(wire.passes(ADDRESSES[0], FRONTS[0].address, "TCP", FRONTS[0].port))
    assert verdicts == [False, True, False]


class SmallBuffer(socket.socket):
    """A socket whose send buffer is capped at net.core.wmem_max, as in a user namespace."""

    after_send = staticmethod(lambda: None)

    def send(self, data):
        if len(data) > 2 * 212_992:
            raise OSError(errno.EMSGSIZE, os.strerror(errno.EMSGSIZE))
        sent = super().send(data)
        self.after_send()
        return sent


def test_table_keeps_filtering_during_a_multi_transaction_replacement(wire):
    state = given.state()
    verdicts = []
    blocks = [{"ipBlock": {"cidr": f"192.0.2.{each}/32"}} for each in range(150)]
    rules = [{"from": blocks, "ports": [{"port": each} for each in range(1, 151)]}]
    pods = [given.pod("a", ADDRESSES[0])]
    state.apply(Update([given.policy("large", {}, ingress=rules)], pods=pods))
    asyncio.run(KernelTable(Nftables(), given.PODS).write(state.compiler))

    def connect():
        kernel = SmallBuffer(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        kernel.after_send = lambda: verdicts.append(
            tuple(wire.passes(each, ADDRESSES[0], "TCP", 150) for each in OUTSIDE)
        )
        return kernel

    asyncio.run(KernelTable(Nftables(connect), given.PODS).write(state.compiler))
    assert len(verdicts) > 4
    assert set(verdicts) == {(True, False)}
    assert not Nftables().has_table(policy_table.staging_name(given.PODS))


def test_externally_deleted_table_is_recreated_on_the_next_change(wire):
    state = given.state()
    table = KernelTable(Nftables(), given.PODS)
    state.apply(Update([given.policy("closed", given.app("a"), ingress=[])]))
    asyncio.run(table.write(state.compiler))
    Nftables().commit(nft.deletion(policy_table.name(given.PODS)))
    state.apply(Update(pods=[given.pod("a", ADDRESSES[0]), given.pod("b", ADDRESSES[1])]))
    asyncio.run(table.write(state.compiler))
    assert [wire.passes(OUTSIDE[0], each, "TCP", 80) for each in ADDRESSES[:2]] == [False, True]
