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

METRIC_TYPES: Final = ("ContainerResource", "External", "Object", "Pods", "Resource")

_SOURCE_KEYS = ("object", "external", "pods", "resource", "containerResource")
"""The fields of a metric that can hold its source, one for each of METRIC_TYPES."""
_TARGET_TYPES = ("Utilization", "Value", "AverageValue")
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
            _write_back_if_v1(obj, _as_v2(obj))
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
        obj_v2 = _as_v2(obj)
        super().prepare_for_create(obj_v2, ctx)
        if not ctx.release.disables("HPAGeneration"):
            obj_v2["metadata"]["generation"] = 1
        _write_back_if_v1(obj, obj_v2)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Compare in v2, since v1 has parts of both spec and status in annotations."""
        new_v2 = _as_v2(new)
        old_v2 = _as_v2(old)
        super().prepare_for_update(new_v2, old_v2, ctx)
        changes_spec = not equal(new_v2.get("spec"), old_v2.get("spec"))
        if changes_spec and not ctx.release.disables("HPAGeneration"):
            new_v2["metadata"]["generation"] = trees.int_at(old, "metadata.generation") + 1
        if ctx.subresource and trees.at(new_v2, "status.currentMetrics") == []:
            # If the empty list were stored, later patches would seem to set this field.
            del new_v2["status"]["currentMetrics"]
        _write_back_if_v1(new, new_v2)

    def validate(self, obj: Json) -> Causes:
        spec = trees.dict_at(_as_v2(obj), "spec")
        min_replicas = spec.get("minReplicas")
        max_replicas = spec.get("maxReplicas") or 0
        yield from checks.at_least("spec.minReplicas", min_replicas, self.replicas_min)
        if max_replicas:
            yield from checks.at_least("spec.maxReplicas", max_replicas, 1)
        else:
            yield checks.required("spec.maxReplicas", "must be set and greater than 0")
        if min_replicas is not None and max_replicas < min_replicas:
            detail = "must be greater than or equal to `minReplicas`"
            yield checks.invalid("spec.maxReplicas", max_replicas, detail)
        yield from _validate_reference(trees.dict_at(spec, "scaleTargetRef"), "spec.scaleTargetRef")
        for path, metric in trees.indexed(spec, "metrics", base="spec."):
            yield from _validate_metric(metric, path)
        metric_types = {metric.get("type") for metric in trees.list_at(spec, "metrics")}
        if min_replicas == 0 and not metric_types & {"Object", "External"}:
            detail = (
                "must specify at least one Object or External metric to support scaling to zero "
                "replicas"
            )
            yield checks.forbidden("spec.metrics", detail)
        for key in ("scaleUp", "scaleDown"):
            if (scaling_rules := trees.at(spec, f"behavior.{key}")) is not None:
                yield from _validate_scaling(scaling_rules, f"spec.behavior.{key}")

    def validate_create(self, obj: Json) -> Causes:
        """Require an API group in scaleTargetRef."""
        yield from _validate_scale_target_group(obj)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Require an API group if the target's type changes, and non-negative replica counts."""
        if _scale_target_type(new) != _scale_target_type(old):
            yield from _validate_scale_target_group(new)
        if subresource == "status":
            for field in ("status.currentReplicas", "status.desiredReplicas"):
                yield from checks.at_least(field, trees.at(new, field), 0)


def _is_v1(autoscaler: Json) -> bool:
    return autoscaler.get("apiVersion") == convert.OLD_AUTOSCALERS.api_version


def _as_v2(autoscaler: Json) -> Json:
    if _is_v1(autoscaler):
        return convert.to_storage(autoscaler, convert.OLD_AUTOSCALERS)
    return autoscaler


def _write_back_if_v1(autoscaler: Json, v2_form: Json) -> None:
    """Copy the changes in `v2_form` into a v1 object. A v2 object is its own v2 form."""
    if v2_form is not autoscaler:
        autoscaler.update(convert.from_storage(v2_form, convert.OLD_AUTOSCALERS))


def _scale_target_type(autoscaler: Json) -> tuple[str, str]:
    target = trees.dict_at(autoscaler, "spec.scaleTargetRef")
    return trees.text_at(target, "apiVersion"), trees.text_at(target, "kind")


def _validate_scale_target_group(autoscaler: Json) -> Causes:
    api_version, kind = _scale_target_type(autoscaler)
    group, _, _ = api_version.rpartition("/")
    if not group and kind != "ReplicationController":
        detail = "apiVersion must specify API group"
        yield checks.invalid("spec.scaleTargetRef.apiVersion", api_version, detail)


def _validate_reference(reference: Json, field: str) -> Causes:
    for key in ("kind", "name"):
        yield from checks.required_name(
            f"{field}.{key}", reference.get(key), names.path_segment_errors
        )
    api_version = reference.get("apiVersion") or ""
    if api_version.count("/") > 1:
        detail = f"unexpected GroupVersion string: {api_version}"
        yield checks.invalid(f"{field}.apiVersion", api_version, detail)


def _validate_metric(metric: Json, field: str) -> Causes:
    """Validate a metric, which must have exactly one source: the one that its type names."""
    metric_type = metric.get("type") or ""
    if not metric_type:
        yield checks.required(f"{field}.type", "must specify a metric source type")
    if metric_type not in METRIC_TYPES:
        yield checks.not_supported(f"{field}.type", metric_type, METRIC_TYPES)
    set_source_keys = [key for key in _SOURCE_KEYS if metric.get(key) is not None]
    if set_source_keys:
        first_key = set_source_keys[0]
        yield from _validate_source(first_key, metric[first_key], f"{field}.{first_key}")
    # For example, the type `ContainerResource` expects the field `containerResource`.
    expected_key = metric_type[:1].lower() + metric_type[1:] if metric_type in METRIC_TYPES else ""
    if expected_key and expected_key not in set_source_keys:
        detail = "must populate information for the given metric source"
        yield checks.required(f"{field}.{expected_key}", detail)
    if len(set_source_keys) <= 1:
        return
    for key in set_source_keys:
        if key != expected_key:
            detail = "must populate the given metric source only"
            yield checks.forbidden(f"{field}.{key}", detail)


