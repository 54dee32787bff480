"""HPA metrics in the form of autoscaling/v1's annotations, and in that of autoscaling/v2.

`member` is "target" for the metrics of a spec and "current" for those of a status.
Source: Kubernetes pkg/apis/autoscaling/v1/conversion.go.
"""

from typing import Any, Final

from pybernetes.machinery.resource import Json

from .. import trees

_NAMED: Final = {"metricName": "metric.name", "selector": "metric.selector"}
_AVERAGES: Final = {
    "{}AverageUtilization": "{}.averageUtilization",
    "{}AverageValue": "{}.averageValue",
}
_PATHS: Final = {
    "object": {
        "target": "describedObject",
        **_NAMED,
        "{}Value": "{}.value",
        "averageValue": "{}.averageValue",
    },
    "pods": {**_NAMED, "{}AverageValue": "{}.averageValue"},
    "resource": {"name": "name", **_AVERAGES},
    "containerResource": {"name": "name", "container": "container", **_AVERAGES},
    "external": {
        "metricName": "metric.name",
        "metricSelector": "metric.selector",
        "{}Value": "{}.value",
        "{}AverageValue": "{}.averageValue",
    },
}
"""For each kind of source, v1's fields and their paths in v2; `{}` stands for the member."""
_TARGET_TYPES: Final = {
    "averageUtilization": "Utilization",
    "averageValue": "AverageValue",
    "value": "Value",
}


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
        {key: _source_to_v1(key, part, member) for key, part in metric.items()}
        for metric in metrics
    ]


def _is_v2(kind: str, source: Json, member: str) -> bool:
    return "metric" in source or (kind != "object" and member in source)


def _source_to_v2(kind: str, source: Any, member: str) -> Any:
    if kind not in _PATHS or not isinstance(source, dict) or _is_v2(kind, source, member):
        return source
    result: Json = {member: {}}
    for field, path in _PATHS[kind].items():
        if (value := source.get(field.format(member))) is not None:
            parent, _, key = path.format(member).rpartition(".")
            (trees.ensure(result, parent) if parent else result)[key] = value
    amounts = result[member]
    if "averageValue" in amounts and amounts.get("value") == "0":
        del amounts["value"]
    if member == "target":
        types = (name for key, name in _TARGET_TYPES.items() if key in amounts)
        amounts["type"] = next(types, "AverageValue")
    return result


def _source_to_v1(kind: str, source: Any, member: str) -> Any:
    if kind not in _PATHS or not isinstance(source, dict) or not _is_v2(kind, source, member):
        return source  # earlier releases stored v1's form unconverted
    result = {
        field.format(member): value
        for field, path in _PATHS[kind].items()
        if (value := trees.at(source, path.format(member))) is not None
    }
    if kind == "object":
        result.setdefault(f"{member}Value", "0")  # the value is required in v1
    return result
