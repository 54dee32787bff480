"""Exponential backoff and jitter."""

import random

from pybernetes.primitives.backoff import delay_s, doubled_s


def test_delay_doubles_up_to_the_maximum() -> None:
    waits = [doubled_s(each, initial_s=0.5, max_s=60.0) for each in (0, 1, 6, 7, 100_000)]
    assert waits == [0.5, 1.0, 32.0, 60.0, 60.0]


def test_jitter_reduces_the_delay_by_up_to_half() -> None:
    rng = random.Random(1)
    waits = [delay_s(100_000, initial_s=0.5, max_s=60.0, rng=rng) for _ in range(100)]
    assert 30.0 <= min(waits) < 35.0
    assert 55.0 < max(waits) <= 60.0
