"""Defaults and validation of HorizontalPodAutoscalers (HPAs).

The rules are written for autoscaling/v2. A v1 object is converted to v2 first, and any changes are
converted back. In v1, annotations carry the fields that only v2 has.

Source: Kubernetes pkg/apis/autoscaling/validation/validation.go.
"""

from typing import Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes
from ..writing import convert, hpa_behavior
from . import autoscaler_columns
from .requirements import validate_container_resource_name

TYPES: Final = ("ContainerResource", "External", "Object", "Pods", "Resource")

_SOURCES = ("object", "external", "pods", "resource", "containerResource")
"""The fields of a metric that can hold its source, one for each of TYPES."""
_TARGETS = ("Utilization", "Value", "AverageValue")
_SELECT_POLICIES = ("Disabled", "Max", "Min")
_POLICY_TYPES = ("Percent", "Pods")
_WINDOW_MAX_S = 3600
_PERIOD_MAX_S = 1800


class HorizontalPodAutoscalers(Strategy):
    """autoscaling/v2 HorizontalPodAutoscaler, and v1, which is converted to it."""

    has_status = True
    skips_schema_validation = True
    replicas_min = 0
    columns = autoscaler_columns.COLUMNS

    def default(self, obj: Json) -> None:
        """Default minReplicas, the CPU metric and the scaling behavior."""
        spec = trees.ensure(obj, "spec")
        spec.setdefault("minReplicas", 1)
        if _is_v1(obj):
            # The round trip through v2 brings a v1 object into its canonical form.
            _write_back(obj, _as_v2(obj))
            return
        # A v2 object has real fields for what v1 keeps in annotations, so drop those annotations.
        annotations = trees.annotations_of(obj)
        if not convert.ANNOTATIONS.isdisjoint(annotations):
            obj["metadata"]["annotations"] = trees.without(annotations, *convert.ANNOTATIONS)
            if not obj["metadata"]["annotations"]:
                del obj["metadata"]["annotations"]
        if not spec.get("metrics"):
            spec["metrics"] = [convert.default_metric()]
        if "behavior" in spec:
            spec["behavior"] = hpa_behavior.with_defaults(spec["behavior"])

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        converted = _as_v2(obj)
        super().prepare_for_create(converted, ctx)
        # `ctx.release` is the emulated Kubernetes version, which may lack this feature gate.
        if not ctx.release.disables("HPAGeneration"):
            converted["metadata"]["generation"] = 1
        _write_back(obj, converted)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Compare in v2, since v1 has parts of both spec and status in annotations."""
        converted = _as_v2(new)
        stored = _as_v2(old)
        super().prepare_for_update(converted, stored, ctx)
        is_changed = not equal(converted.get("spec"), stored.get("spec"))
        if is_changed and not ctx.release.disables("HPAGeneration"):
            converted["metadata"]["generation"] = trees.count(old, "metadata.generation") + 1
        if ctx.subresource and trees.at(converted, "status.currentMetrics") == []:
            # If the empty list were stored, later patches would seem to set this field.
            del converted["status"]["currentMetrics"]
        _write_back(new, converted)

    def validate(self, obj: Json) -> Causes:
        spec = trees.members(_as_v2(obj), "spec")
        min_replicas = spec.get("minReplicas")
        max_replicas = spec.get("maxReplicas") or 0
        yield from checks.at_least("spec.minReplicas", min_replicas, self.replicas_min)
        if max_replicas:
            yield from checks.at_least("spec.maxReplicas", max_replicas, 1)
        else:
            yield checks.required("spec.maxReplicas", "must be set and greater than 0")
        if min_replicas is not None and max_replicas < min_replicas:
            text = "must be greater than or equal to `minReplicas`"
            yield checks.invalid("spec.maxReplicas", max_replicas, text)
        yield from _validate_reference(trees.members(spec, "scaleTargetRef"), "spec.scaleTargetRef")
        for path, metric in trees.indexed(spec, "metrics", "spec."):
            yield from _validate_metric(metric, path)
        types = {metric.get("type") for metric in trees.items(spec, "metrics")}
        if min_replicas == 0 and not types & {"Object", "External"}:
            text = "must specify at least one Object or External metric to support scaling to zero"
            yield checks.forbidden("spec.metrics", f"{text} replicas")
        for key in ("scaleUp", "scaleDown"):
            if (scaling_rules := trees.at(spec, f"behavior.{key}")) is not None:
                yield from _validate_scaling(scaling_rules, f"spec.behavior.{key}")

    def validate_create(self, obj: Json) -> Causes:
        """Require an API group in scaleTargetRef."""
        yield from _validate_target_group(obj)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Require an API group if the target's type changes, and non-negative replica counts."""
        if _target_type(new) != _target_type(old):
            yield from _validate_target_group(new)
        if subresource == "status":
            for field in ("status.currentReplicas", "status.desiredReplicas"):
                yield from checks.at_least(field, trees.at(new, field), 0)


