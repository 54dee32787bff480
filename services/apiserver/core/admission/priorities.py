"""Resolves a pod's priority from PriorityClasses.

Source: Kubernetes plugin/pkg/admission/priority.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import trees

PREEMPTING: Final = "PreemptLowerPriority"


@dataclass(frozen=True, slots=True)
class PriorityClass:
    """The PriorityClass fields that are copied to pods."""

    name: str = ""
    value: int = 0
    preemption_policy: str | None = PREEMPTING


@dataclass(frozen=True, slots=True)
class PriorityClasses:
    """All PriorityClasses of the cluster."""

    by_name: Mapping[str, PriorityClass]
    default: PriorityClass | None
    """The globalDefault class with the lowest value, for pods without a priorityClassName."""


def classes(found: Iterable[Json]) -> PriorityClasses:
    """Index PriorityClass objects by name and pick the default."""
    by_name, defaults = {}, []
    for tree in found:
        policy = tree.get("preemptionPolicy")
        name = trees.name_of(tree)
        by_name[name] = PriorityClass(name, trees.count(tree, "value"), policy)
        if tree.get("globalDefault"):
            defaults.append(by_name[name])
    return PriorityClasses(by_name, min(defaults, key=lambda each: each.value, default=None))


def settle(spec: Json, found: PriorityClass) -> str:
    """Set a pod's priority from its class. Return the reason for rejection, or ""."""
    given = spec.get("priority")
    if given is not None and given != found.value:
        return (
            f"the integer value of priority ({given}) must not be provided in pod spec; priority "
            f"admission controller computed {found.value} from the given PriorityClass name"
        )
    policy = spec.get("preemptionPolicy")
    if found.preemption_policy and policy is not None and policy != found.preemption_policy:
        return (
            f"the string value of PreemptionPolicy ({policy}) must not be provided in pod spec; "
            f"priority admission controller computed {found.preemption_policy} from the given "
            "PriorityClass name"
        )
    if found.name:
        spec["priorityClassName"] = found.name
    spec["priority"] = found.value
    if found.preemption_policy:
        spec["preemptionPolicy"] = found.preemption_policy
    return ""
