"""The watch history: bounded in bytes, and never the cause of a gap in a watch."""

import random
import tracemalloc

import orjson
import pytest

from pybernetes.machinery.errors import Gone
from pybernetes.services.apiserver.core.watching import history
from pybernetes.services.apiserver.core.watching.entry import Entry, with_version
from pybernetes.services.apiserver.core.watching.history import Budget
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watch_cache import Clock, WatchCache

KIB = 1 << 10


def entry(key, revision, size):
    value = orjson.dumps({"metadata": {"name": key}, "data": "x" * size})
    return Entry(key, "", with_version(value, revision), revision, lambda tree: {})


def resumed(cache, after):
    """Return the revisions that a watch gets, or None for Gone; it encodes every event."""
    try:
        watcher = cache.watch(Selection(), after, lambda: None)
    except Gone:
        return None
    cache.unwatch(watcher)
    return sent(watcher)


def sent(watcher):
    deliveries = watcher.take()
    for each in deliveries:
        each.form("other", lambda delivery: delivery.frame + b" ")
        each.entry.form("other", lambda raw: raw + b" ")
    return [each.entry.revision for each in deliveries]


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(history, "BYTES_MAX", 300 * KIB)
    monkeypatch.setattr(history, "TOTAL_BYTES_MAX", 500 * KIB)
    monkeypatch.setattr(history, "LASTING_EVENTS_MAX", 3)


@pytest.mark.sampled
@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("seed", range(20))
def test_a_resumed_watch_gets_every_revision_or_gone(seed):
    rng = random.Random(seed)
    clock = Clock()
    budget = Budget()
    changes = {WatchCache(clock, 0, budget): [] for _ in range(5)}
    outcomes = set()
    for revision in range(1, 300):
        cache = rng.choice(list(changes))
        key = rng.choice("abc")
        is_deleted = key in cache and rng.random() < 0.3
        size = rng.choice([10, 10 * KIB, 100 * KIB])
        cache.apply(key, None if is_deleted else entry(key, revision, size), revision)
        changes[cache].append(revision)
        if rng.random() < 0.1:
            cache.history.expire(rng.randrange(revision + 1))
        assert budget.bytes == sum(each.history.bytes for each in changes) <= 500 * KIB
        assert resumed(cache, revision) == []
        after = rng.randrange(max(revision - 40, 0), revision)
        revisions = resumed(cache, after)
        assert revisions in (None, [each for each in changes[cache] if each > after])
        outcomes.add(revisions is None)
    assert outcomes == {True, False}


@pytest.mark.usefixtures("small_limits")
def test_deleted_objects_and_their_encodings_stay_within_the_total_limit():
    budget = Budget()
    revision = 0
    caches = [WatchCache(Clock(), 0, budget) for _ in range(10)]
    tracemalloc.start()
    try:
        for cache in caches:
            watcher = cache.watch(Selection(), 0, lambda: None)
            for number in range(30):
                revision += 1
                cache.apply("a", None if number % 2 else entry("a", revision, 20 * KIB), revision)
                assert sent(watcher) == [revision]
            assert resumed(cache, cache.history.floor)
        retained = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert retained < 550 * KIB


@pytest.mark.usefixtures("small_limits")
def test_busy_resources_do_not_shorten_the_history_of_a_quiet_one():
    budget = Budget()
    quiet, *busy = (WatchCache(Clock(), 0, budget) for _ in range(4))
    quiet.apply("a", entry("a", 1, KIB), 1)
    for revision in range(2, 200):
        busy[revision % 3].apply("a", entry("a", revision, 50 * KIB), revision)
    assert resumed(quiet, 0) == [1]


@pytest.mark.parametrize(
    ("size", "expired", "kept"), [(1, 300, 100), (1, 50, 250), (KIB << 8, 300, 0)]
)
def test_expiry_keeps_later_events_and_the_newest_small_ones(size, expired, kept):
    cache = WatchCache()
    for revision in range(1, 301):
        cache.apply("a", entry("a", revision, size if revision > 290 else 1), revision)
    cache.history.expire(expired)
    assert resumed(cache, 300 - kept) == list(range(301 - kept, 301))
    assert resumed(cache, 299 - kept) is None
