"""Resolves a pod's priority from PriorityClasses.

Source: Kubernetes plugin/pkg/admission/priority.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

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


def classes(objects: Iterable[Json]) -> PriorityClasses:
    """Index PriorityClass objects by name and pick the default."""
    by_name = {}
    defaults = []
    for tree in objects:
        policy = tree.get("preemptionPolicy")
        name = trees.name_of(tree)
        by_name[name] = PriorityClass(name, trees.int_at(tree, "value"), policy)
        if tree.get("globalDefault"):
            defaults.append(by_name[name])
    default = min(defaults, key=lambda priority_class: priority_class.value, default=None)
    return PriorityClasses(by_name, default)


def set_priority(spec: Json, resolved: PriorityClass) -> str:
    """Set a pod's priority from its class. Return the reason for rejection, or ""."""
    current = spec.get("priority")
    if current is not None and current != resolved.value:
        return (
            f"the integer value of priority ({current}) must not be provided in pod spec; priority "
            f"admission controller computed {resolved.value} from the given PriorityClass name"
        )
    policy = spec.get("preemptionPolicy")
    if resolved.preemption_policy and policy is not None and policy != resolved.preemption_policy:
        return (
            f"the string value of PreemptionPolicy ({policy}) must not be provided in pod spec; "
            f"priority admission controller computed {resolved.preemption_policy} from the given "
            "PriorityClass name"
        )
    if resolved.name:
        spec["priorityClassName"] = resolved.name
    spec["priority"] = resolved.value
    if resolved.preemption_policy:
        spec["preemptionPolicy"] = resolved.preemption_policy
    return ""
