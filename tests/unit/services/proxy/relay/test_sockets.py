import random

import pytest

from pybernetes.services.proxy.core.balancer import Balancer, Load
from pybernetes.services.proxy.core.outliers import Outliers
from pybernetes.services.proxy.core.table import Backend, Front, Route
from pybernetes.services.proxy.relay.sockets import Network

BACKENDS = tuple(Backend(f"10.244.1.{number}", 80) for number in range(2, 200))


@pytest.mark.parametrize(
    ("allowed", "tried", "expected"),
    [(BACKENDS[7:8], (), BACKENDS[7]), (BACKENDS[7:9], BACKENDS[7:8], BACKENDS[8]), ((), (), None)],
)
def test_only_backends_allowed_by_network_policy_are_picked(allowed, tried, expected):
    route = Route("default/web", "", Front("10.96.0.5", 80), BACKENDS)
    balancer = Balancer(route, Load(), Outliers(), random.Random(1))
    network = Network()
    network.allows = lambda client, backend, protocol, via_gateway: backend in allowed
    assert {network.pick(balancer, "10.244.2.2", 0, tried) for _ in range(20)} == {expected}
