"""The soak test's leak detection distinguishes leaks from series that only fluctuate."""

import random
from collections.abc import Callable

import pytest

from tests.support.soak.__main__ import report
from tests.support.soak.judge import SAMPLES_MIN, Verdict, judge
from tests.support.soak.run import NOISE, ROUNDS, Result
from tests.support.soak.usage import DESCRIPTORS, DISK, MEMORY

LENGTH = 120
NOISE_MIB = NOISE[ROUNDS][MEMORY]
HEALTHY: dict[str, Callable[[int], float]] = {
    "constant": lambda number: 80,
    "sawtooth": lambda number: 80 + 3 * (number % 6),
    "history that fills for half of the run": lambda number: 80 + 5 * min(number, LENGTH / 2),
    "warm-up that slows down": lambda number: 200 - 120 * 0.93**number,
    "one step": lambda number: 80 + 50 * (number > 70),
    "spikes": lambda number: 80 + 100 * (number in (40, 41, 100)),
    "shrinking": lambda number: 200 - number / 50,
}


def series(shape: Callable[[int], float], leak: float = 0, seed: int = 1) -> list[float]:
    rng = random.Random(seed)
    return [shape(number) + leak * number + rng.random() for number in range(LENGTH)]


@pytest.mark.parametrize("shape", HEALTHY)
def test_injected_leak_is_detected_on_top_of_any_healthy_series(shape: str) -> None:
    for seed in range(20):
        assert judge(series(HEALTHY[shape], 0, seed), NOISE_MIB).verdict is Verdict.LEVEL
        assert judge(series(HEALTHY[shape], 0.3, seed), NOISE_MIB).verdict is Verdict.GROWS


def test_no_sawtooth_shorter_than_half_of_the_run_is_a_leak() -> None:
    rng = random.Random(1)
    for _ in range(2_000):
        length = rng.randrange(SAMPLES_MIN, LENGTH)
        period = rng.uniform(2, length / 2)
        phase = rng.random()
        samples = [64 * ((number / period + phase) % 1) for number in range(length)]
        assert judge(samples, NOISE_MIB).verdict is Verdict.LEVEL, (length, period, phase)


def test_one_descriptor_or_directory_per_round_is_a_leak() -> None:
    descriptors = [20 + number for number in range(SAMPLES_MIN)]
    assert judge(descriptors, NOISE[ROUNDS][DESCRIPTORS]).verdict is Verdict.GROWS
    directories = [number * 4096 / 2**20 for number in range(LENGTH)]
    assert judge(directories, NOISE[ROUNDS][DISK]).verdict is Verdict.GROWS


def test_a_short_series_gets_no_verdict() -> None:
    samples = [100.0 * number for number in range(SAMPLES_MIN - 1)]
    assert judge(samples, NOISE_MIB).verdict is Verdict.TOO_SHORT


def test_a_leak_fails_the_run_and_is_reported() -> None:
    result = Result()
    result.samples[ROUNDS, "proxy", MEMORY] = [80.0] * SAMPLES_MIN
    assert result.problems == []
    result.samples[ROUNDS, "apiserver", MEMORY] = list(range(SAMPLES_MIN))
    assert result.problems == ["apiserver: memory MiB grows during the rounds: [4, 9, 14, 19]"]
    assert report(result).endswith(result.problems[0])
