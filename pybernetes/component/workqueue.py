"""WorkQueue: the keys that a controller has to reconcile.

Keys are processed in FIFO order. A key is queued at most once and held by at most one worker; a key
that is added meanwhile is handed out again afterwards. The queue is bounded by the number of
distinct keys.

Tests can wait until a controller has no *pending work*. That is every key that is queued, is with a
worker, or waits for `add_after` or `retry`. A key that only waits for `recheck_after` is not work.

A key moves through these fields:

    add     puts it into `_dirty`, and into `_ready` unless it is in `_processing` or `_held_back`
    get     moves it from `_ready` and `_dirty` to `_processing`
    done    takes it out of `_processing`, and makes it ready again if it is in `_dirty`

`add_after`, `recheck_after` and `retry` set a timer that calls `add`.
`rest` is different: it adds nothing, but keeps a key in `_held_back` for a while.

Source: client-go util/workqueue.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from time import monotonic

from pybernetes.primitives.backoff import delay_s

from . import timers
from .metrics import Histogram

RETRY_INITIAL_S = 0.02
RETRY_MAX_S = 30.0
"""The bounds of a key's backoff: conflicts are retried quickly, and lasting failures stay cheap."""


DURATIONS_S = tuple(10.0**exponent for exponent in range(-8, 2))
"""The histogram buckets that Kubernetes' dashboards expect."""


class WorkQueue[K: Hashable]:
    """A queue of keys to reconcile, each held by one worker at a time."""

    def __init__(
        self,
        *,
        retry_initial_s: float = RETRY_INITIAL_S,
        retry_max_s: float = RETRY_MAX_S,
        rng: random.Random | None = None,
        moved: Callable[[], None] = lambda: None,
    ) -> None:
        """`moved` is called whenever the pending work may have decreased."""
        self._on_progress = moved
        self._retry_initial_s = retry_initial_s
        self._retry_max_s = retry_max_s
        self._rng = rng or random.Random()
        self._ready: deque[K] = deque()
        self._dirty: dict[K, float] = {}
        """The keys that were added and not yet taken, each with the time of that addition."""
        self._processing: dict[K, float] = {}
        """When a worker took each key that it holds."""
        self._attempts: dict[K, int] = {}
        self._failures: dict[K, Exception] = {}
        self._timers: dict[K, tuple[float, timers.Timer]] = {}
        """Each delayed key's due time and timer.

        The timer cannot tell the time: for a delay under 1 ms, uvloop's handle has no `when`.
        """
        self._delayed_work: set[K] = set()
        """The keys whose timer counts as pending work, unlike a recheck."""
        self._held_back: dict[K, asyncio.TimerHandle] = {}
        """The keys that `rest` keeps from the workers, with the timers that release them."""
        self._has_ready_key = asyncio.Event()
        self.adds = 0
        self.retried = 0
        self.waited_s = Histogram(DURATIONS_S)
        self.worked_s = Histogram(DURATIONS_S)

    def __len__(self) -> int:
        """The number of keys that are ready for a worker."""
        return len(self._ready)

    @property
    def failing(self) -> int:
        """The number of keys that have failed, and for which `forget` has not been called since."""
        return len(self._failures)

    def left(self) -> Iterator[K]:
        """Yield the work that is left: the keys of the pending work, each once."""
        yield from self._processing
        yield from self._dirty.keys() - self._processing.keys()
        yield from self._delayed_work.difference(self._processing, self._dirty)

    def working_since_s(self) -> list[float]:
        """Return the monotonic start time of each key in progress."""
        return [*self._processing.values()]

    def add(self, key: K) -> None:
        """Enqueue `key`; if a worker holds it now, it is processed again afterwards."""
        if key in self._dirty:
            return
        self._dirty[key] = monotonic()
        self.adds += 1
        if key not in self._processing:
            self._make_ready_unless_held_back(key)

    def add_after(self, key: K, delay_s: float) -> None:
        """Enqueue `key` after a delay in seconds; of several delays the shortest applies.

        If a worker takes the key earlier, the delay is cancelled.
        """
        if delay_s > 0:
            self._delayed_work.add(key)
        self.recheck_after(key, delay_s)

    def recheck_after(self, key: K, delay_s: float) -> None:
        """Like `add_after`, but the key does not count as pending work until then."""
        if delay_s <= 0:
            self.add(key)
            return
        source = timers.source()
        due = source.time() + delay_s
        if key in self._timers:
            existing_due, timer = self._timers[key]
            if existing_due <= due:
                return
            timer.cancel()
        self._timers[key] = due, source.call_at(due, self._on_timer, key)

    def rest(self, key: K, delay_s: float) -> None:
        """Hold `key` back for some seconds, so that additions in the meantime are batched.

        Only the worker that holds the key may call this.
        """
        if earlier_timer := self._held_back.pop(key, None):
            earlier_timer.cancel()
        self._held_back[key] = asyncio.get_running_loop().call_later(delay_s, self._end_hold, key)

    def retry(self, key: K, failure: Exception | None = None) -> None:
        """Requeue `key` with exponential backoff, and record the failure."""
        if failure is not None:
            self._failures[key] = failure
        attempt = self._attempts.get(key, 0)
        self._attempts[key] = attempt + 1
        self.retried += 1
        backoff_s = delay_s(
            attempt, initial_s=self._retry_initial_s, max_s=self._retry_max_s, rng=self._rng
        )
        self.add_after(key, backoff_s)

    def retries(self, key: K) -> int:
        """Return how often `key` was retried since `forget`."""
        return self._attempts.get(key, 0)

    def is_delayed(self, key: K) -> bool:
        """Return whether `key` only waits for a delay to end."""
        return key in self._timers and key not in self._dirty and key not in self._processing

    def failure(self, key: K) -> Exception | None:
        """Return the last failure of `key` since `forget`, or None."""
        return self._failures.get(key)

    def forget(self, key: K) -> None:
        """Reset the backoff of `key` after a success."""
        self._attempts.pop(key, None)
        self._failures.pop(key, None)

    def drop_timers(self) -> None:
        """Cancel all delayed additions, and release the keys that are held back.

        No work is lost, because whoever next works on this queue starts by enqueueing all keys.
        """
        for _, timer in self._timers.values():
            timer.cancel()
        self._delayed_work.difference_update(self._timers)
        self._timers.clear()
        for key, hold_timer in [*self._held_back.items()]:
            hold_timer.cancel()
            self._end_hold(key)

    async def get(self) -> K:
        """Wait for a key and take it; the caller must call `done` with it."""
        while not self._ready:
            self._has_ready_key.clear()
            await self._has_ready_key.wait()
        key = self._ready.popleft()
        now_s = monotonic()
        self.waited_s.observe(now_s - self._dirty.pop(key))
        self._delayed_work.discard(key)
        if key in self._timers:
            _, timer = self._timers.pop(key)
            timer.cancel()
        self._processing[key] = now_s
        return key

    def done(self, key: K) -> None:
        """Release `key`; if it was added in the meantime, it is queued again."""
        self.worked_s.observe(monotonic() - self._processing.pop(key))
        if key in self._dirty:
            self._make_ready_unless_held_back(key)
        self._on_progress()

    def _make_ready_unless_held_back(self, key: K) -> None:
        if key not in self._held_back:
            self._ready.append(key)
            self._has_ready_key.set()

    def _end_hold(self, key: K) -> None:
        del self._held_back[key]
        if key in self._dirty and key not in self._processing:
            self._make_ready_unless_held_back(key)

    def _on_timer(self, key: K) -> None:
        del self._timers[key]
        self.add(key)
