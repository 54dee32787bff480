import errno
import os
import socket
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

import pytest

from pybernetes.linux.netlink import Netlink, NextHop
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root")

MAC = bytes.fromhex("020000000001")
HOST = IPv4Interface("10.0.0.1/24")
NAMESPACE = "/proc/thread-self/ns/net"


@pytest.fixture
def links() -> Iterator[Netlink]:
    with own_network(), Netlink() as opened:
        yield opened


def bridge(links: Netlink) -> int:
    links.add_bridge("br", MAC)
    index = links.index("br")
    assert index is not None
    return index


def test_a_link_is_found_by_its_name(links: Netlink) -> None:
    assert links.index("br") is None
    assert bridge(links) == socket.if_nametoindex("br")
    links.remove_link(bridge_index := socket.if_nametoindex("br"))
    assert links.index("br") is None
    with pytest.raises(OSError, match="No such device") as raised:
        links.remove_link(bridge_index)
    assert raised.value.errno == errno.ENODEV


def test_duplicate_link_or_address_raises_file_exists(links: Netlink) -> None:
    index = bridge(links)
    with pytest.raises(FileExistsError):
        links.add_bridge("br", MAC)
    links.add_address(index, HOST)
    with pytest.raises(FileExistsError):
        links.add_address(index, HOST)


def test_link_addresses_and_mac_can_be_changed(links: Netlink) -> None:
    index = bridge(links)
    second_address = IPv4Interface("10.0.1.1/16")
    links.add_address(index, HOST)
    links.add_address(index, second_address)
    assert links.addresses(index) == [HOST, second_address]
    links.remove_address(index, HOST)
    assert links.addresses(index) == [second_address]
    assert links.hardware_address(index) == MAC
    links.set_hardware_address(index, MAC[:5] + b"\x02")
    assert links.hardware_address(index) == MAC[:5] + b"\x02"


def test_veth_pair_connects_two_network_namespaces(links: Netlink) -> None:
    index = bridge(links)
    links.set_up(index)
    links.add_address(index, HOST)
    with own_network():
        descriptor = os.open(NAMESPACE, os.O_RDONLY)
        links.add_pair("port", index, "eth0", MAC[:5] + b"\x02", descriptor)
        os.close(descriptor)
        with Netlink() as inside:
            loopback = inside.index("lo")
            port = inside.index("eth0")
            assert loopback is not None
            assert port is not None
            assert inside.hardware_address(port) == MAC[:5] + b"\x02"
            inside.set_up(loopback)
            inside.add_address(port, IPv4Interface("10.0.0.2/24"))
            inside.set_up(port)
            inside.add_default_route(IPv4Address("10.0.0.1"))
        server = socket.create_server(("10.0.0.2", 7000))
    outside = links.index("port")
    assert outside is not None
    assert not links.is_up("port")
    links.set_up(outside)
    assert links.is_up("port")
    with server, socket.create_connection(("10.0.0.2", 7000), 5) as client:
        assert client.getpeername() == ("10.0.0.2", 7000)


def test_owned_network_is_bindable_until_disowned(links: Netlink) -> None:
    network = IPv4Network("10.9.0.0/24")
    links.own_network(network)
    links.own_network(network)
    with socket.socket() as bound:
        bound.bind(("10.9.0.77", 0))
    links.disown_network(network)
    with socket.socket() as bound, pytest.raises(OSError, match="Cannot assign"):
        bound.bind(("10.9.0.77", 0))
    with pytest.raises(ProcessLookupError):
        links.disown_network(network)


def test_routes_lists_only_routes_from_add_route(links: Netlink) -> None:
    index = bridge(links)
    links.set_up(index)
    links.add_address(index, HOST)
    network_a = IPv4Network("10.1.0.0/24")
    network_b = IPv4Network("10.2.0.0/24")
    first = IPv4Address("10.0.0.2")
    second = IPv4Address("10.0.0.3")
    links.add_default_route(first)
    for network, gateway in ((network_a, first), (network_b, first), (network_a, second)):
        links.add_route(network, NextHop(gateway))
    assert links.routes() == {network_a: NextHop(second), network_b: NextHop(first)}
    links.remove_route(network_a)
    assert links.routes() == {network_b: NextHop(first)}
    with pytest.raises(ProcessLookupError):
        links.remove_route(network_a)
