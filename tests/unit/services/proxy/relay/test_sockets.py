import random

from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.relay.sockets import Network

ALLOWED, DENIED = (Backend(f"10.244.1.{number}", 80) for number in (2, 3))


def test_a_backend_is_chosen_before_network_policies_apply():
    route = Route("default/web", "", Front("10.96.0.5", 80), (ALLOWED, DENIED))
    balancer = Balancer(route, random.Random(1))
    network = Network()
    network.allows = lambda client, backend, protocol, via_gateway: backend == ALLOWED
    assert {network.pick(balancer, "10.244.2.2", 0) for _ in range(20)} == {ALLOWED, None}
