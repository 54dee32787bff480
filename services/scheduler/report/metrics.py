"""The scheduler's Prometheus metrics, with kube-scheduler's names.

Source: Kubernetes pkg/scheduler/metrics/metrics.go.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.metrics import counter, histogram, labelled, labelled_histogram

from ..core.cluster import Cluster
from ..loop import Scheduler

if TYPE_CHECKING:
    from prometheus_client.core import Metric


class SchedulerMetrics:
    """The figures of one scheduler, read when asked for."""

    def __init__(
        self,
        scheduler: Scheduler,
        cluster: Cluster,
        client: ObjectsClient,
        apiserver: str,
        elected: Elected | None,
    ) -> None:
        """`elected` is None for one that always acts."""
        self._scheduler = scheduler
        self._cluster = cluster
        self._client = client
        self._apiserver = apiserver
        self._elected = elected

    def collect(self) -> "Iterator[Metric]":
        """Yield every metric."""
        yield from self._attempts()
        yield from self._preemption()
        yield from self._pending()
        sizes = self._cluster.sizes()
        yield labelled(
            "scheduler_cache_size",
            "Nodes, pods that have one, and those of them whose binding is under way.",
            ("type",),
            [((kind,), size) for kind, size in sizes.items()],
        )
        yield from self._client.requests.metrics(self._apiserver)
        if self._elected is not None:
            yield from self._elected.metrics()

    def _attempts(self) -> "Iterator[Metric]":
        attempts = self._scheduler.attempts
        by_result = ("result", "profile")
        yield labelled(
            "scheduler_schedule_attempts_total",
            "Attempts to schedule pods.",
            by_result,
            [(labels, took.count) for labels, took in attempts.took_s.items()],
        )
        yield labelled_histogram(
            "scheduler_scheduling_attempt_duration_seconds",
            "How long they took, binding included.",
            by_result,
            attempts.took_s.items(),
        )
        yield histogram(
            "scheduler_scheduling_algorithm_duration_seconds",
            "How long deciding took.",
            attempts.decided_s,
        )
        yield labelled_histogram(
            "scheduler_pod_scheduling_sli_duration_seconds",
            "How long pods waited for a node, from their arrival on.",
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
            "How often others were looked for that could make room for a pod.",
            preemptor.attempts,
        )
        yield histogram(
            "scheduler_preemption_victims", "How many had to go each time.", preemptor.victims
        )

    def _pending(self) -> "Iterator[Metric]":
        queue = self._scheduler.queue
        yield labelled(
            "scheduler_pending_pods",
            "Pods that wait, by what for.",
            ("queue",),
            [((name,), count) for name, count in self._scheduler.pending().items()],
        )
        yield labelled(
            "scheduler_unschedulable_pods",
            "Pods that a plugin refuses, one perhaps for several.",
            ("plugin", "profile"),
            queue.refusals().items(),
        )
        yield labelled(
            "scheduler_queue_incoming_pods_total",
            "Pods that were put into a queue, by what made them come.",
            ("queue", "event"),
            queue.incoming.items(),
        )
