"""The address at which pods reach the host."""

from ipaddress import IPv4Network

from pybernetes.services.proxy.core.host_address import in_hosts_file, of_nodes
from pybernetes.services.proxy.core.nodes import NodeInfo
from tests.support.host_files import HOSTS


def test_the_hosts_file_counts_unless_it_names_loopback_or_ipv6() -> None:
    useless = "\n::1 host.docker.internal\n127.0.0.1 host.docker.internal\n"
    useless += "192.0.2.1 other # host.docker.internal\nhost.docker.internal\n"
    assert in_hosts_file(useless) == ""
    assert in_hosts_file(f"{useless}172.17.0.1\tother host.docker.internal\r\n") == "172.17.0.1"


def test_the_byte_order_mark_in_the_hosts_file_of_wsl_is_skipped():
    assert in_hosts_file(HOSTS) == "192.0.2.7"


def test_the_first_node_of_this_machine_stands_for_the_host() -> None:
    pods = IPv4Network("10.244.0.0/16")
    machine = ("127.0.0.1", "192.0.2.2")
    nodes = [
        NodeInfo("10.0.0.1"),
        NodeInfo("10.244.1.1", external_ip="192.0.2.1"),
        NodeInfo("10.244.10.1", external_ip="192.0.2.2"),
        NodeInfo("10.244.2.1", external_ip="192.0.2.2"),
    ]
    assert of_nodes(nodes, machine, pods) == "10.244.2.1"
    assert of_nodes([], machine, pods) == ""
