"""Validation of pod updates: the few mutable fields of the spec.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodUpdate).
"""

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, diffs
from ..rules.checks import Causes
from .pod_annotations import validate_annotation_update
from .scheduling import REQUIRED

_IMMUTABLE_SPEC = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


def validate_pod_update(new: Json, old: Json) -> Causes:
    """Forbid changes to a pod's immutable spec fields and annotations."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    after = trees.members(new, "spec")
    before = trees.members(old, "spec")
    if after == before:
        return
    for list_name in ("containers", "initContainers"):
        if len(trees.items(after, list_name)) != len(trees.items(before, list_name)):
            text = "pod updates may not add or remove containers"
            yield checks.forbidden(f"spec.{list_name}", text)
            return
    errors = list(_deadline_faults(after, before))
    yield from errors
    if errors and after.get("activeDeadlineSeconds") is not None:
        return
    yield from _toleration_faults(after, before)
    yield from _gate_faults(after, before)
    new_spec = _comparable(after)
    old_spec = _comparable(before)
    if before.get("schedulingGates"):
        yield from _selection_faults(new_spec, old_spec)
    if new_spec != old_spec:
        yield checks.forbidden("spec", f"{_IMMUTABLE_SPEC}\n{diffs.unified(old_spec, new_spec)}")


def _comparable(spec: Json) -> Json:
    """Return the spec without its mutable fields, which are validated separately."""
    rest = trees.without(spec, "activeDeadlineSeconds", "tolerations", "schedulingGates")
    if rest.get("terminationGracePeriodSeconds", 0) < 0:
        rest["terminationGracePeriodSeconds"] = 1
    for list_name in ("containers", "initContainers"):
        if list_name in rest:
            rest[list_name] = [trees.without(container, "image") for container in rest[list_name]]
    return rest


def _deadline_faults(after: Json, before: Json) -> Causes:
    field = "spec.activeDeadlineSeconds"
    key = "activeDeadlineSeconds"
    new = after.get(key)
    old = before.get(key)
    if old is not None and new is None:
        yield checks.invalid(field, None, "must not update from a positive integer to nil value")
    elif old is not None and new > old:
        yield checks.invalid(field, new, "must be less than or equal to previous value")


def _toleration_faults(after: Json, before: Json) -> Causes:
    new_tolerations = [
        trees.without(new_toleration, "tolerationSeconds")
        for new_toleration in after.get("tolerations") or ()
    ]
    for toleration in trees.items(before, "tolerations"):
        if trees.without(toleration, "tolerationSeconds") not in new_tolerations:
            yield checks.forbidden(
                "spec.tolerations",
                "existing toleration can not be modified except its tolerationSeconds",
            )
            return


def _gate_faults(after: Json, before: Json) -> Causes:
    old_gates = {gate.get("name") for gate in trees.items(before, "schedulingGates")}
    for path, gate in trees.indexed(after, "schedulingGates", "spec."):
        name = gate.get("name") or ""
        if name not in old_gates:
            text = f"only deletion is allowed, but found new scheduling gate '{name}'"
            yield checks.forbidden(f"{path}.name", text)


def _selection_faults(after: Json, before: Json) -> Causes:
    """While a pod is gated, allow nodeSelector and nodeAffinity only to become stricter.

    Removes these fields from both specs, in place.
    """
    new = after.pop("nodeSelector", None) or {}
    old = before.pop("nodeSelector", None) or {}
    if not old.items() <= new.items():
        text = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        yield checks.invalid("spec.nodeSelector", new, text)
    new_affinity, old_affinity = (dict(trees.members(spec, "affinity")) for spec in (after, before))
    new_node_affinity, old_node_affinity = (
        affinity.pop("nodeAffinity", None) for affinity in (new_affinity, old_affinity)
    )
    if new_node_affinity == old_node_affinity:
        return
    for spec, rest in ((after, new_affinity), (before, old_affinity)):
        spec["affinity"] = rest
    field = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    new_terms, terms = (
        trees.items(affinity, f"{REQUIRED}.nodeSelectorTerms")
        for affinity in (new_node_affinity, old_node_affinity)
    )
    if terms and len(terms) != len(new_terms):
        text = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        yield checks.invalid(field, new_terms, text)
        return
    for index, term in enumerate(terms):
        if not _only_adds(new_terms[index], term):
            text = "only additions are allowed (no mutations or deletions)"
            yield checks.invalid(f"{field}[{index}]", new_terms[index], text)


def _only_adds(new: Json, old: Json) -> bool:
    keys = ("matchExpressions", "matchFields")
    if not any(old.get(key) for key in keys):
        return not any(new.get(key) for key in keys)
    return all(
        trees.items(new, key)[: len(trees.items(old, key))] == trees.items(old, key) for key in keys
    )
