"""Backend selection, outlier ejection and session affinity."""

import random
from collections import Counter

import pytest

from pybernetes.services.proxy.core import balancer as module
from pybernetes.services.proxy.core.balancer import Balancer, Load
from pybernetes.services.proxy.core.outliers import EJECTION_INITIAL_S, EJECTION_MAX_S, Outliers
from pybernetes.services.proxy.core.table import Backend, Front, Route

A, B, C = (Backend(f"10.244.1.{number}", 8080) for number in (1, 2, 3))


class Harness:
    """A balancer with its load and outlier state."""

    def __init__(self, *backends: Backend, affinity_s: int = 0, is_strict: bool = False) -> None:
        self.load = Load()
        self.outliers = Outliers()
        self.balancer = Balancer(
            self.route(*backends, affinity_s=affinity_s),
            self.load,
            self.outliers,
            random.Random(7),
            is_strict=is_strict,
        )

    def route(self, *backends: Backend, affinity_s: int = 0) -> Route:
        return Route("default/web", "", Front("10.96.0.1", 80), backends, affinity_s)

    def picks(self, count: int, now_s: float = 0.0) -> Counter[Backend | None]:
        return Counter(self.balancer.pick(f"client-{i}", now_s) for i in range(count))


def test_pick_returns_none_without_backends() -> None:
    assert Harness().balancer.pick("client", 0.0) is None


def test_equal_backends_share_evenly() -> None:
    shares = Harness(A, B, C).picks(3_000)
    assert all(700 < shares[backend] < 1_300 for backend in (A, B, C))


def test_busiest_of_three_backends_is_never_picked() -> None:
    world = Harness(A, B, C)
    for _ in range(5):
        world.load.opened(A)
    assert world.picks(500)[A] == 0


def test_load_returns_to_zero_when_connections_close() -> None:
    load = Load()
    load.opened(A)
    load.opened(A)
    load.closed(A)
    assert load.of(A) == 1
    load.closed(A)
    assert load.of(A) == 0


def test_a_tried_backend_is_never_picked_again() -> None:
    world = Harness(A, B)
    assert {world.balancer.pick("client", 0.0, (A,)) for _ in range(50)} == {B}
    assert world.balancer.pick("client", 0.0, (A, B)) is None


def test_failed_backend_is_ejected_until_its_deadline() -> None:
    world = Harness(A, B)
    until_s = world.outliers.record_failure(A, 10.0)
    assert set(world.picks(50, 10.1)) == {B}
    assert set(world.picks(50, until_s)) == {A, B}


def test_ejected_backend_is_picked_as_a_last_resort() -> None:
    world = Harness(A)
    world.outliers.record_failure(A, 10.0)
    assert world.balancer.pick("client", 10.1) == A


def test_ejection_time_doubles_per_failure_up_to_a_limit() -> None:
    outliers = Outliers()
    now_s = 0.0
    ejections = []
    for _ in range(12):
        until_s = outliers.record_failure(A, now_s)
        ejections.append(until_s - now_s)
        now_s = until_s
    assert ejections[:3] == [EJECTION_INITIAL_S, 2 * EJECTION_INITIAL_S, 4 * EJECTION_INITIAL_S]
    assert ejections[-1] == EJECTION_MAX_S
    outliers.record_success(A)
    assert not outliers


def test_concurrent_failures_count_as_one() -> None:
    outliers = Outliers()
    assert [outliers.record_failure(A, 1.0) for _ in range(4)] == [1.0 + EJECTION_INITIAL_S] * 4


def test_outlier_state_of_removed_backends_is_dropped() -> None:
    outliers = Outliers()
    outliers.record_failure(A, 0.0)
    outliers.retain({B})
    assert not outliers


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


def test_a_client_returns_to_the_backend_that_has_served_it() -> None:
    world = Harness(A, B, affinity_s=60)
    first = world.balancer.pick("client", 0.0)
    world.balancer.record_served("client", first)
    ejected_until_s = world.outliers.record_failure(first, 1.0)
    other = world.balancer.pick("client", 1.0, (first,))
    world.balancer.record_served("client", other)
    assert world.balancer.pick("client", 1.1) == other != first
    assert world.balancer.avoided_backend("client", 1.1) == first
    assert world.balancer.pick("client", ejected_until_s) == first


def test_session_affinity_moves_on_from_a_backend_that_has_never_served_the_client() -> None:
    world = Harness(A, B, affinity_s=60)
    first = world.balancer.pick("client", 0.0)
    other = world.balancer.pick("client", 0.0, (first,))
    assert world.balancer.pick("client", 1.0) == other != first


def test_asking_for_an_alternative_leaves_session_affinity_alone() -> None:
    world = Harness(A, B, affinity_s=60)
    first = world.balancer.pick("client", 0.0)
    assert world.balancer.has_alternative("client", 0.0, (first,))
    assert world.balancer.pick("client", 1.0) == first
    world.outliers.record_failure(A if first == B else B, 2.0)
    assert not world.balancer.has_alternative("client", 2.0, (first,))


def test_a_strict_balancer_ignores_load_and_failures_and_offers_one_attempt() -> None:
    world = Harness(A, B, C, is_strict=True)
    world.load.opened(A)
    world.outliers.record_failure(B, 0.0)
    assert all(850 < share < 1_150 for share in map(world.picks(3_000).get, (A, B, C)))
    assert world.balancer.pick("client", 0.0, (A,)) is None
    assert not world.balancer.has_alternative("client", 0.0, (A,))
    assert {world.balancer.avoided_backend("client", 0.0) for _ in range(30)} == {None}


def test_a_strict_balancer_keeps_a_client_with_a_backend_that_fails() -> None:
    world = Harness(A, B, affinity_s=60, is_strict=True)
    first = world.balancer.pick("client", 0.0)
    world.outliers.record_failure(first, 0.0)
    assert world.balancer.pick("client", 0.0, (first,)) is None
    assert world.balancer.pick("client", 0.1) == first
