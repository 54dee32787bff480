"""The soak test's leak detection distinguishes leaks from series that only fluctuate."""

import random
from collections.abc import Callable

import pytest

from tests.support.soak.__main__ import report
from tests.support.soak.judge import DESCRIPTORS, DISK, MEMORY, Verdict, judge
from tests.support.soak.run import Result

ROUNDS = 45
HEALTHY: dict[str, Callable[[int], float]] = {
    "constant": lambda number: 80,
    "sawtooth": lambda number: 80 + 12 * (number % 6),
    "cache that fills": lambda number: 80 + 5 * min(number, 14),
    "one step": lambda number: 80 + 50 * (number > 25),
    "shrinking": lambda number: 200 - number / 50,
}


def series(shape: Callable[[int], float], leak: float = 0) -> list[float]:
    rng = random.Random(1)
    return [shape(number) + leak * number + rng.random() / 2 for number in range(ROUNDS)]


@pytest.mark.parametrize("shape", HEALTHY)
def test_injected_leak_is_detected_on_top_of_any_healthy_series(shape: str) -> None:
    assert judge(MEMORY, series(HEALTHY[shape])).verdict is Verdict.LEVEL
    leak = 2 if shape == "sawtooth" else 0.25
    assert judge(MEMORY, series(HEALTHY[shape], leak)).verdict is Verdict.GROWS


def test_one_descriptor_or_directory_per_round_is_a_leak() -> None:
    assert judge(DESCRIPTORS, [20 + number for number in range(15)]).verdict is Verdict.GROWS
    assert judge(DISK, [number * 4096 / 2**20 for number in range(ROUNDS)]).verdict is Verdict.GROWS


def test_a_short_series_gets_no_verdict() -> None:
    assert judge(MEMORY, [100.0 * number for number in range(14)]).verdict is Verdict.TOO_SHORT


def test_a_leak_fails_the_run_and_is_reported() -> None:
    result = Result()
    result.samples["proxy", MEMORY] = series(HEALTHY["constant"])
    assert result.problems == []
    result.samples["apiserver", MEMORY] = series(HEALTHY["constant"], leak=1)
    assert result.problems == ["apiserver: memory MiB does not level off"]
    assert report(result).endswith(result.problems[0])
