"""policy/v1 PodDisruptionBudget (PDB).

Source: Kubernetes pkg/registry/policy, pkg/apis/policy/validation.
"""

from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import Strategy
from ..rules import checks, condition_rules
from ..rules.checks import Causes
from ..tables import columns as cols
from . import workloads

_EVICTION_POLICIES: Final = ("AlwaysAllow", "IfHealthyBudget")
_COUNTS: Final = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")


class PodDisruptionBudgets(Strategy):
    """policy/v1 PodDisruptionBudget."""

    says_all = True
    has_status = True
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.made(
            "Min Available",
            lambda obj: _share(obj, "minAvailable"),
            "Pods that must remain available.",
        ),
        cols.made(
            "Max Unavailable",
            lambda obj: _share(obj, "maxUnavailable"),
            "Pods that may be unavailable.",
        ),
        cols.number("Allowed Disruptions", "status.disruptionsAllowed"),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Allow only one of minAvailable and maxUnavailable, as a valid number or percentage."""
        spec = trees.members(obj, "spec")
        least, most = spec.get("minAvailable"), spec.get("maxUnavailable")
        if least is not None and most is not None:
            given = {
                "MinAvailable": least,
                "Selector": spec.get("selector"),
                "MaxUnavailable": most,
                "UnhealthyPodEvictionPolicy": spec.get("unhealthyPodEvictionPolicy"),
            }
            yield checks.invalid(
                "spec", given, "minAvailable and maxUnavailable cannot be both set"
            )
        yield from workloads.validate_share("spec.minAvailable", least, at_most_all=True)
        yield from workloads.validate_share("spec.maxUnavailable", most, at_most_all=True)
        yield from checks.label_selector("spec.selector", spec.get("selector"))
        policy = spec.get("unhealthyPodEvictionPolicy")
        yield from checks.one_of("spec.unhealthyPodEvictionPolicy", policy, _EVICTION_POLICIES)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the conditions and pod counts of a status update."""
        if subresource == "status":
            status = trees.members(new, "status")
            yield from condition_rules.conditions("status.conditions", status.get("conditions"))
            for key in _COUNTS:
                yield from checks.at_least(f"status.{key}", status.get(key), 0)


def _share(obj: Json, key: str) -> str:
    found = trees.at(obj, f"spec.{key}")
    return "N/A" if found is None else str(found)
