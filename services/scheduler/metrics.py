"""The scheduler's Prometheus metrics, with kube-scheduler's names.

Source: Kubernetes pkg/scheduler/metrics/metrics.go.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.metrics import counter, histogram, labelled, labelled_histogram

from .core.cluster import Cluster
from .loop import Scheduler

if TYPE_CHECKING:
    from prometheus_client.core import Metric


class SchedulerMetrics:
    """Collects the scheduler's metrics at scrape time."""

    def __init__(
        self,
        scheduler: Scheduler,
        cluster: Cluster,
        client: ObjectsClient,
        apiserver: str,
        elected: Elected | None,
    ) -> None:
        """`elected` is None if leader election is disabled."""
        self._scheduler = scheduler
        self._cluster = cluster
        self._client = client
        self._apiserver = apiserver
        self._elected = elected

    def collect(self) -> "Iterator[Metric]":
        yield from self._attempts()
        yield from self._preemption()
        yield from self._pending()
        sizes = self._cluster.sizes()
        yield labelled(
            "scheduler_cache_size",
            "Nodes, pods and assumed pods in the scheduler cache.",
            ("type",),
            [((kind,), size) for kind, size in sizes.items()],
        )
        yield from self._client.metrics(self._apiserver)
        if self._elected is not None:
            yield from self._elected.metrics()

    def _attempts(self) -> "Iterator[Metric]":
        attempts = self._scheduler.attempts
        by_result = ("result", "profile")
        yield labelled(
            "scheduler_schedule_attempts_total",
            "Attempts to schedule pods.",
            by_result,
            [(labels, duration.count) for labels, duration in attempts.duration_s.items()],
        )
        yield labelled_histogram(
            "scheduler_scheduling_attempt_duration_seconds",
            "Latency of scheduling attempts, including binding.",
            by_result,
            attempts.duration_s.items(),
        )
        yield histogram(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Latency of the scheduling algorithm.",
            attempts.algorithm_s,
        )
        yield labelled_histogram(
            "scheduler_pod_scheduling_sli_duration_seconds",
            "Time from when a pod is queued until it is scheduled.",
            ("attempts",),
            attempts.waited_s.items(),
        )
        yield histogram(
            "scheduler_pod_scheduling_attempts", "How many attempts pods needed.", attempts.tries
        )

    def _preemption(self) -> "Iterator[Metric]":
        preemptor = self._scheduler.preemptor
        yield counter(
            "scheduler_preemption_attempts_total",
            "Preemption attempts.",
            preemptor.attempts,
        )
        yield histogram(
            "scheduler_preemption_victims", "Number of victims per preemption.", preemptor.victims
        )

    def _pending(self) -> "Iterator[Metric]":
        queue = self._scheduler.queue
        yield labelled(
            "scheduler_pending_pods",
            "Pending pods, by queue.",
            ("queue",),
            [((name,), count) for name, count in self._scheduler.pending().items()],
        )
        yield labelled(
            "scheduler_unschedulable_pods",
            "Unschedulable pods, by plugin; a pod counts for each plugin that rejects it.",
            ("plugin", "profile"),
            queue.unschedulable_counts().items(),
        )
        yield labelled(
            "scheduler_queue_incoming_pods_total",
            "Pods added to the scheduling queues, by event.",
            ("queue", "event"),
            queue.incoming.items(),
        )
