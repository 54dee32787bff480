"""policy/v1 PodDisruptionBudget (PDB).

Source: Kubernetes pkg/registry/policy, pkg/apis/policy/validation.
"""

from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks, condition_rules
from ..rules.checks import Causes
from . import workloads

_EVICTION_POLICIES: Final = ("AlwaysAllow", "IfHealthyBudget")
_COUNTS: Final = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")


class PodDisruptionBudgets(Strategy):
    """How the API server validates PDBs, and their columns in `kubectl get`."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_status = True
    has_generation = True
    needs_resource_version = True
    name_rule = staticmethod(names.path_segment_errors)
    columns = (
        cols.NAME,
        cols.computed(
            "Min Available",
            lambda obj: _budget_cell(obj, "minAvailable"),
            "Pods that must remain available.",
        ),
        cols.computed(
            "Max Unavailable",
            lambda obj: _budget_cell(obj, "maxUnavailable"),
            "Pods that may be unavailable.",
        ),
        cols.number("Allowed Disruptions", "status.disruptionsAllowed"),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Allow only one of minAvailable and maxUnavailable, as a valid number or percentage."""
        spec = trees.dict_at(obj, "spec")
        min_available = spec.get("minAvailable")
        max_unavailable = spec.get("maxUnavailable")
        if min_available is not None and max_unavailable is not None:
            # Kubernetes' message shows the spec with the field names of its Go type.
            value = {
                "MinAvailable": min_available,
                "Selector": spec.get("selector"),
                "MaxUnavailable": max_unavailable,
                "UnhealthyPodEvictionPolicy": spec.get("unhealthyPodEvictionPolicy"),
            }
            yield checks.invalid(
                "spec", value, "minAvailable and maxUnavailable cannot be both set"
            )
        yield from workloads.validate_int_or_percent(
            "spec.minAvailable", min_available, limit_to_100_percent=True
        )
        yield from workloads.validate_int_or_percent(
            "spec.maxUnavailable", max_unavailable, limit_to_100_percent=True
        )
        yield from checks.label_selector("spec.selector", spec.get("selector"))
        policy = spec.get("unhealthyPodEvictionPolicy")
        yield from checks.unset_or_one_of(
            "spec.unhealthyPodEvictionPolicy", policy, _EVICTION_POLICIES
        )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the conditions and pod counts of a status update."""
        if subresource == "status":
            status = trees.dict_at(new, "status")
            yield from condition_rules.conditions("status.conditions", status.get("conditions"))
            for key in _COUNTS:
                yield from checks.at_least(f"status.{key}", status.get(key), 0)


def _budget_cell(obj: Json, key: str) -> str:
    value = trees.at(obj, f"spec.{key}")
    return "N/A" if value is None else str(value)
