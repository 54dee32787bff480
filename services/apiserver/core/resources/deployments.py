"""apps/v1 Deployment. Source: Kubernetes pkg/registry/apps/deployment, pkg/apis/apps."""

from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context
from ..rules import checks
from ..rules.checks import Causes
from . import workloads
from .podspec import default_template
from .rollbacks import Workloads

_DEFAULT_PERCENT = "25%"
_STRATEGY_TYPES = ("Recreate", "RollingUpdate")


class Deployments(Workloads):
    """apps/v1 Deployment."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    status_preserves = ("labels",)
    columns = (
        cols.NAME,
        cols.computed("Ready", workloads.ready_cell, "Ready replicas out of desired replicas."),
        cols.number("Up-to-date", "status.updatedReplicas", type="string"),
        cols.number("Available", "status.availableReplicas", type="string"),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
        cols.of_selector("spec.selector"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template and the rolling update's maxUnavailable and maxSurge."""
        default_template(obj)
        strategy = trees.ensure(trees.ensure(obj, "spec"), "strategy")
        if strategy.setdefault("type", "RollingUpdate") == "RollingUpdate":
            rolling = trees.ensure(strategy, "rollingUpdate")
            rolling.setdefault("maxUnavailable", _DEFAULT_PERCENT)
            rolling.setdefault("maxSurge", _DEFAULT_PERCENT)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Also bump the generation if annotations change: rollouts copy them to ReplicaSets."""
        super().prepare_for_update(new, old, ctx)
        generation = trees.int_at(old, "metadata.generation")
        if not ctx.subresource and trees.annotations_of(new) != trees.annotations_of(old):
            new["metadata"]["generation"] = generation + 1

    def validate(self, obj: Json) -> Causes:
        yield from workloads.require_non_negative(obj, "replicas")
        yield from workloads.validate_selector(obj, kind_in_error="deployment")
        yield from workloads.validate_selected_template(obj, kind_in_error="ReplicaSet")
        yield from _validate_strategy(trees.dict_at(obj, "spec.strategy"), "spec.strategy")
        yield from workloads.require_non_negative(
            obj, "minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"
        )
        deadline = trees.at(obj, "spec.progressDeadlineSeconds")
        if deadline is not None and deadline <= trees.int_at(obj, "spec.minReadySeconds"):
            yield checks.invalid(
                "spec.progressDeadlineSeconds", deadline, "must be greater than minReadySeconds"
            )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The selector is immutable; a status update must have consistent replica counts."""
        if subresource == "status":
            counts = ("updatedReplicas", "readyReplicas", "availableReplicas")
            status = trees.dict_at(new, "status")
            yield from workloads.validate_status_counts(
                status, *counts, ready_name_in_error="readyReplicas"
            )
            yield from workloads.validate_collision_count(new, old)
            return
        yield from checks.immutable(
            "spec.selector", trees.at(new, "spec.selector"), trees.at(old, "spec.selector")
        )


def _validate_strategy(strategy: Json, field: str) -> Causes:
    strategy_type = strategy.get("type")
    rolling = strategy.get("rollingUpdate")
    if strategy_type not in _STRATEGY_TYPES:
        strategy_in_go_form = {"Type": strategy_type or "", "RollingUpdate": rolling}
        yield checks.not_supported(field, strategy_in_go_form, _STRATEGY_TYPES)
    elif strategy_type == "Recreate":
        if rolling is not None:
            detail = "may not be specified when strategy `type` is 'Recreate'"
            yield checks.forbidden(f"{field}.rollingUpdate", detail)
    else:
        unavailable = trees.at(rolling, "maxUnavailable") or 0
        surge = trees.at(rolling, "maxSurge") or 0
        unavailable_field = f"{field}.rollingUpdate.maxUnavailable"
        yield from workloads.validate_int_or_percent(unavailable_field, unavailable)
        yield from workloads.validate_int_or_percent(f"{field}.rollingUpdate.maxSurge", surge)
        if workloads.is_zero_or_malformed(unavailable) and workloads.is_zero_or_malformed(surge):
            yield checks.invalid(
                unavailable_field, unavailable, "may not be 0 when `maxSurge` is 0"
            )
        yield from workloads.at_most_100_percent(unavailable_field, unavailable)
