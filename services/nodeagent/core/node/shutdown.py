"""Graceful node shutdown: the order in which pods stop, and their grace periods. Pure.

Source: kubelet, pkg/kubelet/nodeshutdown/nodeshutdown_manager.go.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Pod

from ..pods.admission import Rejection
from ..pods.critical import PRIORITY as CRITICAL
from ..pods.plan import PodFailure
from .settings import Settings

FAULT: Final = "node is shutting down"
REJECTION: Final = Rejection("NodeShutdown", "Pod was rejected as the node is shutting down.")


class Period(NamedTuple):
    """The grace period of pods from this priority up to that of the next period."""

    priority: int
    seconds: int


class Group(NamedTuple):
    """Pods that terminate together, after the previous group."""

    seconds: int
    pods: Sequence[Pod]


def periods(settings: Settings) -> tuple[Period, ...]:
    """Return the grace periods, lowest priority first; empty if graceful shutdown is off."""
    by_priority = settings.shutdown_grace_period_by_pod_priority
    if by_priority:
        return tuple(
            sorted(
                Period(entry.priority, entry.shutdown_grace_period_seconds) for entry in by_priority
            )
        )
    total = int(settings.shutdown_grace_period)
    if not total:
        return ()
    critical = int(settings.shutdown_grace_period_critical_pods)
    return Period(0, total - critical), Period(CRITICAL, critical)


def groups(grace_periods: Sequence[Period], pods: Iterable[Pod]) -> list[Group]:
    """Group pods by grace period in shutdown order, omitting empty groups.

    Kubernetes: `groupByPriority`.
    """
    buckets: list[list[Pod]] = [[] for _ in grace_periods]
    priorities = [period.priority for period in grace_periods]
    for pod in pods:
        index = bisect_right(priorities, pod.spec.priority or 0) - 1
        buckets[max(0, index)].append(pod)  # the first period also takes all lower priorities
    return [
        Group(period.seconds, pods)
        for period, pods in zip(grace_periods, buckets, strict=True)
        if pods
    ]


def pod_failure(seconds: int) -> PodFailure:
    """Return the failure that is reported for a pod terminated by node shutdown."""
    text = "Pod was terminated in response to imminent node shutdown."
    return PodFailure("Terminated", text, seconds, is_disruption=True, may_succeed=True)
