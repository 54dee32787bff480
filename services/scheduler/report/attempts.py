"""Counts scheduling attempts by result.

Source: Kubernetes pkg/scheduler/metrics/metrics.go.
"""

from enum import Enum
from typing import Final

from pybernetes.component.metrics import Histogram

from ..core.framework import scheduler_of
from ..core.queue import Queued

ATTEMPT_BUCKETS_S: Final = tuple(0.001 * 2**exponent for exponent in range(15))
POD_BUCKETS_S: Final = tuple(0.01 * 2**exponent for exponent in range(20))
ATTEMPT_COUNT_BUCKETS: Final = (1, 2, 4, 8, 16)
ATTEMPTS_LABEL_MAX: Final = 15
"""Attempt counts from this value up share one label."""


class Result(Enum):
    """The result of a scheduling attempt."""

    SCHEDULED = "scheduled"
    UNSCHEDULABLE = "unschedulable"
    ERROR = "error"


class Attempts:
    """One scheduler's attempt metrics. Times are monotonic and passed in as arguments."""

    def __init__(self) -> None:
        self.duration_s: dict[tuple[str, str], Histogram] = {}
        """The time from popping a pod until it is bound or rejected, by result and profile."""
        self.algorithm_s = Histogram(ATTEMPT_BUCKETS_S)
        """The duration of the scheduling algorithm alone."""
        self.waited_s: dict[tuple[str], Histogram] = {}
        """End-to-end latency from a pod's arrival to its binding, by the number of attempts."""
        self.tries = Histogram(ATTEMPT_COUNT_BUCKETS)
        """The number of attempts that each scheduled pod has needed."""

    def end(self, queued: Queued, result: Result, now_s: float) -> None:
        """Record a finished attempt to schedule the pod of the queue entry `queued`."""
        profile = scheduler_of(queued.pod.pod)
        key = result.value, profile
        _histogram_for(self.duration_s, key, ATTEMPT_BUCKETS_S).observe(now_s - queued.popped_s)
        if result is Result.SCHEDULED:
            tries = queued.attempts
            label = str(tries) if tries < ATTEMPTS_LABEL_MAX else f"{ATTEMPTS_LABEL_MAX}+"
            _histogram_for(self.waited_s, (label,), POD_BUCKETS_S).observe(now_s - queued.arrived_s)
            self.tries.observe(tries)


def _histogram_for[K](
    histograms: dict[K, Histogram], key: K, limits: tuple[float, ...]
) -> Histogram:
    if key not in histograms:
        histograms[key] = Histogram(limits)
    return histograms[key]
