"""The kubectl table columns of HPAs.

Source: Kubernetes pkg/printers/internalversion/printers.go.
"""

from collections.abc import Iterator
from typing import Any

from pybernetes.machinery.resource import Json

from .. import trees
from ..tables import columns as cols
from ..writing import convert

_METRICS_SHOWN_MAX = 2


def _targets(autoscaler: Json) -> str:
    if autoscaler.get("apiVersion") == convert.OLD_AUTOSCALERS.api_version:
        autoscaler = convert.to_storage(autoscaler, convert.OLD_AUTOSCALERS)
    texts = list(_metric_texts(autoscaler))
    if not texts:
        return cols.NONE
    rest = len(texts) - _METRICS_SHOWN_MAX
    if rest > 0:
        return f"{', '.join(texts[:_METRICS_SHOWN_MAX])} + {rest} more..."
    return ", ".join(texts)


def _metric_texts(autoscaler: Json) -> Iterator[str]:
    current = trees.items(autoscaler, "status.currentMetrics")
    for index, metric in enumerate(trees.items(autoscaler, "spec.metrics")):
        type_ = metric.get("type") or ""
        key = type_[:1].lower() + type_[1:]
        target = trees.members(metric, f"{key}.target")
        found = trees.members(current[index], f"{key}.current") if index < len(current) else {}
        yield _metric_text(type_, trees.text(metric, f"{key}.name"), target, found)


def _metric_text(type_: str, name: str, wanted: Json, found: Json) -> str:
    prefix = f"{name}: " if type_ in ("Resource", "ContainerResource") else ""
    if prefix and wanted.get("averageValue") is None:
        utilization = wanted.get("averageUtilization")
        target = "<auto>" if utilization is None else f"{utilization}%"
        now = found.get("averageUtilization")
        return f"{prefix}{cols.UNKNOWN if now is None else f'{now}%'}/{target}"
    if wanted.get("averageValue") is not None:
        suffix = " (avg)" if type_ in ("Object", "External") else ""
        return f"{prefix}{_or_unknown(found, 'averageValue')}/{wanted['averageValue']}{suffix}"
    return f"{_or_unknown(found, 'value')}/{wanted.get('value', cols.UNKNOWN)}"


def _or_unknown(found: Json, key: str) -> Any:
    return found.get(key) or cols.UNKNOWN


COLUMNS = (
    cols.NAME,
    cols.computed(
        "Reference",
        lambda obj: "/".join(
            trees.text(obj, f"spec.scaleTargetRef.{key}") for key in ("kind", "name")
        ),
        "The workload that the HPA scales.",
    ),
    cols.computed("Targets", _targets, "Current and target values of the metrics."),
    cols.computed(
        "MinPods",
        lambda obj: str(trees.members(obj, "spec").get("minReplicas", cols.UNSET)),
        "Minimum number of replicas.",
    ),
    cols.number("MaxPods", "spec.maxReplicas", type="string"),
    cols.number("Replicas", "status.currentReplicas", type="string"),
    cols.AGE,
)
