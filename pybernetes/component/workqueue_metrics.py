"""Prometheus metrics of work queues, with Kubernetes' metric names.

Source: client-go util/workqueue, and Kubernetes' component-base/metrics/prometheus/workqueue.
"""

from collections.abc import Iterable, Iterator
from time import monotonic
from typing import TYPE_CHECKING, Any

from .metrics import labelled, labelled_histogram
from .workqueue import WorkQueue

if TYPE_CHECKING:
    from prometheus_client.core import Metric


def queue_metrics(queues: Iterable[tuple[str, WorkQueue[Any]]]) -> "Iterator[Metric]":
    """Yield the metrics of work queues, labelled by name."""
    labeled_queues = [((name,), queue) for name, queue in queues]
    now_s = monotonic()
    running_s = [
        (name, [now_s - since for since in queue.working_since_s()])
        for name, queue in labeled_queues
    ]
    for suffix, help, values in (
        (
            "depth",
            "Current depth of the work queue.",
            [(name, len(queue)) for name, queue in labeled_queues],
        ),
        (
            "adds_total",
            "Keys added to the work queue.",
            [(name, queue.adds) for name, queue in labeled_queues],
        ),
        (
            "retries_total",
            "Retries handled by the work queue.",
            [(name, queue.retried) for name, queue in labeled_queues],
        ),
        (
            "unfinished_work_seconds",
            "Total seconds of work in progress.",
            [(name, sum(durations_s)) for name, durations_s in running_s],
        ),
        (
            "longest_running_processor_seconds",
            "Duration of the longest-running work item.",
            [(name, max(durations_s, default=0)) for name, durations_s in running_s],
        ),
    ):
        yield labelled(f"workqueue_{suffix}", help, ("name",), values)
    yield labelled_histogram(
        "workqueue_queue_duration_seconds",
        "Time that a key waits in the work queue.",
        ("name",),
        [(name, queue.waited_s) for name, queue in labeled_queues],
    )
    yield labelled_histogram(
        "workqueue_work_duration_seconds",
        "Time to process a key.",
        ("name",),
        [(name, queue.worked_s) for name, queue in labeled_queues],
    )
