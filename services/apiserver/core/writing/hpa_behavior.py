"""An HPA's `behavior`: its defaults, and its form in an annotation of autoscaling/v1.

Source: Kubernetes pkg/apis/autoscaling/v2/defaults.go, pkg/apis/autoscaling/v1/conversion.go.
"""

import copy
from typing import Any, Final

from pybernetes.machinery.resource import Json

_ALL_PODS: Final = {"type": "Percent", "value": 100, "periodSeconds": 15}
_DEFAULTS: Final[Json] = {
    "scaleUp": {
        "stabilizationWindowSeconds": 0,
        "selectPolicy": "Max",
        "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}, _ALL_PODS],
    },
    "scaleDown": {"selectPolicy": "Max", "policies": [_ALL_PODS]},
}
_POLICY: Final = dict.fromkeys(("type", "value", "periodSeconds"))
_RULES: Final = {
    "stabilizationWindowSeconds": None,
    "selectPolicy": None,
    "policies": _POLICY,
    "tolerance": None,
}
_FIELDS: Final = {"scaleUp": _RULES, "scaleDown": _RULES}
"""The fields of a behavior, in Go's order.

Each maps to its subfields, or to None if it has none.
"""


def with_defaults(behavior: Json) -> Json:
    """Return a behavior in which `scaleUp` and `scaleDown` both exist and have their defaults."""
    return {key: copy.deepcopy(rules) | behavior.get(key, {}) for key, rules in _DEFAULTS.items()}


def to_v1(value: Any, fields: Any = _FIELDS) -> Any:
    """Convert a behavior to the annotation's form, which has every field under its Go name.

    `fields` is the part of `_FIELDS` that describes `value`.
    """
    if fields and isinstance(value, list):
        return [to_v1(item, fields) for item in value]
    if not fields or not isinstance(value, dict):
        return value
    return {key[0].upper() + key[1:]: to_v1(value.get(key), fields[key]) for key in fields}


def to_v2(value: Any, fields: Any = _FIELDS) -> Any:
    """Convert the annotation's form back to a behavior. The case of field names is ignored."""
    if fields and isinstance(value, list):
        return [to_v2(item, fields) for item in value]
    if not fields or not isinstance(value, dict):
        return value
    members = {key.lower(): member for key, member in value.items() if member is not None}
    return {
        key: to_v2(members[key.lower()], fields[key]) for key in fields if key.lower() in members
    }
