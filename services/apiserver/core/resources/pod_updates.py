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
    errors = list(_validate_deadline(after, before))
    yield from errors
    # As in Kubernetes, an increased deadline ends the validation, but a removed one does not.
    if errors and after.get("activeDeadlineSeconds") is not None:
        return
    yield from _validate_tolerations(after, before)
    yield from _validate_gates(after, before)
    new_spec = _immutable_part(after)
    old_spec = _immutable_part(before)
    if before.get("schedulingGates"):
        # This also removes nodeSelector and a changed nodeAffinity from both specs.
        yield from _validate_node_selection(new_spec, old_spec)
    if new_spec != old_spec:
        yield checks.forbidden("spec", f"{_IMMUTABLE_SPEC}\n{diffs.unified(old_spec, new_spec)}")


def _immutable_part(spec: Json) -> Json:
    """Return the spec without its mutable fields, which are validated separately."""
    rest = trees.without(spec, "activeDeadlineSeconds", "tolerations", "schedulingGates")
    # A negative grace period may be changed to 1, so the two compare as equal.
    if rest.get("terminationGracePeriodSeconds", 0) < 0:
        rest["terminationGracePeriodSeconds"] = 1
    for list_name in ("containers", "initContainers"):
        if list_name in rest:
            rest[list_name] = [trees.without(container, "image") for container in rest[list_name]]
    return rest


def _validate_deadline(after: Json, before: Json) -> Causes:
    field = "spec.activeDeadlineSeconds"
    key = "activeDeadlineSeconds"
    new = after.get(key)
    old = before.get(key)
    if old is not None and new is None:
        yield checks.invalid(field, None, "must not update from a positive integer to nil value")
    elif old is not None and new > old:
        yield checks.invalid(field, new, "must be less than or equal to previous value")


def _validate_tolerations(after: Json, before: Json) -> Causes:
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


def _validate_gates(after: Json, before: Json) -> Causes:
    old_gates = {gate.get("name") for gate in trees.items(before, "schedulingGates")}
    for path, gate in trees.indexed(after, "schedulingGates", "spec."):
        name = gate.get("name") or ""
        if name not in old_gates:
            text = f"only deletion is allowed, but found new scheduling gate '{name}'"
            yield checks.forbidden(f"{path}.name", text)


def _validate_node_selection(after: Json, before: Json) -> Causes:
    """While a pod has scheduling gates, allow nodeSelector and nodeAffinity to become stricter.

    Removes their differences from both specs, in place, so that the caller can compare the rest.
    """
    new_selector = after.pop("nodeSelector", None) or {}
    old_selector = before.pop("nodeSelector", None) or {}
    if not old_selector.items() <= new_selector.items():
        text = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        yield checks.invalid("spec.nodeSelector", new_selector, text)
    new_affinity = dict(trees.members(after, "affinity"))
    old_affinity = dict(trees.members(before, "affinity"))
    new_node_affinity = new_affinity.pop("nodeAffinity", None)
    old_node_affinity = old_affinity.pop("nodeAffinity", None)
    if new_node_affinity == old_node_affinity:
        return
    after["affinity"] = new_affinity
    before["affinity"] = old_affinity
    field = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    new_terms = trees.items(new_node_affinity, f"{REQUIRED}.nodeSelectorTerms")
    old_terms = trees.items(old_node_affinity, f"{REQUIRED}.nodeSelectorTerms")
    if old_terms and len(old_terms) != len(new_terms):
        text = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        yield checks.invalid(field, new_terms, text)
        return
    for index, term in enumerate(old_terms):
        if not _has_only_additions(new_terms[index], term):
            text = "only additions are allowed (no mutations or deletions)"
            yield checks.invalid(f"{field}[{index}]", new_terms[index], text)


def _has_only_additions(new: Json, old: Json) -> bool:
    """Return whether a node selector term only has requirements appended to it."""
    keys = ("matchExpressions", "matchFields")
    if not any(old.get(key) for key in keys):
        # An empty term matches no node, so any requirement would make it less strict.
        return not any(new.get(key) for key in keys)
    for key in keys:
        old_requirements = trees.items(old, key)
        if trees.items(new, key)[: len(old_requirements)] != old_requirements:
            return False
    return True
