"""A Service's choice of a backend, and session affinity."""

import random
from collections import Counter

import pytest

from pybernetes.services.proxy.core import balancer as module
from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.table import Backend, Front, Route

A, B, C = (Backend(f"10.244.1.{number}", 8080) for number in (1, 2, 3))


class Harness:
    """A balancer of one route."""

    def __init__(self, *backends: Backend, affinity_s: int = 0) -> None:
        self.balancer = Balancer(self.route(*backends, affinity_s=affinity_s), random.Random(7))

    def route(self, *backends: Backend, affinity_s: int = 0) -> Route:
        return Route("default/web", "", Front("10.96.0.1", 80), backends, affinity_s)

    def picks(self, count: int, now_s: float = 0.0) -> Counter[Backend | None]:
        return Counter(self.balancer.pick(f"client-{i}", now_s) for i in range(count))


def test_pick_returns_none_without_backends() -> None:
    assert Harness().balancer.pick("client", 0.0) is None


def test_equal_backends_share_evenly() -> None:
    shares = Harness(A, B, C).picks(3_000)
    assert all(700 < shares[backend] < 1_300 for backend in (A, B, C))


def test_session_affinity_holds_until_its_timeout() -> None:
    world = Harness(A, B, C, affinity_s=60)
    first = world.balancer.pick("client", 0.0)
    assert {world.balancer.pick("client", float(now_s)) for now_s in range(0, 600, 59)} == {first}
    others = {world.balancer.pick("client", 1_000.0 * i) for i in range(1, 50)}
    assert others == {A, B, C}


def test_session_affinity_survives_a_route_update_unless_its_backend_is_removed() -> None:
    world = Harness(A, B, C, affinity_s=60)
    sticky = world.balancer.pick("client", 0.0)
    assert sticky is not None
    others = [backend for backend in (A, B, C) if backend != sticky]
    world.balancer.swap(world.route(sticky, others[0], affinity_s=60))
    assert world.balancer.pick("client", 1.0) == sticky
    world.balancer.swap(world.route(others[1], affinity_s=60))
    assert world.balancer.pick("client", 2.0) == others[1]


@pytest.mark.core
def test_session_affinity_table_is_bounded() -> None:
    world = Harness(A, B, affinity_s=60)
    for number in range(module.CLIENTS_MAX + 10):
        world.balancer.pick(f"client-{number}", 0.0)
    assert len(world.balancer._affinities) == module.CLIENTS_MAX
