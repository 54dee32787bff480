"""What one client or an earlier proxy leaves behind in the relay does not harm another client."""

import socket
from contextlib import closing
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core import firewall
from pybernetes.services.proxy.firewall.client_addresses import ClientAddresses
from pybernetes.services.proxy.firewall.conntrack import Conntrack
from pybernetes.services.proxy.firewall.nftables import Nftables
from pybernetes.services.proxy.relay.cuts import set_deaf
from pybernetes.services.proxy.relay.sockets import Network, Place, listening_socket
from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.relay_lab import PATIENCE_S, in_thread, running_relay
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root", "ip", "nft")

PODS = IPv4Network("127.244.0.0/16")


class IsolatedClients:
    """A judge for which every client is cut from every backend."""

    def is_entry_cut(self, client_ip, front):
        return False

    def is_path_cut(self, client_ip, front, backend):
        return True


async def test_an_isolated_client_marks_no_backend_as_failed():
    async with running_relay() as relay:
        backends = [relay.server()[1] for _ in range(2)]
        relay.serve(*backends)
        relay.engine.network.judge = IsolatedClients()
        with pytest.raises(TimeoutError):
            await in_thread(lambda: relay.connect(timeout_s=0.1))
        await eventually(lambda: relay.failures)
        assert relay.failures[0].is_cut
        assert relay.engine.failed_backends == set()


async def test_an_accepted_client_hangs_while_its_backend_is_cut():
    async with running_relay() as relay:
        relay.serve(relay.server()[1])
        relay.engine.share_listeners(True)  # no SYN is held
        relay.engine.network.judge = IsolatedClients()
        client = await in_thread(lambda: relay.connect(timeout_s=2))
        with pytest.raises(TimeoutError):
            await in_thread(client.recv, 1)


def test_a_listener_that_was_deaf_accepts_once_it_is_claimed():
    with listening_socket("127.0.0.1", 0) as inherited:
        set_deaf(inherited, True)
        place = Place(*inherited.getsockname())
        network = Network()
        network.bound.inherit(place.key(), inherited)
        assert network.listen(place) is inherited
        socket.create_connection(inherited.getsockname(), PATIENCE_S).close()


def test_a_udp_flow_with_the_port_of_an_earlier_one_has_its_own_clients_ip():
    clients = ClientAddresses(PODS, is_host=lambda ip: False)
    client_ips = ["127.244.1.7", "127.244.2.8"]
    seen_ips = []
    with own_network(), socket.socket(type=socket.SOCK_DGRAM) as server:
        run("ip", "link", "set", "lo", "up")
        Nftables().commit(firewall.nat(PODS, (), keeps_clients=True))
        server.bind(("127.244.0.2", 53))
        server.settimeout(PATIENCE_S)
        for client_ip in client_ips:
            leg = socket.socket(type=socket.SOCK_DGRAM)
            with leg, closing(Conntrack(Nftables())) as conntrack:
                clients.preserve(leg, client_ip, "127.244.0.2")
                leg.bind(("127.0.0.1", 40_000))
                leg.connect(server.getsockname())
                conntrack.forget_flow(leg)
                leg.send(b"?")
                _, (seen_ip, _) = server.recvfrom(1)
                seen_ips.append(seen_ip)
    assert seen_ips == client_ips
