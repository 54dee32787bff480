"""The gateway's choice of a backend, and outlier ejection."""

import random
from collections import Counter

from pybernetes.services.proxy.core.gateway.balancer import RetryingBalancer
from pybernetes.services.proxy.core.gateway.outliers import (
    EJECTION_INITIAL_S,
    EJECTION_MAX_S,
    Outliers,
)
from pybernetes.services.proxy.core.load import Load
from pybernetes.services.proxy.core.table import Backend

A, B, C = (Backend(f"10.244.1.{number}", 8080) for number in (1, 2, 3))


class Harness:
    """A balancer with its load and outlier state."""

    def __init__(self, *backends: Backend) -> None:
        self.backends = backends
        self.load = Load()
        self.outliers = Outliers()
        self.balancer = RetryingBalancer(self.load, self.outliers, random.Random(7))

    def picks(self, count: int, now_s: float = 0.0) -> Counter[Backend | None]:
        return Counter(self.balancer.pick(self.backends, now_s) for _ in range(count))


def test_pick_returns_none_without_backends() -> None:
    assert Harness().balancer.pick((), 0.0) is None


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
    assert {world.balancer.pick(world.backends, 0.0, (A,)) for _ in range(50)} == {B}
    assert world.balancer.pick(world.backends, 0.0, (A, B)) is None


def test_failed_backend_is_ejected_until_its_deadline() -> None:
    world = Harness(A, B)
    until_s = world.outliers.record_failure(A, 10.0)
    assert set(world.picks(50, 10.1)) == {B}
    assert set(world.picks(50, until_s)) == {A, B}


def test_ejected_backend_is_picked_as_a_last_resort() -> None:
    world = Harness(A)
    world.outliers.record_failure(A, 10.0)
    assert world.balancer.pick(world.backends, 10.1) == A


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
