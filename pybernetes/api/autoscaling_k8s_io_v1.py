# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of autoscaling.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .autoscaling_v1 import CrossVersionObjectReference
from .meta_v1 import ListMeta, ObjectMeta


class EvictionRequirement(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A requirement for evicting a pod."""

    resources: tuple[str, ...] = ()
    change_requirement: str = ""


class PodUpdatePolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How a VPA updates pods whose requests differ from its recommendation."""

    update_mode: str | None = None
    min_replicas: int | None = None
    eviction_requirements: tuple[EvictionRequirement, ...] = ()


class ContainerResourcePolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Bounds on the recommendations for one container."""

    container_name: str = ""
    mode: str | None = None
    min_allowed: dict[str, str] = {}
    max_allowed: dict[str, str] = {}
    controlled_resources: tuple[str, ...] = ()
    controlled_values: str | None = None


class PodResourcePolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Per-container bounds on a VPA's recommendations."""

    container_policies: tuple[ContainerResourcePolicy, ...] = ()


class VerticalPodAutoscalerRecommenderSelector(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Selects a recommender by name."""

    name: str = ""


class VerticalPodAutoscalerSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Desired state of a VPA: the target workload and its update and resource policies."""

    target_ref: CrossVersionObjectReference | None = None
    update_policy: PodUpdatePolicy | None = None
    resource_policy: PodResourcePolicy | None = None
    recommenders: tuple[VerticalPodAutoscalerRecommenderSelector, ...] = ()


class RecommendedContainerResources(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Recommended resource requests for one container."""

    container_name: str = ""
    target: dict[str, str] = {}
    lower_bound: dict[str, str] = {}
    upper_bound: dict[str, str] = {}
    uncapped_target: dict[str, str] = {}


class RecommendedPodResources(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Recommended resource requests for the containers of a pod."""

    container_recommendations: tuple[RecommendedContainerResources, ...] = ()


class VerticalPodAutoscalerCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A status condition of a VPA."""

    type: str = ""
    status: str = ""
    last_transition_time: datetime | None = None
    reason: str = ""
    message: str = ""


class VerticalPodAutoscalerStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed state of a VPA."""

    recommendation: RecommendedPodResources | None = None
    conditions: tuple[VerticalPodAutoscalerCondition, ...] = ()


class VerticalPodAutoscaler(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A VerticalPodAutoscaler (VPA) sets the resource requests of a workload's containers from their observed usage."""

    resource: ClassVar[Resource] = Resource(
        "autoscaling.k8s.io", "v1", "VerticalPodAutoscaler", "verticalpodautoscalers", True
    )
    api_version: str = field(default_factory=lambda: "autoscaling.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VerticalPodAutoscaler")
    metadata: ObjectMeta = ObjectMeta()
    spec: VerticalPodAutoscalerSpec = VerticalPodAutoscalerSpec()
    status: VerticalPodAutoscalerStatus = VerticalPodAutoscalerStatus()


class VerticalPodAutoscalerList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of VerticalPodAutoscaler objects."""

    api_version: str = field(default_factory=lambda: "autoscaling.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VerticalPodAutoscalerList")
    metadata: ListMeta = ListMeta()
    items: tuple[VerticalPodAutoscaler, ...] = ()


class VerticalPodAutoscalerCheckpointSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Identifies the VPA and container of a checkpoint."""

    vpa_object_name: str = ""
    container_name: str = ""


class HistogramCheckpoint(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A saved histogram in which the weight of a sample decays with age."""

    reference_timestamp: datetime | None = None
    bucket_weights: dict[str, int] = {}
    total_weight: float = 0.0


class VerticalPodAutoscalerCheckpointStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The saved usage history of a container."""

    last_update_time: datetime | None = None
    version: str = ""
    cpu_histogram: HistogramCheckpoint = HistogramCheckpoint()
    memory_histogram: HistogramCheckpoint = HistogramCheckpoint()
    first_sample_start: datetime | None = None
    last_sample_start: datetime | None = None
    total_samples_count: int = 0


class VerticalPodAutoscalerCheckpoint(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The usage history of one container, saved so that the recommender can resume after a restart."""

    resource: ClassVar[Resource] = Resource(
        "autoscaling.k8s.io", "v1", "VerticalPodAutoscalerCheckpoint", "verticalpodautoscalercheckpoints", True
    )
    api_version: str = field(default_factory=lambda: "autoscaling.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VerticalPodAutoscalerCheckpoint")
    metadata: ObjectMeta = ObjectMeta()
    spec: VerticalPodAutoscalerCheckpointSpec = VerticalPodAutoscalerCheckpointSpec()
    status: VerticalPodAutoscalerCheckpointStatus = VerticalPodAutoscalerCheckpointStatus()


class VerticalPodAutoscalerCheckpointList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of VerticalPodAutoscalerCheckpoint objects."""

    api_version: str = field(default_factory=lambda: "autoscaling.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VerticalPodAutoscalerCheckpointList")
    metadata: ListMeta = ListMeta()
    items: tuple[VerticalPodAutoscalerCheckpoint, ...] = ()
