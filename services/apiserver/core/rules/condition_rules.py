"""Validation of status conditions.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/validation/validation.go.
"""

from typing import Any, Final

from pybernetes.machinery import names

from . import checks
from .checks import Causes

REASON_BYTES_MAX: Final = 1024
MESSAGE_BYTES_MAX: Final = 32 * 1024
STATUSES: Final = ("False", "True", "Unknown")


def conditions(field: str, items: list[Any] | None, *, is_declarative: bool = False) -> Causes:
    """Validate metav1.Conditions: unique types, a status, lastTransitionTime and reason.

    `is_declarative` words the errors as Kubernetes' declarative validation does, from 1.37 on. It
    changes only messages and field paths: both modes accept the same conditions.
    """
    required_detail = "" if is_declarative else "must be set"
    seen: set[str] = set()
    for index, condition in enumerate(items or ()):
        path = f"{field}[{index}]"
        type_ = condition.get("type") or ""
        if type_ in seen:
            yield checks.duplicate(path if is_declarative else f"{path}.type", type_)
        seen.add(type_)
        if is_declarative and not type_:
            yield checks.required(f"{path}.type", "is required")
        else:
            yield from checks.named(f"{path}.type", type_, names.qualified_name_errors)
        if is_declarative and not condition.get("status"):
            yield checks.required(f"{path}.status")
        elif condition.get("status") not in STATUSES:
            yield checks.not_supported(f"{path}.status", condition.get("status") or "", STATUSES)
        generation = condition.get("observedGeneration") or 0
        if generation < 0:
            detail = "must be greater than or equal to zero"
            yield checks.invalid(f"{path}.observedGeneration", generation, detail)
        if not condition.get("lastTransitionTime"):
            yield checks.required(f"{path}.lastTransitionTime", required_detail)
        if reason := condition.get("reason"):
            yield from checks.named(f"{path}.reason", reason, names.condition_reason_errors)
            yield from checks.at_most_bytes(f"{path}.reason", reason, REASON_BYTES_MAX)
        else:
            yield checks.required(f"{path}.reason", required_detail)
        message = condition.get("message") or ""
        yield from checks.at_most_bytes(f"{path}.message", message, MESSAGE_BYTES_MAX)
