"""Writers that obey `Lag` never leave a slow cache far behind, and do not wait for a fast one."""

import random

import pytest

from pybernetes.services.apiserver.core.watching.lag import LAG_S, STALLED_S, Lag, Pause

TICK_S = 0.01


def simulate(rng, *, writes_max, cached_per_tick):
    """Return the greatest age of a write that the cache lacked, and the ticks spent waiting."""
    lag = Lag()
    written_at_s = []
    cached = awaited = waiting_ticks = 0
    oldest_s = 0.0
    for tick in range(2_000):
        now_s = tick * TICK_S
        cached = min(len(written_at_s), cached + cached_per_tick)
        if cached < len(written_at_s):
            oldest_s = max(oldest_s, now_s - written_at_s[cached])
        if cached >= awaited and (pause := lag.pause(cached_revision=cached, now_s=now_s)):
            awaited = pause.until_revision
        if cached < awaited:
            waiting_ticks += 1
            continue
        for _ in range(rng.randint(0, writes_max)):
            written_at_s.append(now_s)
            lag.acknowledged(len(written_at_s), cached_revision=cached, now_s=now_s)
    return oldest_s, waiting_ticks


@pytest.mark.parametrize("writes_max", [3, 5, 10])
@pytest.mark.parametrize("seed", range(3))
def test_slow_cache_lacks_at_most_the_writes_of_two_intervals(seed, writes_max):
    oldest_s, _ = simulate(random.Random(seed), writes_max=writes_max, cached_per_tick=1)
    assert LAG_S < oldest_s <= 2 * LAG_S * writes_max


def test_no_writer_waits_for_a_cache_that_keeps_up():
    _, waiting_ticks = simulate(random.Random(1), writes_max=10, cached_per_tick=7)
    assert waiting_ticks == 0


def test_writers_give_up_on_a_stalled_cache():
    lag = Lag()
    lag.acknowledged(5, cached_revision=4, now_s=100)
    lag.acknowledged(6, cached_revision=4, now_s=100)
    assert lag.pause(cached_revision=4, now_s=101) == Pause(6, timeout_s=STALLED_S - 1)
    assert lag.pause(cached_revision=4, now_s=100 + STALLED_S) is None
