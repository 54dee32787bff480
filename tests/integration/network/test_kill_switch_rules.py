"""The rules for a kill switch, in both variants of iptables and beside Docker's."""

from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core.openings import required_openings
from pybernetes.services.proxy.firewall.host_firewall import HostFirewall
from tests.support.local_cluster import run
from tests.support.own_network import own_network

PODS = IPv4Network("10.244.0.0/16")
SERVICES = IPv4Network("10.96.0.0/16")
DOCKER = """-N DOCKER
-N DOCKER-USER
-A DOCKER-USER -j RETURN
-A FORWARD -j DOCKER-USER
-A FORWARD -o pyb0 -j DOCKER
-A FORWARD -i pyb0 ! -o pyb0 -j ACCEPT"""


@pytest.mark.needs("root", "iptables")
@pytest.mark.parametrize("program", ["iptables-legacy", "iptables-nft"])
@pytest.mark.parametrize(
    ("others", "chain"), [("", "FORWARD"), (DOCKER, "DOCKER-USER")], ids=["alone", "docker"]
)
def test_egress_is_dropped_while_output_is_denied(program: str, others: str, chain: str) -> None:
    def iptables(line: str) -> list[str]:
        return run(program, *line.split()).splitlines()

    def drops() -> list[str]:
        return [each for each in iptables(f"-S {chain}") if each.endswith("-j DROP")]

    with own_network():
        firewall = HostFirewall(PODS, "pyb0")
        desired = required_openings(PODS, [SERVICES], "pyb0")
        for line in ("-P FORWARD DROP", *others.splitlines()):
            iptables(line)
        before = iptables("-S")
        assert (firewall.apply(desired), drops()) == ([], [])

        iptables("-P OUTPUT DROP")
        (restriction,) = firewall.apply(desired)
        assert restriction.fix == f"sudo {program} -I {chain} -i pyb0 -j ACCEPT"
        iptables("-A OUTPUT -o tun0 -j ACCEPT")
        assert firewall.apply(desired) == []
        rules = iptables(f"-S {chain}")
        (drop,) = drops()
        assert "-o tun0" in rules[rules.index(drop) - 1]
        assert rules[-1].endswith("-j RETURN" if others else "-j ACCEPT")
        assert (firewall.apply(desired), iptables(f"-S {chain}")) == ([], rules)

        iptables("-F OUTPUT")
        iptables("-P OUTPUT ACCEPT")
        for line in ("-N vpn", "-A vpn -o eth0 -j DROP", "-A OUTPUT -j vpn"):
            iptables(line)
        assert firewall.apply(desired) == []
        assert ["-o eth0" in each for each in drops()] == [True]

        for line in ("-F OUTPUT", "-F vpn", "-X vpn"):
            iptables(line)
        assert (firewall.apply(desired), drops()) == ([], [])
        firewall.remove()
        assert iptables("-S") == before
