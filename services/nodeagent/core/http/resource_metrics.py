"""`/metrics/resource`: the node's resource metrics, for metrics-server. Pure.

Source: kubelet, pkg/kubelet/metrics/collectors/resource_metrics.go.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from ..node.stats import ContainerStats, NodeStats, PodStats, Summary
from .families import Family

NANOS: Final = 1e9
LABELS: Final = {
    "node": (),
    "container": ("container", "pod", "namespace"),
    "pod": ("pod", "namespace"),
}
"""The label names of each scope, which is what a metric measures."""

Stats = NodeStats | PodStats | ContainerStats
LabeledStats = tuple[Sequence[str], Stats]
"""The values of a scope's `LABELS`, and the stats of the node, pod or container that they name."""


def resource_metrics(summary: Summary) -> Iterator[Family]:
    """Yield CPU, memory and swap usage of the node, its pods and their containers."""
    stats_by_scope: dict[str, list[LabeledStats]] = {"node": [((), summary.node)]}
    stats_by_scope["pod"] = [
        ((pod.pod_ref.name, pod.pod_ref.namespace), pod) for pod in summary.pods
    ]
    stats_by_scope["container"] = [
        ((stats.name, pod.pod_ref.name, pod.pod_ref.namespace), stats)
        for pod in summary.pods
        for stats in pod.containers
    ]
    for scope, labels in LABELS.items():
        yield Family(
            f"{scope}_cpu_usage_seconds_total",
            f"Cumulative CPU time of the {scope}.",
            labels,
            [
                (
                    label_values,
                    stats.cpu.usage_core_nano_seconds / NANOS,
                    stats.cpu.time.timestamp(),
                )
                for label_values, stats in stats_by_scope[scope]
                if stats.cpu is not None and stats.cpu.usage_core_nano_seconds is not None
            ],
        )
        yield Family(
            f"{scope}_memory_working_set_bytes",
            f"Working set memory of the {scope}.",
            labels,
            [
                (label_values, stats.memory.working_set_bytes, stats.memory.time.timestamp())
                for label_values, stats in stats_by_scope[scope]
                if stats.memory is not None and stats.memory.working_set_bytes is not None
            ],
        )
        yield Family(
            f"{scope}_swap_usage_bytes",
            f"Swap usage of the {scope}.",
            labels,
            [
                (label_values, stats.swap.swap_usage_bytes, stats.swap.time.timestamp())
                for label_values, stats in stats_by_scope[scope]
                if stats.swap is not None and stats.swap.swap_usage_bytes is not None
            ],
        )
    yield Family(
        "container_start_time_seconds",
        "Start time of the container.",
        LABELS["container"],
        [
            (label_values, stats.start_time.timestamp(), None)
            for label_values, stats in stats_by_scope["container"]
            if isinstance(stats, ContainerStats)
        ],
    )
    yield Family(
        name="resource_scrape_error",
        help="1 if some metrics could not be collected.",
        labels=(),
        values=[((), 0, None)],
    )
