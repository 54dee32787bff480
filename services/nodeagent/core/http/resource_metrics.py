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
"""Label names for each metric scope."""

Measured = NodeStats | PodStats | ContainerStats


def resource_metrics(seen: Summary) -> Iterator[Family]:
    """Yield CPU, memory and swap usage of the node, its pods and their containers."""
    all_of: dict[str, list[tuple[Sequence[str], Measured]]] = {"node": [((), seen.node)]}
    all_of["pod"] = [((pod.pod_ref.name, pod.pod_ref.namespace), pod) for pod in seen.pods]
    all_of["container"] = [
        ((each.name, pod.pod_ref.name, pod.pod_ref.namespace), each)
        for pod in seen.pods
        for each in pod.containers
    ]
    for what, labels in LABELS.items():
        yield Family(
            f"{what}_cpu_usage_seconds_total",
            f"Cumulative CPU time of the {what}.",
            labels,
            [
                (which, each.cpu.usage_core_nano_seconds / NANOS, each.cpu.time.timestamp())
                for which, each in all_of[what]
                if each.cpu is not None and each.cpu.usage_core_nano_seconds is not None
            ],
        )
        yield Family(
            f"{what}_memory_working_set_bytes",
            f"Working set memory of the {what}.",
            labels,
            [
                (which, each.memory.working_set_bytes, each.memory.time.timestamp())
                for which, each in all_of[what]
                if each.memory is not None and each.memory.working_set_bytes is not None
            ],
        )
        yield Family(
            f"{what}_swap_usage_bytes",
            f"Swap usage of the {what}.",
            labels,
            [
                (which, each.swap.swap_usage_bytes, each.swap.time.timestamp())
                for which, each in all_of[what]
                if each.swap is not None and each.swap.swap_usage_bytes is not None
            ],
        )
    yield Family(
        "container_start_time_seconds",
        "Start time of the container.",
        LABELS["container"],
        [
            (which, each.start_time.timestamp(), None)
            for which, each in all_of["container"]
            if isinstance(each, ContainerStats)
        ],
    )
    yield Family(
        "resource_scrape_error",
        "1 if some metrics could not be collected.",
        (),
        [((), 0, None)],
    )
