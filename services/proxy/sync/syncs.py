"""Sync metrics: how often the routing table changes, and how long until a change is served."""

from contextlib import suppress
from time import monotonic

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import Histogram
from pybernetes.machinery import timestamps
from pybernetes.machinery.well_known import LAST_CHANGE_TRIGGER_TIME

DURATIONS_S = tuple(0.001 * 2**exponent for exponent in range(15))
LATENCIES_S = (0.25, 0.5, *range(1, 60), *range(60, 120, 5), *range(120, 301, 30))


class Changes:
    """Change counters for one kind of object."""

    def __init__(self) -> None:
        self.total = 0
        self._synced = 0

    @property
    def pending(self) -> int:
        """The number of changes not yet synced."""
        return self.total - self._synced

    def mark_synced(self) -> None:
        """Record that all changes are synced."""
        self._synced = self.total


class Syncs:
    """Statistics of routing table syncs. Timestamps are from the monotonic clock."""

    def __init__(self, clock: Clock) -> None:
        self.services = Changes()
        self.slices = Changes()
        self.duration_s = Histogram(DURATIONS_S)
        self.queued_at_s = 0.0
        """When a sync was last queued."""
        self.synced_at_s = 0.0
        """When the last sync ended; 0 until the first one has."""
        self.latency_s = Histogram(LATENCIES_S)
        """Network programming latency: from a pod's change until the table reflects it."""
        self._started_s = 0.0
        self._clock = clock
        self._trigger_times: list[str] = []
        """For each EndpointSlice change since the last sync, when its cause occurred, as RFC 3339
        text.
        """

    def record_change(self, changes: Changes) -> None:
        """Count a change in `changes`, which is either `self.services` or `self.slices`."""
        changes.total += 1
        self.queued_at_s = monotonic()

    def record_slice_change(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        """Count an EndpointSlice change and record its trigger time."""
        self.record_change(self.slices)
        if new is not None and self.synced_at_s:  # skip the initial list
            trigger = new.metadata.annotations.get(LAST_CHANGE_TRIGGER_TIME, "")
            old_trigger = old.metadata.annotations.get(LAST_CHANGE_TRIGGER_TIME) if old else None
            if trigger and trigger != old_trigger:
                self._trigger_times.append(trigger)

    def begin(self) -> None:
        """Record the start of a sync."""
        self._started_s = monotonic()
        self.services.mark_synced()
        self.slices.mark_synced()

    def end(self) -> None:
        """Record the end of a sync and its latencies."""
        self.synced_at_s = monotonic()
        self.duration_s.observe(self.synced_at_s - self._started_s)
        now = self._clock.now()
        for trigger in self._trigger_times:
            with suppress(ValueError):  # the annotation may be malformed
                latency = now - timestamps.parse(trigger)
                self.latency_s.observe(max(0.0, latency.total_seconds()))
        self._trigger_times.clear()
