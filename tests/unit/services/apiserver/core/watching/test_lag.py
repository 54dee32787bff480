"""Writers that obey `Lag` never leave a slow cache far behind, and do not wait for a fast one."""

import random

import pytest

from pybernetes.services.apiserver.core.watching.lag import LAG_S, STALLED_S, Lag

TICK_S = 0.01
TICKS = 8_000


def simulate(rng, *, writes_max, cached_per_tick, outage_s=0):
    """Return the age of the oldest write that the cache lacks at each tick, and the ticks paused.

    The cache receives nothing for the first `outage_s`.
    """
    lag = Lag()
    written_at_s = []
    ages_s = []
    cached = 0
    paused_ticks = 0
    for tick in range(TICKS):
        now_s = tick * TICK_S
        if now_s >= outage_s and cached < len(written_at_s):
            cached = min(len(written_at_s), cached + cached_per_tick)
            lag.record_advance(cached, now_s=now_s)
        ages_s.append(now_s - written_at_s[cached] if cached < len(written_at_s) else 0)
        if lag.awaited_revision(now_s=now_s):
            paused_ticks += 1
            continue
        for _ in range(rng.randint(0, writes_max)):
            written_at_s.append(now_s)
            lag.record_write(len(written_at_s), now_s=now_s)
    return ages_s, paused_ticks


@pytest.mark.sampled
@pytest.mark.parametrize("writes_max", [3, 5, 10, 40])
@pytest.mark.parametrize("seed", range(3))
def test_slow_cache_lacks_at_most_the_writes_of_two_intervals(seed, writes_max):
    ages_s, _ = simulate(random.Random(seed), writes_max=writes_max, cached_per_tick=1)
    assert LAG_S < max(ages_s) <= 2 * LAG_S * writes_max


def test_slow_cache_catches_up_after_its_watch_was_lost():
    ages_s, _ = simulate(random.Random(1), writes_max=6, cached_per_tick=1, outage_s=10)
    assert max(ages_s) > 10
    assert max(ages_s[TICKS // 2 :]) <= 2 * LAG_S * 6


def test_no_writer_waits_for_a_cache_that_keeps_up():
    _, paused_ticks = simulate(random.Random(1), writes_max=10, cached_per_tick=7)
    assert paused_ticks == 0


def test_writers_give_up_on_a_cache_only_while_it_does_not_advance():
    lag = Lag()
    lag.record_write(5, now_s=100)
    lag.record_write(6, now_s=100)
    assert lag.awaited_revision(now_s=101) == 5
    assert lag.awaited_revision(now_s=100 + STALLED_S) is None
    lag.record_advance(4, now_s=200)
    assert lag.awaited_revision(now_s=200) == 5
