"""A port that no Service has does not lead to a host server that listens on all addresses."""

import socket
from collections.abc import Iterator
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.firewall.nftables import Nftables
from pybernetes.services.proxy.network import anyip
from pybernetes.services.proxy.relay.steering import attached
from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.relay_lab import PATIENCE_S, outcome

pytestmark = [pytest.mark.core, pytest.mark.needs("root", "ip")]

SERVICES = IPv4Network("10.96.0.0/16")
WEB = "10.96.0.20"


@pytest.fixture(autouse=True)
def host() -> Iterator[None]:
    with own_network():
        run("ip", "link", "set", "lo", "up")
        anyip.install(str(SERVICES))
        Nftables().commit(firewall.unserved_ports(IPv4Network("10.244.0.0/16"), [SERVICES]))
        yield


def udp_socket() -> socket.socket:
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.settimeout(PATIENCE_S)
    return sock


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_a_tcp_client_is_refused(family: socket.AddressFamily) -> None:
    is_ipv6 = family == socket.AF_INET6
    with socket.create_server(("", 80), family=family, dualstack_ipv6=is_ipv6):
        assert outcome((WEB, 80)) == "ECONNREFUSED"
        assert outcome(("127.0.0.1", 80)) == "accepted"


def test_a_steered_service_shares_its_port_with_a_host_server() -> None:
    with attached(SERVICES) as steering:
        if steering is None:
            pytest.skip("this kernel has no sk_lookup")
        with socket.create_server(("", 80)), steering.listen(WEB, 80):
            assert outcome((WEB, 80)) == "accepted"
            assert outcome(("10.96.0.21", 80)) == "ECONNREFUSED"


def test_a_udp_client_is_refused() -> None:
    with udp_socket() as host_server, udp_socket() as client:
        host_server.bind(("", 53))
        client.connect((WEB, 53))
        client.send(b"?")
        with pytest.raises(ConnectionRefusedError):
            client.recv(1)


def test_an_unconnected_udp_client_on_the_host_gets_a_services_reply() -> None:
    with udp_socket() as service, udp_socket() as client:
        service.bind((WEB, 53))
        client.sendto(b"?", (WEB, 53))
        _, client_address = service.recvfrom(1)
        service.sendto(b"!", client_address)
        assert client.recv(1) == b"!"
