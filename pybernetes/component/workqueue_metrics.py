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
    """Yield the metrics of queues, by their names."""
    named = [((name,), queue) for name, queue in queues]
    now_s = monotonic()
    lasting = [(name, [now_s - since for since in it.working_since_s()]) for name, it in named]
    for suffix, help, values in (
        ("depth", "Keys that wait for a worker.", [(name, len(it)) for name, it in named]),
        ("adds_total", "Keys that were added.", [(name, it.adds) for name, it in named]),
        ("retries_total", "Keys to try again.", [(name, it.retried) for name, it in named]),
        (
            "unfinished_work_seconds",
            "How long the keys in work have been so, together.",
            [(name, sum(each)) for name, each in lasting],
        ),
        (
            "longest_running_processor_seconds",
            "How long the one that takes longest has been in work.",
            [(name, max(each, default=0)) for name, each in lasting],
        ),
    ):
        yield labelled(f"workqueue_{suffix}", help, ("name",), values)
    yield labelled_histogram(
        "workqueue_queue_duration_seconds",
        "How long keys waited.",
        ("name",),
        [(name, it.waited_s) for name, it in named],
    )
    yield labelled_histogram(
        "workqueue_work_duration_seconds",
        "How long the work on one took.",
        ("name",),
        [(name, it.worked_s) for name, it in named],
    )
