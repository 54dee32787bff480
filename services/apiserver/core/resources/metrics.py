"""metrics.k8s.io NodeMetrics and PodMetrics: CPU and memory usage.

Source: Kubernetes staging/src/k8s.io/metrics/pkg/apis/metrics.
"""

from collections.abc import Mapping
from datetime import datetime
from decimal import Decimal
from typing import Final, NamedTuple

from pybernetes.machinery import durations, quantity, timestamps
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy

_NS_PER_S: Final = 1_000_000_000


class ResourceUsage(NamedTuple):
    """CPU and memory usage."""

    cpu_nanocores: int
    memory_bytes: int


class Window(NamedTuple):
    """The time window of a measurement."""

    end: datetime
    length_s: float


class NodeMetrics(Strategy):
    """metrics.k8s.io NodeMetrics."""

    columns = (
        cols.NAME,
        cols.at("cpu", "usage.cpu"),
        cols.at("memory", "usage.memory"),
        cols.at("Window", "window"),
    )


class PodMetrics(Strategy):
    """metrics.k8s.io PodMetrics."""

    columns = (
        cols.NAME,
        cols.computed(
            "cpu",
            lambda obj: _total_usage(obj, "cpu"),
            "Average CPU usage of all containers, in cores.",
        ),
        cols.computed(
            "memory",
            lambda obj: _total_usage(obj, "memory"),
            "Memory usage of all containers, in bytes.",
        ),
        cols.at("Window", "window"),
    )


def of_node(node: Json, window: Window, usage: ResourceUsage) -> Json:
    """Return the NodeMetrics of a node."""
    return {**_common_fields("NodeMetrics", node, window), "usage": _as_quantities(usage)}


def of_pod(pod: Json, window: Window, usage: Mapping[str, ResourceUsage]) -> Json:
    """Return the PodMetrics of a pod, from the usage of each container."""
    containers = [{"name": name, "usage": _as_quantities(usage[name])} for name in sorted(usage)]
    return {**_common_fields("PodMetrics", pod, window), "containers": containers}


def _common_fields(kind: str, obj: Json, window: Window) -> Json:
    """Return the fields that NodeMetrics and PodMetrics share, for the node or pod `obj`."""
    end_time = timestamps.format(window.end)
    metadata = {
        key: obj["metadata"][key]
        for key in ("name", "namespace", "labels")
        if key in obj["metadata"]
    }
    return {
        "kind": kind,
        "metadata": {**metadata, "creationTimestamp": end_time},
        "timestamp": end_time,
        "window": durations.format(round(window.length_s * _NS_PER_S)),
    }


def _as_quantities(usage: ResourceUsage) -> Json:
    return {
        "cpu": quantity.canonical(f"{usage.cpu_nanocores}n"),
        "memory": quantity.canonical(f"{usage.memory_bytes >> 10}Ki"),
    }


def _total_usage(obj: Json, resource: str) -> str:
    """Return the usage of a resource by all containers of a pod, as a quantity."""
    amounts = [container["usage"][resource] for container in trees.list_at(obj, "containers")]
    total = sum(map(quantity.parse, amounts), Decimal(0))
    notation_sample = "1Ki" if resource == "memory" else "1"
    return quantity.format_like(total, notation_sample)
