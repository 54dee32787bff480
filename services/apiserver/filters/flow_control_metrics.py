"""Prometheus metrics of API Priority and Fairness, with Kubernetes' names."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pybernetes.component.metrics import labelled, labelled_histogram

from .flow_control import FlowControl

if TYPE_CHECKING:
    from prometheus_client.core import Metric

_PREFIX = "apiserver_flowcontrol_"
_FLOW = ("flow_schema", "priority_level")


def collect(control: FlowControl) -> "Iterator[Metric]":
    flows = [((each.schema.name, each.level.name), each) for each in control.flows.values()]
    levels = [((name,), level) for name, level in control.levels.items()]
    yield labelled(
        f"{_PREFIX}dispatched_requests_total",
        "Requests dispatched.",
        _FLOW,
        [(key, flow.dispatched) for key, flow in flows if flow.dispatched],
    )
    yield labelled(
        f"{_PREFIX}rejected_requests_total",
        "Requests rejected.",
        (*_FLOW, "reason"),
        [((*key, reason), count) for key, flow in flows for reason, count in flow.rejected.items()],
    )
    yield labelled_histogram(
        f"{_PREFIX}request_wait_duration_seconds",
        "Time that queued requests waited.",
        _FLOW,
        [(key, flow.waits) for key, flow in flows if flow.waits.count],
    )
    for name, text, samples in (
        (
            "current_inqueue_requests",
            "Requests in queues.",
            [(key, level.waiting) for key, level in levels],
        ),
        (
            "current_executing_seats",
            "Seats in use.",
            [(key, level.used) for key, level in levels],
        ),
        (
            "nominal_limit_seats",
            "Nominal seats of each priority level.",
            [(key, level.seats) for key, level in levels],
        ),
    ):
        yield labelled(f"{_PREFIX}{name}", text, ("priority_level",), samples)
