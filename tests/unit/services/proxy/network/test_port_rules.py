"""Policy routing rules for addresses that the machine lacks, in a private network namespace."""

import socket
from ipaddress import IPv4Network

import pytest

from pybernetes.linux.fib_rules import RTM_GETRULE
from pybernetes.linux.netlink import Netlink
from pybernetes.services.proxy.core.table import Front
from pybernetes.services.proxy.network.port_rules import RULES_MAX, PortRules
from tests.support.own_network import own_network

OWN_SERVICES = IPv4Network("10.96.0.0/16")
OTHER_SERVICES = IPv4Network("10.97.0.0/16")


@pytest.mark.needs("root")
def test_rules_are_limited_and_sweep_spares_other_clusters() -> None:
    with own_network(), Netlink() as kernel, socket.socket() as listener:
        kernel.set_up(kernel.index("lo"))
        for network in (OWN_SERVICES, OTHER_SERVICES):
            kernel.own_network(network)
        PortRules(OTHER_SERVICES).add(Front("203.0.113.1", 80), listener)
        before = kernel.dump(RTM_GETRULE)
        rules = PortRules(OWN_SERVICES)
        for port in range(1, RULES_MAX + 1):
            rules.add(Front("203.0.113.1", port), listener)
        with pytest.raises(OSError, match="1024 ports are intercepted already"):
            rules.add(Front("203.0.113.2", 80), listener)
        rules.discard(Front("203.0.113.1", 1))
        assert len(kernel.dump(RTM_GETRULE)) == len(before) + RULES_MAX - 1
        PortRules(OWN_SERVICES).sweep()
        assert kernel.dump(RTM_GETRULE) == before
