"""Validation shared by the workload kinds.

These are Deployments, ReplicaSets, StatefulSets, DaemonSets and ReplicationControllers.

Source: Kubernetes pkg/apis/apps/validation/validation.go.
"""

from collections.abc import Mapping
from typing import Any

from pybernetes.machinery import intstr, labels
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .podspec import validate_template

SELECTOR_MISMATCH_DETAIL = "`selector` does not match template `labels`"
_PERCENT_MAX = 100
_COUNTS_NOT_LIMITED_BY_REPLICAS = (
    "unavailableReplicas",
    "terminatingReplicas",
    "observedGeneration",
    "collisionCount",
)


def validate_selector(obj: Json, kind_in_error: str) -> Causes:
    """Require a valid, non-empty selector."""
    selector = trees.at(obj, "spec.selector")
    if selector is None:
        yield checks.required("spec.selector")
    else:
        yield from checks.label_selector("spec.selector", selector)
        yield from forbid_empty_selector(selector, kind_in_error)


def forbid_empty_selector(selector: Json, kind_in_error: str) -> Causes:
    """Reject an empty selector."""
    if not selector.get("matchLabels") and not selector.get("matchExpressions"):
        yield checks.invalid(
            "spec.selector", selector, f"empty selector is invalid for {kind_in_error}"
        )


def validate_selected_template(
    obj: Json, kind_in_error: str, *, invalid_selector_detail: str = "invalid label selector"
) -> Causes:
    """Require a valid pod template that matches the selector and has restartPolicy Always.

    If the selector is invalid, only that is reported, with `invalid_selector_detail`.
    """
    selector = trees.at(obj, "spec.selector")
    is_match = selector_matches(selector, template_labels(obj))
    if is_match is None:
        yield checks.invalid("spec.selector", selector, invalid_selector_detail)
        return
    if not is_match:
        yield selector_mismatch(obj)
    template = trees.dict_at(obj, "spec.template")
    yield from validate_template(template, "spec.template")
    yield from validate_long_running(template, kind_in_error)


def validate_long_running(template: Json, kind_in_error: str) -> Causes:
    """Require restartPolicy Always, and forbid activeDeadlineSeconds."""
    spec = trees.dict_at(template, "spec")
    field = "spec.template.spec"
    if spec.get("restartPolicy") != "Always":
        policy = spec.get("restartPolicy") or ""
        yield checks.not_supported(f"{field}.restartPolicy", policy, ("Always",))
    if spec.get("activeDeadlineSeconds") is not None:
        detail = f"activeDeadlineSeconds in {kind_in_error} is not Supported"
        yield checks.forbidden(f"{field}.activeDeadlineSeconds", detail)


def selector_mismatch(obj: Json) -> Cause:
    """Return the error for template labels that do not match the selector."""
    value = template_labels(obj) or None
    return checks.invalid("spec.template.metadata.labels", value, SELECTOR_MISMATCH_DETAIL)


def template_labels(obj: Json) -> dict[str, str]:
    """Return the labels that the workload's pods get."""
    return trees.dict_at(obj, "spec.template.metadata.labels")


def default_labels(obj: Json) -> None:
    """Give an object without labels those of its pod template.

    As in Kubernetes, the object and its template then share one dictionary. So a Job also gets the
    labels that are later generated for its pods. An object that has no name yet, because it uses
    generateName, gets a copy instead.
    """
    pod_labels = template_labels(obj)
    if pod_labels and not trees.labels_of(obj):
        metadata = trees.ensure(obj, "metadata")
        metadata["labels"] = pod_labels if trees.name_of(obj) else dict(pod_labels)


def default_labels_unless_deleted(obj: Json) -> None:
    """Default an updated object's labels, unless the update deletes the object.

    `default` could not do so if the body of a status update had no template. Kubernetes defaults
    the labels when it next reads the object, which it never does once the last finalizer is gone.
    """
    if trees.list_at(obj, "metadata.finalizers") or not trees.at(obj, "metadata.deletionTimestamp"):
        default_labels(obj)


def require_non_negative(obj: Json, *spec_keys: str) -> Causes:
    """Require these fields of the spec to be non-negative, if they are set."""
    for key in spec_keys:
        yield from checks.at_least(f"spec.{key}", trees.at(obj, f"spec.{key}"), 0)


def validate_int_or_percent(
    field: str, value: Any, *, limit_to_100_percent: bool = False
) -> Causes:
    """Require a non-negative integer or a percentage."""
    if isinstance(value, str):
        try:
            intstr.percent(value)
        except ValueError:
            yield checks.invalid(
                field,
                value,
                "a valid percent string must be a numeric string followed by an ending '%' "
                "(e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')",
            )
            return
    else:
        yield from checks.at_least(field, value, 0)
    if limit_to_100_percent:
        yield from at_most_100_percent(field, value)


def at_most_100_percent(field: str, value: Any) -> Causes:
    """Reject a percentage above 100%."""
    if isinstance(value, str) and _percent_or_zero(value) > _PERCENT_MAX:
        yield checks.invalid(field, value, f"must not be greater than {_PERCENT_MAX}%")


def _percent_or_zero(value: str) -> int:
    try:
        return intstr.percent(value)
    except ValueError:  # already reported
        return 0


def is_zero_or_malformed(value: Any) -> bool:
    """Return whether an integer or percentage is zero; as in Kubernetes, True if malformed."""
    if not isinstance(value, str):
        return bool(value == 0)
    digits = value.removesuffix("%")
    return not digits.isdecimal() or int(digits) == 0


def ready_cell(obj: Json) -> str:
    """Return `ready/desired` replicas."""
    desired = trees.int_at(obj, "spec.replicas")
    return f"{trees.int_at(obj, 'status.readyReplicas')}/{desired}"


def selector_matches(
    selector: Mapping[str, Any] | None, label_map: Mapping[str, str]
) -> bool | None:
    """Return whether a selector matches labels (False if unset), or None if it is invalid."""
    if selector is None:
        return False
    if any(checks.label_selector("", selector)):
        return None
    try:
        return labels.from_label_selector(selector).matches(label_map)
    except BadRequest:
        return None


def validate_collision_count(new: Json, old: Json) -> Causes:
    """Forbid decreasing or removing status.collisionCount."""
    field = "status.collisionCount"
    new_count = trees.at(new, field)
    old_count = trees.at(old, field)
    if old_count is not None and (new_count is None or new_count < old_count):
        yield checks.invalid(field, new_count or 0, "cannot be decremented")


def validate_status_counts(
    status: Json, *limited_by_replicas: str, ready_name_in_error: str = ""
) -> Causes:
    """Require status counts to be non-negative, and some of them to be at most status.replicas.

    With `ready_name_in_error`, availableReplicas must not exceed readyReplicas either.
    """
    for name in ("replicas", *limited_by_replicas, *_COUNTS_NOT_LIMITED_BY_REPLICAS):
        yield from checks.at_least(f"status.{name}", status.get(name), 0)
    replicas = status.get("replicas") or 0
    for name in limited_by_replicas:
        if (status.get(name) or 0) > replicas:
            detail = "cannot be greater than status.replicas"
            yield checks.invalid(f"status.{name}", status.get(name) or 0, detail)
    available = status.get("availableReplicas") or 0
    if ready_name_in_error and available > (status.get("readyReplicas") or 0):
        detail = f"cannot be greater than {ready_name_in_error}"
        yield checks.invalid("status.availableReplicas", available, detail)
