"""Converts HPA metrics between the annotations of autoscaling/v1 and the fields of v2.

A metric has a `type` and one *source*, such as `pods` or `resource`. In v1 a source is flat
(`targetAverageValue`), and in v2 it is nested (`target.averageValue`). The parameter `member` is
"target" for the metrics of a spec, and "current" for those of a status.

    v1   pods: {metricName: qps, targetAverageValue: "5"}
    v2   pods: {metric: {name: qps}, target: {type: AverageValue, averageValue: "5"}}

Source: Kubernetes pkg/apis/autoscaling/v1/conversion.go.
"""

from typing import Any, Final

from pybernetes.machinery.resource import Json

from .. import trees

_AVERAGES: Final = {
    "{}AverageUtilization": "{}.averageUtilization",
    "{}AverageValue": "{}.averageValue",
}
_V2_PATHS: Final = {
    "object": {
        "target": "describedObject",
        "metricName": "metric.name",
        "{}Value": "{}.value",
        "selector": "metric.selector",
        "averageValue": "{}.averageValue",
    },
    "pods": {
        "metricName": "metric.name",
        "{}AverageValue": "{}.averageValue",
        "selector": "metric.selector",
    },
    "resource": {"name": "name", **_AVERAGES},
    "containerResource": {"name": "name", **_AVERAGES, "container": "container"},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "{}Value": "{}.value",
        "{}AverageValue": "{}.averageValue",
    },
}
"""For each kind of source, v1's fields and their paths in v2; `{}` stands for the member."""
_REQUIRED_IN_V1: Final = {
    "target": {"object": "targetValue", "pods": "targetAverageValue"},
    "current": {
        "object": "currentValue",
        "pods": "currentAverageValue",
        "resource": "currentAverageValue",
        "containerResource": "currentAverageValue",
        "external": "currentValue",
    },
}
"""By member and kind of source, the quantity that v1 requires; it is 0 if v2 lacks it."""
_TARGET_TYPES: Final = {
    "averageUtilization": "Utilization",
    "averageValue": "AverageValue",
    "value": "Value",
}
"""The `target.type` of v2 for each field of a target. The first field that is present decides."""


def to_v2(metrics: Any, member: str) -> list[Json]:
    """Convert an annotation's metrics to v2; those already in v2's form are kept."""
    items = metrics if isinstance(metrics, list) else []
    return [
        {key: _source_to_v2(key, part, member) for key, part in metric.items()}
        for metric in items
        if isinstance(metric, dict)
    ]


def to_v1(metrics: list[Json], member: str) -> list[Json]:
    """Convert v2 metrics to the form of v1's annotations."""
    return [
        {
            key: _source_to_v1(key, metric[key], member)
            for key in ("type", *_V2_PATHS)
            if key in metric
        }
        for metric in metrics
    ]


def _is_v2(source_kind: str, source: Json, member: str) -> bool:
    """Return whether a source has v2's form. An `object` source has a `target` in v1 too."""
    return "metric" in source or (source_kind != "object" and member in source)


def _source_to_v2(source_kind: str, source: Any, member: str) -> Any:
    """Convert one field of a metric to v2. Anything but a v1 source stays as it is."""
    if (
        source_kind not in _V2_PATHS
        or not isinstance(source, dict)
        or _is_v2(source_kind, source, member)
    ):
        return source
    result: Json = {member: {}}
    for field, path in _V2_PATHS[source_kind].items():
        if (value := source.get(field.format(member))) is not None:
            parent_key, _, key = path.format(member).rpartition(".")
            parent = trees.ensure(result, parent_key) if parent_key else result
            parent[key] = value
    if member == "target":
        target = result[member]
        if "averageValue" in target and target.get("value") == "0":
            del target["value"]  # only there because v1 requires it
        types = (name for key, name in _TARGET_TYPES.items() if key in target)
        target["type"] = next(types, "AverageValue")
    return result


def _source_to_v1(source_kind: str, source: Any, member: str) -> Any:
    """Convert one field of a metric to v1. Anything but a v2 source stays as it is."""
    if (
        source_kind not in _V2_PATHS
        or not isinstance(source, dict)
        or not _is_v2(source_kind, source, member)
    ):
        return source  # earlier releases stored v1's form unconverted
    result: Json = {}
    for template, path in _V2_PATHS[source_kind].items():
        field = template.format(member)
        value = trees.at(source, path.format(member))
        # In v1, `target` is the reference to the object that an `object` source describes.
        if field == "target" and isinstance(value, dict):
            value = {key: value[key] for key in ("kind", "name", "apiVersion") if key in value}
        if value is not None or field == _REQUIRED_IN_V1[member].get(source_kind):
            result[field] = "0" if value is None else value
    return result
