"""autoscaling.k8s.io/v1 VerticalPodAutoscaler (VPA) and its checkpoints.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/admission-controller/resource/vpa.
"""

from collections.abc import Mapping
from typing import Any, Final

from pybernetes.machinery import conditions, quantity
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes

DEFAULT_MODE: Final = "Recreate"
_RECOMMENDATIONS_PATH: Final = "status.recommendation.containerRecommendations"
_RESOLUTIONS: Final = {"cpu": ("0.001", "CPU"), "memory": ("1", "memory")}
"""For each resource, its smallest unit and its name in error messages."""


def _provided_cell(obj: Json) -> str:
    condition = conditions.get(trees.list_at(obj, "status.conditions"), "RecommendationProvided")
    return str((condition or {}).get("status") or "")


class VerticalPodAutoscalers(Strategy):
    """autoscaling.k8s.io/v1 VerticalPodAutoscaler, built in here but a CRD upstream."""

    allows_unqualified_finalizers = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.computed(
            "Mode",
            lambda obj: trees.text_at(obj, "spec.updatePolicy.updateMode"),
            "Update mode of the VPA.",
        ),
        cols.computed(
            "CPU", lambda obj: _recommendation_cell(obj, "cpu"), "Recommended CPU request."
        ),
        cols.computed(
            "Mem", lambda obj: _recommendation_cell(obj, "memory"), "Recommended memory request."
        ),
        cols.computed("Provided", _provided_cell, "Whether there is a recommendation."),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default the update mode to Recreate."""
        trees.ensure(obj, "spec").setdefault("updatePolicy", {"updateMode": DEFAULT_MODE})

    def validate(self, obj: Json) -> Causes:
        """Validate the update policy, recommenders and container policies."""
        spec = trees.dict_at(obj, "spec")
        update_policy = trees.dict_at(spec, "updatePolicy")
        if not update_policy.get("updateMode"):
            detail = "updateMode is required if UpdatePolicy is used"
            yield checks.required("spec.updatePolicy.updateMode", detail)
        min_replicas = update_policy.get("minReplicas")
        if min_replicas is not None and min_replicas <= 0:
            detail = f"minReplicas has to be positive, got {min_replicas}"
            yield checks.invalid("spec.updatePolicy.minReplicas", min_replicas, detail)
        if len(trees.list_at(spec, "recommenders")) > 1:
            detail = "shouldn't specify more than one recommenders"
            yield checks.invalid("spec.recommenders", len(spec["recommenders"]), detail)
        for path, container_policy in trees.indexed(
            spec, "resourcePolicy.containerPolicies", base="spec."
        ):
            yield from _validate_container_policy(container_policy, path)


class Checkpoints(Strategy):
    """autoscaling.k8s.io/v1 VerticalPodAutoscalerCheckpoint."""

    allows_unqualified_finalizers = True
    has_generation = True
    columns = (cols.NAME, cols.AGE)


def _validate_container_policy(container_policy: Json, field: str) -> Causes:
    if not container_policy.get("containerName"):
        detail = "containerPolicies.ContainerName is required"
        yield checks.required(f"{field}.containerName", detail)
    min_allowed = trees.dict_at(container_policy, "minAllowed")
    max_allowed = trees.dict_at(container_policy, "maxAllowed")
    for name, amount in min_allowed.items():
        if name in max_allowed and quantity.parse(max_allowed[name]) < quantity.parse(amount):
            detail = f"max resource for {name} is lower than min"
            yield checks.invalid(f"{field}.maxAllowed[{name}]", str(max_allowed[name]), detail)
    for member, allowed in (("minAllowed", min_allowed), ("maxAllowed", max_allowed)):
        yield from _validate_resolution(allowed, f"{field}.{member}")
    if (
        container_policy.get("mode") == "Off"
        and container_policy.get("controlledValues") == "RequestsAndLimits"
    ):
        detail = "controlledValues shouldn't be specified if container scaling mode is off"
        yield checks.invalid(
            f"{field}.controlledValues", container_policy["controlledValues"], detail
        )


def _validate_resolution(amounts: Mapping[str, Any], field: str) -> Causes:
    for name, (resolution, name_in_error) in _RESOLUTIONS.items():
        if name in amounts and quantity.parse(amounts[name]) % quantity.parse(resolution):
            unit = "milli CPUs" if name == "cpu" else "bytes"
            detail = f"{name_in_error} [{amounts[name]}] must be a whole number of {unit}"
            yield checks.invalid(f"{field}[{name}]", str(amounts[name]), detail)


def _recommendation_cell(obj: Json, resource: str) -> str:
    recommendations = trees.list_at(obj, _RECOMMENDATIONS_PATH)
    if not recommendations:
        return ""
    return str(trees.dict_at(recommendations[0], "target").get(resource) or "")