def _is_v1(autoscaler: Json) -> bool:
    return autoscaler.get("apiVersion") == convert.OLD_AUTOSCALERS.api_version


def _as_v2(autoscaler: Json) -> Json:
    if _is_v1(autoscaler):
        return convert.to_storage(autoscaler, convert.OLD_AUTOSCALERS)
    return autoscaler


def _write_back(autoscaler: Json, converted: Json) -> None:
    """Write the v2 form `converted` back into a v1 object. A v2 object is its own v2 form."""
    if converted is not autoscaler:
        autoscaler.update(convert.from_storage(converted, convert.OLD_AUTOSCALERS))


def _target_type(autoscaler: Json) -> tuple[str, str]:
    target = trees.members(autoscaler, "spec.scaleTargetRef")
    return trees.text(target, "apiVersion"), trees.text(target, "kind")


def _validate_target_group(autoscaler: Json) -> Causes:
    version, kind = _target_type(autoscaler)
    group, _, _ = version.rpartition("/")
    if not group and kind != "ReplicationController":
        text = "apiVersion must specify API group"
        yield checks.invalid("spec.scaleTargetRef.apiVersion", version, text)


def _validate_reference(reference: Json, field: str) -> Causes:
    for key in ("kind", "name"):
        yield from checks.required_name(f"{field}.{key}", reference.get(key), names.path_segment)
    version = reference.get("apiVersion") or ""
    if version.count("/") > 1:
        text = f"unexpected GroupVersion string: {version}"
        yield checks.invalid(f"{field}.apiVersion", version, text)


def _validate_metric(metric: Json, field: str) -> Causes:
    """Validate a metric, which must have exactly one source: the one that its type names."""
    kind = metric.get("type") or ""
    if not kind:
        yield checks.required(f"{field}.type", "must specify a metric source type")
    if kind not in TYPES:
        yield checks.not_supported(f"{field}.type", kind, TYPES)
    sources = [key for key in _SOURCES if metric.get(key) is not None]
    if sources:
        yield from _validate_source(sources[0], metric[sources[0]], f"{field}.{sources[0]}")
    # For example, the type `ContainerResource` expects the field `containerResource`.
    expected = kind[:1].lower() + kind[1:] if kind in TYPES else ""
    if expected and expected not in sources:
        text = "must populate information for the given metric source"
        yield checks.required(f"{field}.{expected}", text)
    if len(sources) <= 1:
        return
    for key in sources:
        if key != expected:
            text = "must populate the given metric source only"
            yield checks.forbidden(f"{field}.{key}", text)


def _validate_source(kind: str, source: Json, field: str) -> Causes:
    """Validate the source of a metric. `kind` is the name of its field, such as `pods`."""
    if kind == "object":
        described_object = trees.members(source, "describedObject")
        yield from _validate_reference(described_object, f"{field}.describedObject")
    if kind in ("object", "external", "pods"):
        name = trees.text(source, "metric.name")
        name_field = f"{field}.metric.name"
        if not name:
            yield checks.required(name_field, "must specify a metric name")
        else:
            yield from checks.named(name_field, name, names.path_segment)
    else:
        yield from _validate_resource_source(kind, source, field)
    target = trees.members(source, "target")
    yield from _validate_target(target, f"{field}.target")
    yield from _validate_target_amounts(kind, target, f"{field}.target")


