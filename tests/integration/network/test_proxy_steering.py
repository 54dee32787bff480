"""A Service's port and a host server on the same port do not conflict."""

import socket
from collections.abc import Iterator
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.network import anyip
from pybernetes.services.proxy.relay.steering import Steering, attached
from tests.support.local_cluster import run
from tests.support.own_network import own_network

pytestmark = [pytest.mark.core, pytest.mark.needs("root", "ip")]

SERVICES = "10.96.0.0/16"
WEB = "10.96.0.20"


@pytest.fixture
def steering() -> Iterator[Steering]:
    with own_network(), attached(IPv4Network(SERVICES)) as program:
        if program is None:
            pytest.skip("this kernel has no sk_lookup")
        run("ip", "link", "set", "lo", "up")
        anyip.install(SERVICES)
        yield program


def assert_reaches(listener: socket.socket, address: str) -> None:
    listener.settimeout(60)
    with socket.create_connection((address, 80)), listener.accept()[0] as accepted:
        assert accepted.getsockname() == (address, 80)


def test_host_server_can_bind_a_port_already_used_by_a_service(steering: Steering) -> None:
    with steering.listen(WEB, 80) as service:
        assert_reaches(service, WEB)
        with socket.create_server(("", 80)) as host:
            assert_reaches(service, WEB)
            assert_reaches(host, "127.0.0.1")


def test_service_can_listen_on_a_port_already_used_by_a_host_server(steering: Steering) -> None:
    with socket.create_server(("", 80)), steering.listen(WEB, 80) as service:
        assert_reaches(service, WEB)


def test_address_has_at_most_one_listener_at_a_time(steering: Steering) -> None:
    with steering.listen(WEB, 80), pytest.raises(OSError, match="Address already in use"):
        steering.listen(WEB, 80)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((WEB, 80))
    with steering.listen(WEB, 80) as service:
        assert_reaches(service, WEB)


def test_service_without_endpoints_does_not_lead_to_a_host_server(steering: Steering) -> None:
    with socket.create_server(("", 80)) as host:
        steering.set_refused(WEB, 80, is_refused=True)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((WEB, 80))
        assert_reaches(host, "127.0.0.1")
        with steering.listen(WEB, 80) as service:
            assert_reaches(service, WEB)
        steering.set_refused(WEB, 80, is_refused=False)
        assert_reaches(host, WEB)
