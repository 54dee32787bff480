"""Conversion of kinds that are served in two versions and stored in one.

Events are stored as v1 and served as events.k8s.io/v1 too; HorizontalPodAutoscalers are stored as
autoscaling/v2 and served as v1 too. All other kinds are stored as they are served.

Fields that autoscaling/v1 lacks round-trip through annotations, as in Kubernetes.
Source: Kubernetes pkg/apis/events/v1/conversion.go, pkg/apis/autoscaling/v1.
"""

import json
from collections.abc import Callable
from typing import Any

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Type

from .. import trees
from . import hpa_behavior, hpa_metrics

_Converter = Callable[[Json], Json]

EVENTS = Resource("", "v1", "Event", "events", namespaced=True)
NEW_EVENTS = Resource("events.k8s.io", "v1", "Event", "events", namespaced=True)
AUTOSCALERS = Resource(
    "autoscaling", "v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers", namespaced=True
)
OLD_AUTOSCALERS = Resource(
    "autoscaling", "v1", "HorizontalPodAutoscaler", "horizontalpodautoscalers", namespaced=True
)

_CONVERTED_PLURALS = frozenset(resource.plural for resource in (EVENTS, AUTOSCALERS))
"""Fast path: other plurals skip the lookup."""

_EVENT_NAMES = {
    "involvedObject": "regarding",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
    "message": "note",
    "reportingComponent": "reportingController",
}
"""v1 → events.k8s.io/v1; all other members have the same name."""
_STORED_EVENT_NAMES = {new: old for old, new in _EVENT_NAMES.items()}
_ALWAYS_IN_V1: Json = {"involvedObject": {}, "source": {}, "reportingComponent": ""}
"""The fields that a stored v1 Event always has, with their empty values."""

CPU_UTILIZATION_PERCENT = 80
_METRICS_ANNOTATION = "autoscaling.alpha.kubernetes.io/metrics"
_BEHAVIOR_ANNOTATION = "autoscaling.alpha.kubernetes.io/behavior"
_CONDITIONS_ANNOTATION = "autoscaling.alpha.kubernetes.io/conditions"
_CURRENT_METRICS_ANNOTATION = "autoscaling.alpha.kubernetes.io/current-metrics"
ANNOTATIONS = frozenset(
    {_METRICS_ANNOTATION, _BEHAVIOR_ANNOTATION, _CONDITIONS_ANNOTATION, _CURRENT_METRICS_ANNOTATION}
)
"""The annotations that exist only in autoscaling/v1."""


def storage_of(resource: Resource) -> Resource:
    """Return a resource's storage version, which is usually the resource itself."""
    if resource.plural not in _CONVERTED_PLURALS:
        return resource
    return _STORED_AS.get(resource, resource)


def to_storage(obj: Json, resource: Resource) -> Json:
    """Convert an object from the served `resource` to the storage version."""
    if resource.plural not in _CONVERTED_PLURALS:
        return obj
    converter = _TO_STORAGE.get(resource)
    return converter(obj) if converter else obj


def from_storage(obj: Json, resource: Resource) -> Json:
    """Convert a stored object to the served `resource`."""
    if resource.plural not in _CONVERTED_PLURALS:
        return obj
    converter = _FROM_STORAGE.get(resource)
    return converter(obj) if converter else obj


def to_version(obj: Json, version: str) -> tuple[Type, Json] | None:
    """Convert an object to another version and return it with its type; None if there is none."""
    kind = obj["kind"]
    source = _resource_type_of(obj["apiVersion"], kind)
    target = _resource_type_of(version, kind)
    if source is None or target is None:
        return None
    if storage_of(source.resource) != storage_of(target.resource):
        return None
    return target.type, from_storage(to_storage(obj, source.resource), target.resource)


def _resource_type_of(version: str, kind: str) -> ResourceType | None:
    group, _, bare_version = version.rpartition("/")
    return scheme.load().by_kind(group, bare_version, kind)


def default_metric() -> Json:
    """Return the default metric of an HPA."""
    return _cpu_metric("target", CPU_UTILIZATION_PERCENT)


def _event_to_storage(event: Json) -> Json:
    stored = {_STORED_EVENT_NAMES.get(key, key): value for key, value in event.items()}
    stored |= {key: value for key, value in _ALWAYS_IN_V1.items() if key not in stored}
    stored["apiVersion"] = "v1"
    return stored


def _event_from_storage(event: Json) -> Json:
    converted = {_EVENT_NAMES.get(key, key): value for key, value in event.items()}
    converted["apiVersion"] = "events.k8s.io/v1"
    return converted


