"""Validation of pod updates: the few mutable fields of the spec.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodUpdate).
"""

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, diffs
from ..rules.checks import Causes
from .pod_annotations import validate_annotation_update
from .scheduling import REQUIRED

_IMMUTABLE_SPEC_DETAIL = (
    "pod updates may not change fields other than `spec.containers[*].image`,"
    "`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,"
    "`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


def validate_pod_update(new: Json, old: Json) -> Causes:
    """Forbid changes to a pod's immutable spec fields and annotations."""
    yield from validate_annotation_update(trees.annotations_of(new), trees.annotations_of(old))
    new_spec = trees.dict_at(new, "spec")
    old_spec = trees.dict_at(old, "spec")
    if new_spec == old_spec:
        return
    for list_name in ("containers", "initContainers"):
        if len(trees.list_at(new_spec, list_name)) != len(trees.list_at(old_spec, list_name)):
            detail = "pod updates may not add or remove containers"
            yield checks.forbidden(f"spec.{list_name}", detail)
            return
    deadline_errors = list(_validate_deadline(new_spec, old_spec))
    yield from deadline_errors
    # As in Kubernetes, an increased deadline ends the validation, but a removed one does not.
    if deadline_errors and new_spec.get("activeDeadlineSeconds") is not None:
        return
    yield from _validate_tolerations(new_spec, old_spec)
    yield from _validate_gates(new_spec, old_spec)
    new_rest = _immutable_part(new_spec)
    old_rest = _immutable_part(old_spec)
    if old_spec.get("schedulingGates"):
        yield from _validate_and_remove_node_selection(new_rest, old_rest)
    if new_rest != old_rest:
        yield checks.forbidden(
            "spec", f"{_IMMUTABLE_SPEC_DETAIL}\n{diffs.unified(old_rest, new_rest)}"
        )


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


def _validate_deadline(new_spec: Json, old_spec: Json) -> Causes:
    field = "spec.activeDeadlineSeconds"
    key = "activeDeadlineSeconds"
    new_deadline = new_spec.get(key)
    old_deadline = old_spec.get(key)
    if old_deadline is not None and new_deadline is None:
        yield checks.invalid(field, None, "must not update from a positive integer to nil value")
    elif old_deadline is not None and new_deadline > old_deadline:
        yield checks.invalid(field, new_deadline, "must be less than or equal to previous value")


def _validate_tolerations(new_spec: Json, old_spec: Json) -> Causes:
    new_tolerations = [
        trees.without(new_toleration, "tolerationSeconds")
        for new_toleration in new_spec.get("tolerations") or ()
    ]
    for toleration in trees.list_at(old_spec, "tolerations"):
        if trees.without(toleration, "tolerationSeconds") not in new_tolerations:
            yield checks.forbidden(
                "spec.tolerations",
                "existing toleration can not be modified except its tolerationSeconds",
            )
            return


def _validate_gates(new_spec: Json, old_spec: Json) -> Causes:
    old_gates = {gate.get("name") for gate in trees.list_at(old_spec, "schedulingGates")}
    for path, gate in trees.indexed(new_spec, "schedulingGates", base="spec."):
        name = gate.get("name") or ""
        if name not in old_gates:
            detail = f"only deletion is allowed, but found new scheduling gate '{name}'"
            yield checks.forbidden(f"{path}.name", detail)


def _validate_and_remove_node_selection(new_spec: Json, old_spec: Json) -> Causes:
    """While a pod has scheduling gates, allow nodeSelector and nodeAffinity to become stricter.

    Removes their differences from both specs, in place, so that the caller can compare the rest.
    """
    new_selector = new_spec.pop("nodeSelector", None) or {}
    old_selector = old_spec.pop("nodeSelector", None) or {}
    if not old_selector.items() <= new_selector.items():
        detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        yield checks.invalid("spec.nodeSelector", new_selector, detail)
    new_affinity = dict(trees.dict_at(new_spec, "affinity"))
    old_affinity = dict(trees.dict_at(old_spec, "affinity"))
    new_node_affinity = new_affinity.pop("nodeAffinity", None)
    old_node_affinity = old_affinity.pop("nodeAffinity", None)
    if new_node_affinity == old_node_affinity:
        return
    new_spec["affinity"] = new_affinity
    old_spec["affinity"] = old_affinity
    field = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    new_terms = trees.list_at(new_node_affinity, f"{REQUIRED}.nodeSelectorTerms")
    old_terms = trees.list_at(old_node_affinity, f"{REQUIRED}.nodeSelectorTerms")
    if old_terms and len(old_terms) != len(new_terms):
        detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        yield checks.invalid(field, new_terms, detail)
        return
    for index, term in enumerate(old_terms):
        if not _has_only_additions(new_terms[index], term):
            detail = "only additions are allowed (no mutations or deletions)"
            yield checks.invalid(f"{field}[{index}]", new_terms[index], detail)


def _has_only_additions(new_term: Json, old_term: Json) -> bool:
    """Return whether a node selector term only has requirements appended to it."""
    keys = ("matchExpressions", "matchFields")
    if not any(old_term.get(key) for key in keys):
        # An empty term matches no node, so any requirement would make it less strict.
        return not any(new_term.get(key) for key in keys)
    for key in keys:
        old_requirements = trees.list_at(old_term, key)
        if trees.list_at(new_term, key)[: len(old_requirements)] != old_requirements:
            return False
    return True
