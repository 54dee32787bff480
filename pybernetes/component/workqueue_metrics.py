"""Prometheus metrics of work queues, with Kubernetes' metric names.

Source: client-go util/workqueue, and Kubernetes' component-base/metrics/prometheus/workqueue.
"""

from collections.abc import Callable, Iterable, Iterator
from time import monotonic
from typing import TYPE_CHECKING, Any

from .metrics import labelled, labelled_histogram
from .workqueue import WorkQueue

if TYPE_CHECKING:
    from prometheus_client.core import Metric


def queue_metrics(queues: Iterable[tuple[str, WorkQueue[Any]]]) -> "Iterator[Metric]":
    """Yield the metrics of work queues, labelled by name."""
    # Pair each queue with its label values. The only label is `name`.
    labeled_queues = [((name,), queue) for name, queue in queues]
    now_s = monotonic()

    def metric(name: str, help: str, value_of: Callable[[WorkQueue[Any]], float]) -> "Metric":
        values = [(labels, value_of(queue)) for labels, queue in labeled_queues]
        return labelled(name, help, ("name",), values)

    def running_s(queue: WorkQueue[Any]) -> list[float]:
        """Return for how long each key in progress has been processed."""
        return [now_s - since for since in queue.working_since_s()]

    yield from (
        metric("workqueue_depth", "Current depth of the work queue.", len),
        metric("workqueue_adds_total", "Keys added to the work queue.", lambda queue: queue.adds),
        metric(
            "workqueue_retries_total",
            "Retries handled by the work queue.",
            lambda queue: queue.retried,
        ),
        metric(
            "workqueue_unfinished_work_seconds",
            "Total seconds of work in progress.",
            lambda queue: sum(running_s(queue)),
        ),
        metric(
            "workqueue_longest_running_processor_seconds",
            "Duration of the longest-running work item.",
            lambda queue: max(running_s(queue), default=0),
        ),
    )
    yield labelled_histogram(
        "workqueue_queue_duration_seconds",
        "Time that a key waits in the work queue.",
        ("name",),
        [(labels, queue.waited_s) for labels, queue in labeled_queues],
    )
    yield labelled_histogram(
        "workqueue_work_duration_seconds",
        "Time to process a key.",
        ("name",),
        [(labels, queue.worked_s) for labels, queue in labeled_queues],
    )
