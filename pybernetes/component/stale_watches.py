"""Notices that a component's caches no longer follow their server, and says so.

A cache is *stale* when it has had no list, no event and no working watch for STALE_AFTER_S. A watch
*works* once the server has accepted it and kept it open for SHORT_WATCH_S, until it ends or stays
silent for SILENT_MAX_S.

Staleness is only reported: in the log, the metrics, `/readyz`, gRPC health and `pybernetes status`.
The component keeps working with what it knows, and a restart would only lose that.

Differs: Kubernetes' components check only that their informers have synced once.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from pybernetes.contracts.staleness import Staleness
from pybernetes.linux import activation
from pybernetes.logs import get_logger
from pybernetes.tasks import until_tick_s

from .clock import Clock, SystemClock
from .metrics import gauge

if TYPE_CHECKING:
    from prometheus_client.core import Metric

    from .rpc.health import Health

STALE_AFTER_S = 15.0
"""Longer than a restart of the API server, or an election in the store."""

SHORT_WATCH_S = 1.0
"""A watch that ends sooner, and without an event, counts as refused, as in client-go."""

SILENT_MAX_S = 75.0
"""The API server sends a bookmark on a watch that has been idle for a minute."""

CHECK_S = 5.0
"""The interval of checks. It is a multiple of the heartbeats', so it adds no wake-up."""

STALE_CHECK_S = 1.0
"""The interval of checks while a cache is stale."""

NO_RESPONSE = "the server does not respond"
SILENT = "the watch delivers neither events nor bookmarks"

log = get_logger("watches")


class WatchState:
    """How recently one cache was known to be current. Its owner reports what its requests do."""

    def __init__(
        self, resource: str, clock: Clock | None = None, silent_max_s: float = SILENT_MAX_S
    ) -> None:
        self.resource = resource
        self._now_s = (clock or SystemClock()).monotonic_s
        self._silent_max_s = silent_max_s
        self._confirmed_s = self._now_s()
        """The time of the last list or event, or of the end of the last working watch."""
        self._opened_s: float | None = None
        """When the server accepted the open watch; None if there is none."""
        self._error = ""

    def record_open(self) -> None:
        """Record that the server has accepted a watch."""
        self._opened_s = self._now_s()

    def record_data(self) -> None:
        """Record a list, an event or a bookmark."""
        self._confirmed_s = self._now_s()

    def record_end(self, error: str = "") -> None:
        """Record the end of a list or a watch, with its error if it has failed."""
        self._confirmed_s = self._now_s() - self.age_s()
        self._opened_s = None
        self._error = error

    def age_s(self) -> float:
        """Return for how long the cache may have missed changes; 0 while its watch works."""
        now_s = self._now_s()
        if self._opened_s is None or now_s - self._opened_s < SHORT_WATCH_S:
            return now_s - self._confirmed_s
        silent_s = now_s - max(self._confirmed_s, self._opened_s)
        return silent_s if silent_s > self._silent_max_s else 0.0

    def reason(self) -> str:
        """Return why a stale cache has no working watch."""
        is_open = self._opened_s is not None and self._now_s() - self._opened_s >= SHORT_WATCH_S
        return SILENT if is_open else self._error or NO_RESPONSE


class Watches:
    """The running watches of one component."""

    def __init__(self, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._states: set[WatchState] = set()

    @contextmanager
    def tracking(self, state: WatchState) -> Iterator[None]:
        """Include a cache for the duration of a block. Its age starts at 0."""
        state.record_data()
        self._states.add(state)
        try:
            yield
        finally:
            self._states.discard(state)

    def staleness(self) -> Staleness | None:
        """Describe the stale caches by the oldest of them; None if there is none."""
        stale = self._stale_states()
        if not stale:
            return None
        oldest = max(stale, key=WatchState.age_s)
        others = f" and {len(stale) - 1} more" if len(stale) > 1 else ""
        return Staleness(
            since=round(self._clock.now().timestamp() - oldest.age_s()),
            reason=f"cannot watch {oldest.resource}{others}: {oldest.reason()}",
        )

    def metrics(self) -> "Iterator[Metric]":
        """Yield the number of stale caches, and the age of the oldest."""
        ages_s = [state.age_s() for state in self._stale_states()]
        yield gauge("pybernetes_stale_watches", "Caches without a working watch.", len(ages_s))
        yield gauge(
            "pybernetes_stale_watch_age_seconds",
            "For how long the oldest stale cache has had no working watch; 0 if none is stale.",
            max(ages_s, default=0),
        )

    async def report(self, health: "Health") -> None:
        """Keep `health`, the log and the supervisor informed, until cancelled."""
        while True:
            await asyncio.sleep(until_tick_s(STALE_CHECK_S if health.stale_reason else CHECK_S))
            self.report_change(health)

    def report_change(self, health: "Health") -> None:
        """Report the staleness, unless `health` has its reason already.

        Repeated reports would fill the pipe of a paused supervisor, and the last would be lost.
        """
        staleness = self.staleness()
        reason = "" if staleness is None else staleness.reason
        if reason == health.stale_reason:
            return
        if staleness is None:
            log.info("watches work again")
            activation.notify(activation.NOT_STALE)
        else:
            if not health.stale_reason:
                log.warning("watches are stale", why=reason)
            activation.notify(f"{activation.STALE} {staleness.format()}")
        health.set_stale(reason)

    def _stale_states(self) -> list[WatchState]:
        return [state for state in self._states if state.age_s() > STALE_AFTER_S]
