# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of metrics.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import ListMeta, ObjectMeta


class NodeMetrics(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """CPU and memory usage of a node, collected on demand."""

    resource: ClassVar[Resource] = Resource(
        "metrics.k8s.io", "v1", "NodeMetrics", "nodes", False
    )
    api_version: str = field(default_factory=lambda: "metrics.k8s.io/v1")
    kind: str = field(default_factory=lambda: "NodeMetrics")
    metadata: ObjectMeta = ObjectMeta()
    timestamp: datetime | None = None
    window: str | None = None
    usage: dict[str, str] = {}


class NodeMetricsList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of NodeMetrics objects."""

    api_version: str = field(default_factory=lambda: "metrics.k8s.io/v1")
    kind: str = field(default_factory=lambda: "NodeMetricsList")
    metadata: ListMeta = ListMeta()
    items: tuple[NodeMetrics, ...] = ()


class ContainerMetrics(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """CPU and memory usage of one container."""

    name: str = ""
    usage: dict[str, str] = {}


class PodMetrics(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """CPU and memory usage of a pod's containers, collected on demand."""

    resource: ClassVar[Resource] = Resource(
        "metrics.k8s.io", "v1", "PodMetrics", "pods", True
    )
    api_version: str = field(default_factory=lambda: "metrics.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PodMetrics")
    metadata: ObjectMeta = ObjectMeta()
    timestamp: datetime | None = None
    window: str | None = None
    containers: tuple[ContainerMetrics, ...] = ()


class PodMetricsList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of PodMetrics objects."""

    api_version: str = field(default_factory=lambda: "metrics.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PodMetricsList")
    metadata: ListMeta = ListMeta()
    items: tuple[PodMetrics, ...] = ()
