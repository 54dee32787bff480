"""The kubectl table columns of HPAs.

Source: Kubernetes pkg/printers/internalversion/printers.go.
"""

from collections.abc import Iterator
from typing import Any

from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..writing import convert

_METRICS_SHOWN_MAX = 2


def _targets(hpa: Json) -> str:
    """Return the Targets cell, which shows the first few metrics."""
    # An autoscaling/v1 object has no `spec.metrics`, so convert it to the stored version.
    if hpa.get("apiVersion") == convert.OLD_AUTOSCALERS.api_version:
        hpa = convert.to_storage(hpa, convert.OLD_AUTOSCALERS)
    texts = list(_metric_texts(hpa))
    if not texts:
        return cols.NONE
    rest = len(texts) - _METRICS_SHOWN_MAX
    if rest > 0:
        return f"{', '.join(texts[:_METRICS_SHOWN_MAX])} + {rest} more..."
    return ", ".join(texts)


def _metric_texts(hpa: Json) -> Iterator[str]:
    statuses = trees.list_at(hpa, "status.currentMetrics")
    for index, metric in enumerate(trees.list_at(hpa, "spec.metrics")):
        type_ = metric.get("type") or ""
        key = type_[:1].lower() + type_[1:]  # the type `Pods` is described in the field `pods`
        target = trees.dict_at(metric, f"{key}.target")
        current_status = (
            trees.dict_at(statuses[index], f"{key}.current") if index < len(statuses) else {}
        )
        yield _metric_text(type_, trees.text_at(metric, f"{key}.name"), target, current_status)


def _metric_text(type_: str, name: str, target: Json, current: Json) -> str:
    """Format one metric as `current/target`, such as `cpu: 40%/80%`."""
    is_resource = type_ in ("Resource", "ContainerResource")
    prefix = f"{name}: " if is_resource else ""
    if target.get("averageValue") is not None:
        suffix = " (avg)" if type_ in ("Object", "External") else ""
        return f"{prefix}{_or_unknown(current, 'averageValue')}/{target['averageValue']}{suffix}"
    if is_resource:
        current_text = _utilization(current, default=cols.UNKNOWN)
        target_text = _utilization(target, default="<auto>")
        return f"{prefix}{current_text}/{target_text}"
    return f"{_or_unknown(current, 'value')}/{target.get('value', cols.UNKNOWN)}"


def _utilization(metric_value: Json, *, default: str) -> str:
    percent = metric_value.get("averageUtilization")
    return default if percent is None else f"{percent}%"


def _or_unknown(current_status: Json, key: str) -> Any:
    return current_status.get(key) or cols.UNKNOWN


COLUMNS = (
    cols.NAME,
    cols.computed(
        "Reference",
        lambda obj: "/".join(
            trees.text_at(obj, f"spec.scaleTargetRef.{key}") for key in ("kind", "name")
        ),
        "The workload that the HPA scales.",
    ),
    cols.computed("Targets", _targets, "Current and target values of the metrics."),
    cols.computed(
        "MinPods",
        lambda obj: str(trees.dict_at(obj, "spec").get("minReplicas", cols.UNSET)),
        "Minimum number of replicas.",
    ),
    cols.number("MaxPods", "spec.maxReplicas", type="string"),
    cols.number("Replicas", "status.currentReplicas", type="string"),
    cols.AGE,
)