def _validate_source(source_key: str, source: Json, field: str) -> Causes:
    if source_key == "object":
        described_object = trees.dict_at(source, "describedObject")
        yield from _validate_reference(described_object, f"{field}.describedObject")
    if source_key in ("object", "external", "pods"):
        name = trees.text_at(source, "metric.name")
        name_field = f"{field}.metric.name"
        if not name:
            yield checks.required(name_field, "must specify a metric name")
        else:
            yield from checks.named(name_field, name, names.path_segment_errors)
    else:
        yield from _validate_resource_source(source_key, source, field)
    target = trees.dict_at(source, "target")
    yield from _validate_metric_target(target, f"{field}.target")
    yield from _validate_target_amounts(source_key, target, f"{field}.target")


def _validate_target_amounts(source_key: str, target: Json, field: str) -> Causes:
    """Require a target to set the amounts that this kind of source needs."""
    has_value = target.get("value") is not None
    has_average = target.get("averageValue") is not None
    has_utilization = target.get("averageUtilization") is not None
    if source_key == "object":
        if not has_value and not has_average:
            detail = "must set either a target value or averageValue"
            yield checks.required(f"{field}.averageValue", detail)
    elif source_key == "external":
        if has_value and has_average:
            detail = "may not set both a target value for metric and a per-pod target"
            yield checks.forbidden(f"{field}.value", detail)
        elif not has_value and not has_average:
            detail = "must set either a target value for metric or a per-pod target"
            yield checks.required(f"{field}.averageValue", detail)
    elif source_key == "pods":
        if not has_average:
            detail = "must specify a positive target averageValue"
            yield checks.required(f"{field}.averageValue", detail)
    elif source_key in ("resource", "containerResource"):
        if has_utilization and has_average:
            detail = "may not set both a target raw value and a target utilization"
            yield checks.forbidden(f"{field}.averageValue", detail)
        elif not has_utilization and not has_average:
            detail = "must set either a target raw value or a target utilization"
            yield checks.required(f"{field}.averageUtilization", detail)


def _validate_resource_source(source_key: str, source: Json, field: str) -> Causes:
    is_container_metric = source_key == "containerResource"
    if not source.get("name"):
        yield checks.required(f"{field}.name", "must specify a resource name")
    elif is_container_metric:
        yield from validate_container_resource_name(source["name"], f"{field}.name")
    if is_container_metric and not source.get("container"):
        yield checks.required(f"{field}.container", "must specify a container")
    elif is_container_metric:
        yield from checks.named(
            f"{field}.container", source["container"], names.dns1123_label_errors
        )


def _validate_metric_target(target: Json, field: str) -> Causes:
    target_type = target.get("type") or ""
    utilization = target.get("averageUtilization")
    if not target_type:
        yield checks.required(f"{field}.type", "must specify a metric target type")
    if target_type not in _TARGET_TYPES:
        detail = "must be either Utilization, Value, or AverageValue"
        yield checks.invalid(f"{field}.type", target_type, detail)
    for key in ("value", "averageValue"):
        amount = target.get(key)
        if amount is not None and quantity.parse(amount) <= 0:
            yield checks.invalid(f"{field}.{key}", str(amount), "must be positive")
    if utilization is not None and utilization < 1:
        yield checks.invalid(f"{field}.averageUtilization", utilization, "must be greater than 0")


def _validate_scaling(scaling: Json, field: str) -> Causes:
    window_s = scaling.get("stabilizationWindowSeconds")
    select_policy = scaling.get("selectPolicy")
    if window_s is not None and window_s < 0:
        detail = "must be greater than or equal to zero"
        yield checks.invalid(f"{field}.stabilizationWindowSeconds", window_s, detail)
    if window_s is not None and window_s > _WINDOW_MAX_S:
        detail = f"must be less than or equal to {_WINDOW_MAX_S}"
        yield checks.invalid(f"{field}.stabilizationWindowSeconds", window_s, detail)
    if select_policy is not None and select_policy not in _SELECT_POLICIES:
        yield checks.not_supported(f"{field}.selectPolicy", select_policy, _SELECT_POLICIES)
    if not scaling.get("policies"):
        yield checks.required(f"{field}.policies", "must specify at least one Policy")
    for policy_field, policy in trees.indexed(scaling, "policies", base=f"{field}."):
        policy_type = policy.get("type") or ""
        period_s = policy.get("periodSeconds") or 0
        if policy_type not in _POLICY_TYPES:
            yield checks.not_supported(f"{policy_field}.type", policy_type, _POLICY_TYPES)
        yield from checks.positive(f"{policy_field}.value", policy.get("value") or 0)
        yield from checks.positive(f"{policy_field}.periodSeconds", period_s)
        if period_s > _PERIOD_MAX_S:
            detail = f"must be less than or equal to {_PERIOD_MAX_S}"
            yield checks.invalid(f"{policy_field}.periodSeconds", period_s, detail)
    tolerance = scaling.get("tolerance")
    if tolerance is not None and quantity.parse(tolerance) < 0:
        detail = "must be greater than or equal to 0"
        yield checks.invalid(f"{field}.tolerance", str(tolerance), detail)
