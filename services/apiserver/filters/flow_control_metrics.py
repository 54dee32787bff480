"""Prometheus metrics of API Priority and Fairness, with Kubernetes' names."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pybernetes.component.metrics import labelled, labelled_histogram

from .flow_control import FlowControl

if TYPE_CHECKING:
    from prometheus_client.core import Metric

_PREFIX = "apiserver_flowcontrol_"
_FLOW_LABELS = ("flow_schema", "priority_level")
_LEVEL_LABELS = ("priority_level",)


def collect(control: FlowControl) -> "Iterator[Metric]":
    """Yield the current metrics. A *flow* has the request counters of one FlowSchema."""
    flows = [((flow.schema.name, flow.level.name), flow) for flow in control.flows.values()]
    levels = [((name,), level) for name, level in control.levels.items()]
    yield labelled(
        f"{_PREFIX}dispatched_requests_total",
        "Requests dispatched.",
        _FLOW_LABELS,
        [(labels, flow.dispatched) for labels, flow in flows if flow.dispatched],
    )
    yield labelled(
        f"{_PREFIX}rejected_requests_total",
        "Requests rejected.",
        (*_FLOW_LABELS, "reason"),
        [
            ((*labels, reason), count)
            for labels, flow in flows
            for reason, count in flow.rejected.items()
        ],
    )
    yield labelled_histogram(
        f"{_PREFIX}request_wait_duration_seconds",
        "Time that queued requests waited.",
        _FLOW_LABELS,
        [(labels, flow.waits) for labels, flow in flows if flow.waits.count],
    )
    yield labelled(
        f"{_PREFIX}current_inqueue_requests",
        "Requests in queues.",
        _LEVEL_LABELS,
        [(labels, level.waiting) for labels, level in levels],
    )
    yield labelled(
        f"{_PREFIX}current_executing_seats",
        "Seats in use.",
        _LEVEL_LABELS,
        [(labels, level.used) for labels, level in levels],
    )
    yield labelled(
        f"{_PREFIX}nominal_limit_seats",
        "Nominal seats of each priority level.",
        _LEVEL_LABELS,
        [(labels, level.seats) for labels, level in levels],
    )
