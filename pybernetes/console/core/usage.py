"""Finds an object's CPU and memory usage in metrics.k8s.io for the web console, and adds it up."""

from collections.abc import Mapping, Sequence

import msgspec

from pybernetes.api.core_v1 import PodSpec
from pybernetes.machinery import labels, quantity
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import pod_resources

from .kinds import Kind

_NODES = Resource("metrics.k8s.io", "v1beta1", "NodeMetrics", "nodes", namespaced=False)
_PODS = Resource("metrics.k8s.io", "v1beta1", "PodMetrics", "pods", namespaced=True)
LISTED = {"pods": _PODS, "nodes": _NODES}
"""The resources whose lists have columns for CPU and memory, and their metrics."""
_WORKLOADS = (
    "deployments.apps",
    "replicasets.apps",
    "statefulsets.apps",
    "daemonsets.apps",
    "jobs.batch",
    "replicationcontrollers",
)


@dataclass(frozen=True, slots=True)
class Source:
    """A metrics query, by object name or by label selector."""

    resource: Resource
    name: str = ""
    selector: str = ""


def source(kind: Kind, obj: Json) -> Source | None:
    """Return the source of an object's usage metrics; None if it has none."""
    if kind.name in LISTED:
        return Source(LISTED[kind.name], obj["metadata"]["name"])
    if kind.name not in _WORKLOADS or not (selector := obj["spec"].get("selector")):
        return None
    # A ReplicationController, which is in the core group, has a plain map as its selector.
    parse = labels.from_label_selector if kind.resource.group else labels.from_map
    text = str(parse(selector))
    return Source(_PODS, selector=text) if text else None


def total(metrics: Sequence[Json]) -> tuple[float, int]:
    """Return the cores and bytes of NodeMetrics or PodMetrics."""
    # A pod has a usage for each container, and a node has one itself.
    usages = [part["usage"] for item in metrics for part in item.get("containers", [item]) or ()]
    return (
        float(sum(quantity.parse(usage.get("cpu", 0)) for usage in usages)),
        sum(quantity.value(usage.get("memory", 0)) for usage in usages),
    )


def cells(metrics: Sequence[Json]) -> dict[tuple[str, str], tuple[str, str]]:
    """Return the CPU and memory of each pod or node, as `kubectl top` prints them."""
    by_key = {}
    for item in metrics:
        meta = item["metadata"]
        cores, memory = total([item])
        by_key[meta.get("namespace", ""), meta["name"]] = (
            f"{round(cores * 1000)}m",
            f"{memory >> 20}Mi",
        )
    return by_key


def limits(kind: Kind, obj: Json, pods: int) -> tuple[float, int]:
    """Return a node's allocatable cores and bytes, or the total limits of `pods` pods."""
    amounts: Mapping[str, int]
    if kind.name == "nodes":
        amounts = pod_resources.amounts(obj.get("status", {}).get("allocatable") or {})
        pods = 1
    else:
        pod = obj if kind.name == "pods" else obj["spec"]["template"]
        # This omits a resource for which any container has no limit, so its result is 0.
        amounts = pod_resources.limited(msgspec.convert(pod["spec"], PodSpec))
    millicores = amounts.get("cpu", 0) * pods
    return millicores / 1000, amounts.get("memory", 0) * pods
