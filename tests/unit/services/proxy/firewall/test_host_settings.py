"""Forwarding and its restoration, on a host between other networks. All are private namespaces."""

import random
from contextlib import ExitStack, contextmanager, suppress
from ipaddress import IPv4Network
from itertools import count, permutations
from pathlib import Path

import pytest

from pybernetes.linux.netlink import Netlink
from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.firewall.host_settings import IP_FORWARD, HostSettings
from pybernetes.services.proxy.firewall.nftables import Nftables
from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.routed_host import RoutedHost

pytestmark = pytest.mark.needs("root", "ip", "nft")

PODS = IPv4Network("10.244.0.0/16")
OTHER_PODS = IPv4Network("10.245.0.0/16")
NETWORKS = {"lan": "192.0.2", "vpn": "198.51.100", "office": "203.0.113"}
SYSCTLS = Path("/proc/sys/net")


class Killed(BaseException):
    pass


@pytest.fixture
def host():
    with own_network(), ExitStack() as stack:
        IP_FORWARD.write_text("0")
        Nftables().commit(firewall.nat(PODS, (), keeps_clients=False))  # loads conntrack
        Nftables().remove(firewall.nat_table(PODS))
        host = RoutedHost(stack)
        for name, prefix in {**NETWORKS, "pyb0": "10.244.0", "pyb1": "10.245.0"}.items():
            host.attach(name, prefix)
        yield host


def state():
    paths = [
        *SYSCTLS.glob("ipv4/conf/*/*"),
        SYSCTLS / "netfilter/nf_conntrack_tcp_timeout_close_wait",
    ]
    listing = run("sh", "-c", "ip -4 route show table all; nft list ruleset")
    return {path: path.read_text() for path in paths}, listing


def routed_pairs(host):
    return {pair for pair in permutations(NETWORKS, 2) if host.forwards(*pair)}


@pytest.mark.parametrize("seed", range(6))
def test_only_clusters_gain_routes_and_the_last_one_restores_the_host(host, seed):
    rng = random.Random(seed)
    IP_FORWARD.write_text("1" if seed == 0 else "0")
    for name in rng.sample(sorted(NETWORKS), seed % 3):
        (SYSCTLS / f"ipv4/conf/{name}/forwarding").write_text("1")
    state_before = state()
    pairs_before = routed_pairs(host)
    clusters = {"pyb0": HostSettings(PODS), "pyb1": HostSettings(OTHER_PODS)}
    running = set()
    for _ in range(8):
        bridge = rng.choice(sorted(clusters))
        if bridge in running and rng.random() < 0.5:
            clusters[bridge].release()
            running.remove(bridge)
        else:
            if rng.random() < 0.5:
                run("nft", "flush", "ruleset")
            clusters[bridge].apply()
            running.add(bridge)
        assert routed_pairs(host) == pairs_before
        for bridge in running:
            assert host.forwards(bridge, "lan")
            assert host.forwards("vpn", bridge)
    run("nft", "flush", "ruleset")
    for pods in (PODS, OTHER_PODS):
        HostSettings(pods).release()
    assert state() == state_before


@pytest.mark.parametrize("is_proxy_alive", [True, False])
def test_a_program_that_turns_forwarding_on_in_the_meantime_keeps_it(host, is_proxy_alive):
    everything = set(permutations(NETWORKS, 2))
    settings = HostSettings(PODS)
    settings.apply()
    IP_FORWARD.write_text("1")
    if is_proxy_alive:
        settings.apply()
        assert routed_pairs(host) == everything
    settings.release()
    assert routed_pairs(host) == everything
    assert run("sh", "-c", "ip route show table all proto 112; nft list ruleset") == ""


def test_an_interface_that_is_renamed_or_loses_its_address_is_restored(host):
    settings = HostSettings(PODS)
    settings.apply()
    run("sh", "-ec", "ip link set lan down name wan; ip address flush wan; ip link delete vpn")
    settings.apply()
    settings.release()
    assert (SYSCTLS / "ipv4/conf/wan/forwarding").read_text() == "0\n"


@contextmanager
def killed_after(change_count):
    """End the block after that many changes to the kernel; yield a list of the changes made."""
    changes = []

    def counted(function):
        def call(*arguments):
            if len(changes) == change_count:
                raise Killed
            changes.append(function)
            return function(*arguments)

        return call

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        for owner, name in ((Netlink, "change"), (Nftables, "commit"), (Path, "write_text")):
            patch.setattr(owner, name, counted(getattr(owner, name)))
        yield changes


def test_a_kill_after_any_change_opens_no_route_and_can_be_undone(host):
    before = state()
    for change_count in count():
        with killed_after(change_count) as changes:
            HostSettings(PODS).apply()
            HostSettings(PODS).release()
        assert not host.forwards("lan", "vpn")
        HostSettings(PODS).release()
        assert state() == before
        if len(changes) < change_count:
            break
    assert change_count > 20
