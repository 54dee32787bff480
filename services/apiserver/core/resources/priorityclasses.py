"""scheduling.k8s.io/v1 PriorityClass.

Source: Kubernetes pkg/registry/scheduling/priorityclass, pkg/apis/scheduling/validation.
"""

from typing import Final

from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes

USER_PRIORITY_MAX: Final = 1_000_000_000
SYSTEM_PRIORITIES: Final = {
    "system-cluster-critical": 2_000_000_000,
    "system-node-critical": 2_000_001_000,
}
"""The reserved system classes and their values."""

_SYSTEM_PREFIX: Final = "system-"
_PREEMPTION_POLICIES: Final = ("PreemptLowerPriority", "Never")


class PriorityClasses(Strategy):
    """scheduling.k8s.io/v1 PriorityClass."""

    skips_schema_validation = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.number("Value", "value"),
        cols.at("Global-Default", "globalDefault", default=False, type="boolean"),
        cols.AGE,
        cols.at("PreemptionPolicy", "preemptionPolicy"),
    )

    def desired_state(self, obj: Json) -> Json:
        """Return {}, so that no change increments `metadata.generation`."""
        return {}

    def validate_create(self, obj: Json) -> Causes:
        """Reserve the `system-` prefix and the highest values for the system classes."""
        name = trees.name_of(obj)
        value = trees.int_at(obj, "value")
        if name.startswith(_SYSTEM_PREFIX):
            if fault := _system_class_error(name, value, is_default=bool(obj.get("globalDefault"))):
                detail = (
                    f"priority class names with '{_SYSTEM_PREFIX}' prefix are reserved for system "
                    f"use only. error: {fault}"
                )
                yield checks.forbidden("metadata.name", detail)
        elif value > USER_PRIORITY_MAX:
            detail = f"maximum allowed value of a user defined priority is {USER_PRIORITY_MAX}"
            yield checks.forbidden("value", detail)
        if obj.get("preemptionPolicy") is not None:
            policy = obj["preemptionPolicy"]
            yield from checks.required_one_of("preemptionPolicy", policy, _PREEMPTION_POLICIES)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The value and preemptionPolicy are immutable."""
        if trees.int_at(new, "value") != trees.int_at(old, "value"):
            yield checks.forbidden("value", "may not be changed in an update.")
        key = "preemptionPolicy"
        yield from checks.immutable(key, new.get(key), old.get(key))


def _system_class_error(name: str, value: int, *, is_default: bool) -> str:
    """Return why a PriorityClass is not one of the system classes, or "" if it is."""
    expected = SYSTEM_PRIORITIES.get(name)
    if expected is None:
        return f"{name} is not a known system priority class"
    if value != expected:
        return f"value of {name} PriorityClass must be {expected}"
    return f"globalDefault of {name} PriorityClass must be false" if is_default else ""
