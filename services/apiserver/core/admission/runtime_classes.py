"""Applies a RuntimeClass to a pod: overhead and scheduling constraints.

Source: Kubernetes plugin/pkg/admission/runtimeclass.
"""

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json

from .. import trees
from . import tolerations

_MISMATCH = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"


def complete(spec: Json, runtime_class: Json) -> str:
    """Merge a RuntimeClass into a pod spec. Return the reason for rejection, or ""."""
    if runtime_class.get("overhead") is not None:
        fixed = trees.dict_at(runtime_class, "overhead.podFixed")
        if spec.get("overhead") and not quantity.are_equal(fixed, spec["overhead"]):
            return _MISMATCH
        spec["overhead"] = dict(fixed)
    if runtime_class.get("scheduling") is None:
        return ""
    selector = dict(trees.dict_at(spec, "nodeSelector"))
    for key, value in sorted(trees.dict_at(runtime_class, "scheduling.nodeSelector").items()):
        if selector.setdefault(key, value) != value:
            return (
                f"conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; "
                f"pod.spec.nodeSelector[{key}] = {selector[key]}"
            )
    if selector:
        spec["nodeSelector"] = selector
    class_tolerations = trees.list_at(runtime_class, "scheduling.tolerations")
    if merged := tolerations.merged(trees.list_at(spec, "tolerations"), class_tolerations):
        spec["tolerations"] = merged
    return ""


def fault(spec: Json, runtime_class: Json | None) -> str:
    """Validate a pod's overhead against its RuntimeClass. Return the error, or ""."""
    overhead = spec.get("overhead")
    if runtime_class is not None and runtime_class.get("overhead") is not None:
        fixed = trees.dict_at(runtime_class, "overhead.podFixed")
        return "" if quantity.are_equal(fixed, overhead or {}) else _MISMATCH
    if overhead is not None:
        return "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"
    return ""