def _validate_target_amounts(kind: str, target: Json, path: str) -> Causes:
    """Require a target to set the amounts that this kind of source needs."""
    has_value = target.get("value") is not None
    has_average = target.get("averageValue") is not None
    has_utilization = target.get("averageUtilization") is not None
    if kind == "object":
        if not has_value and not has_average:
            detail = "must set either a target value or averageValue"
            yield checks.required(f"{path}.averageValue", detail)
    elif kind == "external":
        if has_value and has_average:
            detail = "may not set both a target value for metric and a per-pod target"
            yield checks.forbidden(f"{path}.value", detail)
        elif not has_value and not has_average:
            detail = "must set either a target value for metric or a per-pod target"
            yield checks.required(f"{path}.averageValue", detail)
    elif kind == "pods":
        if not has_average:
            detail = "must specify a positive target averageValue"
            yield checks.required(f"{path}.averageValue", detail)
    elif kind in ("resource", "containerResource"):
        if has_utilization and has_average:
            detail = "may not set both a target raw value and a target utilization"
            yield checks.forbidden(f"{path}.averageValue", detail)
        elif not has_utilization and not has_average:
            detail = "must set either a target raw value or a target utilization"
            yield checks.required(f"{path}.averageUtilization", detail)


def _validate_resource_source(kind: str, source: Json, field: str) -> Causes:
    is_container_metric = kind == "containerResource"
    if not source.get("name"):
        yield checks.required(f"{field}.name", "must specify a resource name")
    elif is_container_metric:
        yield from validate_container_resource_name(source["name"], f"{field}.name")
    if is_container_metric and not source.get("container"):
        yield checks.required(f"{field}.container", "must specify a container")
    elif is_container_metric:
        yield from checks.named(f"{field}.container", source["container"], names.dns1123_label)


def _validate_target(target: Json, field: str) -> Causes:
    kind = target.get("type") or ""
    utilization = target.get("averageUtilization")
    if not kind:
        yield checks.required(f"{field}.type", "must specify a metric target type")
    if kind not in _TARGETS:
        text = "must be either Utilization, Value, or AverageValue"
        yield checks.invalid(f"{field}.type", kind, text)
    for key in ("value", "averageValue"):
        amount = target.get(key)
        if amount is not None and quantity.parse(amount) <= 0:
            yield checks.invalid(f"{field}.{key}", str(amount), "must be positive")
    if utilization is not None and utilization < 1:
        yield checks.invalid(f"{field}.averageUtilization", utilization, "must be greater than 0")


def _validate_scaling(scaling: Json, field: str) -> Causes:
    window = scaling.get("stabilizationWindowSeconds")
    selection = scaling.get("selectPolicy")
    if window is not None and window < 0:
        text = "must be greater than or equal to zero"
        yield checks.invalid(f"{field}.stabilizationWindowSeconds", window, text)
    if window is not None and window > _WINDOW_MAX_S:
        text = f"must be less than or equal to {_WINDOW_MAX_S}"
        yield checks.invalid(f"{field}.stabilizationWindowSeconds", window, text)
    if selection is not None and selection not in _SELECT_POLICIES:
        yield checks.not_supported(f"{field}.selectPolicy", selection, _SELECT_POLICIES)
    if not scaling.get("policies"):
        yield checks.required(f"{field}.policies", "must specify at least one Policy")
    for path, policy in trees.indexed(scaling, "policies", f"{field}."):
        kind = policy.get("type") or ""
        period = policy.get("periodSeconds") or 0
        if kind not in _POLICY_TYPES:
            yield checks.not_supported(f"{path}.type", kind, _POLICY_TYPES)
        yield from checks.positive(f"{path}.value", policy.get("value") or 0)
        yield from checks.positive(f"{path}.periodSeconds", period)
        if period > _PERIOD_MAX_S:
            text = f"must be less than or equal to {_PERIOD_MAX_S}"
            yield checks.invalid(f"{path}.periodSeconds", period, text)
    tolerance = scaling.get("tolerance")
    if tolerance is not None and quantity.parse(tolerance) < 0:
        text = "must be greater than or equal to 0"
        yield checks.invalid(f"{field}.tolerance", str(tolerance), text)
