"""What a root cluster lets its host route, and what it leaves behind."""

import sys
from contextlib import ExitStack

import pytest

from tests.support.machines.clusters import RUNTIME
from tests.support.routed_host import RoutedHost
from tests.support.waiting import until

from .test_host_network import cluster

pytestmark = [pytest.mark.needs("iptables", "nft"), pytest.mark.timeout(240)]

STATE = """cd /proc/sys/net
grep -r . ipv4/conf ipv4/ip_forward ipv6/conf/*/forwarding netfilter/*timeout* 2>/dev/null
ip -4 route show table all; ip rule; nft list ruleset"""
WITHOUT_NFTABLES = """
import errno, os, socket, sys
from pybernetes.linux import seccomp_bpf
from pybernetes.linux.classic_bpf import JUMP_IF_EQUAL, RETURN, instruction

LOAD, REFUSE, ALLOW = 0x20, 0x5_0000 | errno.EPROTONOSUPPORT, 0x7FFF_0000
SYS_SOCKET = {"x86_64": 41, "aarch64": 198}[os.uname().machine]
NETLINK_NETFILTER = 12
code = [
    instruction(LOAD, seccomp_bpf.NUMBER_OFFSET),
    instruction(JUMP_IF_EQUAL, SYS_SOCKET, skip_unless=3),
    instruction(LOAD, seccomp_bpf.ARGUMENTS_OFFSET + 16),
    instruction(JUMP_IF_EQUAL, NETLINK_NETFILTER, skip_unless=1),
    instruction(RETURN, REFUSE),
    instruction(RETURN, ALLOW),
]
seccomp_bpf.load(b"".join(code))
os.execvp(sys.argv[1], sys.argv[1:])
"""
"""Runs a command for which the kernel seems to have no netfilter sockets."""


def test_the_host_routes_only_for_pods_and_is_restored_without_any_file(lab):
    host = lab.add("host")
    outside = lab.add("outside")
    host.run("sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")
    with ExitStack() as stack:
        with host.network():
            networks = RoutedHost(stack)
            networks.attach("office", "203.0.113")
        before = host.run("sh", "-c", STATE)
        with cluster(host, outside) as pods:
            pods.wait()
            with host.network():
                networks.attach("vpn", "198.51.100")  # it connects later
            until(lambda: host.run("cat", "/proc/sys/net/ipv4/conf/vpn/forwarding"), "1\n")
            assert not networks.forwards("office", "vpn")
            assert not networks.forwards("vpn", "office")

            host.run("nft", "flush", "ruleset")
            until(lambda: not networks.forwards("office", "vpn"))
            host.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")  # as Docker does
            until(lambda: networks.forwards("office", "vpn"))
            host.run("sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")
            pods.wait()
            assert not networks.forwards("office", "vpn")
        host.run("ip", "link", "delete", "vpn")
        host.run("rm", host.data_dir / "cluster.json")
        host.pybernetes("down", "--purge")
        assert host.run("sh", "-c", STATE) == before


def test_up_fails_if_the_kernel_cannot_isolate_the_cluster(lab):
    host = lab.add("host")
    result = host.attempt(sys.executable, "-c", WITHOUT_NFTABLES, "pybernetes", "up", RUNTIME)
    assert result.returncode == 1
    assert "the kernel lacks nf_tables" in result.stderr
    assert "Fix: run `sudo modprobe" in result.stderr
    assert "pyb" not in host.run("ip", "link")