def _autoscaler_to_storage(autoscaler: Json) -> Json:
    """Convert an HPA from autoscaling/v1 to v2. Malformed annotations are dropped."""
    spec = dict(trees.dict_at(autoscaler, "spec"))
    status = dict(trees.dict_at(autoscaler, "status"))
    annotations = dict(trees.annotations_of(autoscaler))
    v1_metrics = _pop_annotation(annotations, _METRICS_ANNOTATION)
    v1_behavior = _pop_annotation(annotations, _BEHAVIOR_ANNOTATION)
    v1_current_metrics = _pop_annotation(annotations, _CURRENT_METRICS_ANNOTATION)
    v1_conditions = _pop_annotation(annotations, _CONDITIONS_ANNOTATION)

    metrics = _as_v2_field("Spec", "metrics", hpa_metrics.to_v2(v1_metrics, "target")) or []
    target_utilization = spec.pop("targetCPUUtilizationPercentage", None)
    if target_utilization is not None:
        metrics.append(_cpu_metric("target", target_utilization))
    spec["metrics"] = metrics or [default_metric()]
    if behavior := _as_v2_field("Spec", "behavior", hpa_behavior.to_v2(v1_behavior)):
        spec["behavior"] = hpa_behavior.with_defaults(behavior)

    if not status.get("currentReplicas"):  # v2 omits a zero
        status.pop("currentReplicas", None)
    current_metrics = _as_v2_field(
        "Status", "currentMetrics", hpa_metrics.to_v2(v1_current_metrics, "current")
    )
    current_utilization = status.pop("currentCPUUtilizationPercentage", None)
    if not current_metrics and current_utilization is not None:
        current_metrics = [_cpu_metric("current", current_utilization)]
    if current_metrics:
        status["currentMetrics"] = current_metrics
    if conditions := _as_v2_field("Status", "conditions", v1_conditions):
        status["conditions"] = conditions
    return _build_autoscaler(autoscaler, "autoscaling/v2", annotations, spec, status)


def _as_v2_field(part: str, key: str, value: Any) -> Any:
    """Normalise a value as the field `key` of v2's Spec or Status; None if it does not fit."""
    if not value:
        return None
    tree = {key: value}
    type_ = scheme.load().types[f"autoscaling.v2.HorizontalPodAutoscaler{part}"]
    problems = normalise(type_, tree)
    fits = all(problem.code == "unknown" for problem in problems)  # unknown fields do no harm
    return tree.get(key) if fits else None


def _autoscaler_from_storage(autoscaler: Json) -> Json:
    """Convert an HPA from autoscaling/v2 to v1, with annotations for what v1 lacks."""
    spec = dict(trees.dict_at(autoscaler, "spec"))
    status = dict(trees.dict_at(autoscaler, "status"))
    annotations = dict(trees.annotations_of(autoscaler))
    target_utilization, other_metrics = _split_cpu(spec.pop("metrics", None) or [], "target")
    if target_utilization is not None:
        spec["targetCPUUtilizationPercentage"] = target_utilization
    current_metrics = status.pop("currentMetrics", None) or []
    current_utilization, _ = _split_cpu(current_metrics[::-1], "current")  # the last one counts
    if current_utilization is not None:
        status["currentCPUUtilizationPercentage"] = current_utilization
    status.setdefault("currentReplicas", 0)
    status.setdefault("desiredReplicas", 0)
    for key, value in (
        (_METRICS_ANNOTATION, hpa_metrics.to_v1(other_metrics, "target")),
        (_BEHAVIOR_ANNOTATION, hpa_behavior.to_v1(spec.pop("behavior", None))),
        (_CURRENT_METRICS_ANNOTATION, hpa_metrics.to_v1(current_metrics, "current")),
        (
            _CONDITIONS_ANNOTATION,
            [_condition_to_v1(condition) for condition in status.pop("conditions", ())],
        ),
    ):
        if value:
            annotations[key] = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    return _build_autoscaler(autoscaler, "autoscaling/v1", annotations, spec, status)


def _condition_to_v1(condition: Any) -> Any:
    """Return a condition with its keys in the order in which Kubernetes writes the annotation."""
    # A union of dicts keeps the key order of its left side, and takes the values of its right side.
    required_keys = {"type": "", "status": "", "lastTransitionTime": None}
    optional_keys = {key: None for key in ("reason", "message") if trees.text_at(condition, key)}
    return required_keys | optional_keys | condition if isinstance(condition, dict) else condition


def _build_autoscaler(
    obj: Json, api_version: str, annotations: Json, spec: Json, status: Json
) -> Json:
    metadata = trees.without(trees.dict_at(obj, "metadata"), "annotations")
    if annotations:
        metadata["annotations"] = annotations
    result = {**obj, "apiVersion": api_version, "metadata": metadata, "spec": spec}
    if status:
        result["status"] = status
    return result


def _pop_annotation(annotations: Json, key: str) -> Any:
    """Pop an annotation and parse it as JSON; None if it is malformed."""
    try:
        return json.loads(annotations.pop(key, "null"))
    except ValueError, RecursionError:
        return None


def _cpu_metric(member: str, utilization: int) -> Json:
    """Return a v2 CPU metric. `member` is "target" in a spec, and "current" in a status."""
    value: Json = {"averageUtilization": utilization}
    if member == "target":
        value = {"type": "Utilization", **value}
    return {"type": "Resource", "resource": {"name": "cpu", member: value}}


def _split_cpu(metrics: list[Json], member: str) -> tuple[int | None, list[Json]]:
    """Return the CPU utilization among metrics, and the other metrics."""
    for index, metric in enumerate(metrics):
        if trees.text_at(metric, "resource.name") == "cpu":
            cpu_utilization = trees.at(metric, f"resource.{member}.averageUtilization")
            if cpu_utilization is not None:
                return cpu_utilization, metrics[:index] + metrics[index + 1 :]
    return None, metrics


_STORED_AS = {NEW_EVENTS: EVENTS, OLD_AUTOSCALERS: AUTOSCALERS}
_TO_STORAGE: dict[Resource, _Converter] = {
    NEW_EVENTS: _event_to_storage,
    OLD_AUTOSCALERS: _autoscaler_to_storage,
}
_FROM_STORAGE: dict[Resource, _Converter] = {
    NEW_EVENTS: _event_from_storage,
    OLD_AUTOSCALERS: _autoscaler_from_storage,
}
