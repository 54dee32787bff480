"""Decides what a DELETE does: remove the object, set its deletionTimestamp, or nothing.

An object is *marked* with a deletionTimestamp, instead of removed, while finalizers or a grace
period hold it. A later DELETE can shorten the grace period, but not extend it. The propagation
policy becomes a finalizer, on which the garbage collector acts.

For example, a ConfigMap without finalizers gives `Remove`. A running pod gives `Mark`, and the same
request again gives `Keep`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/registry/rest/delete.go and
generic/registry/store.go.
"""

from dataclasses import replace
from datetime import datetime, timedelta

from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.errors import Invalid
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..custom.definition import DEFINITIONS
from ..resource import Strategy
from ..rules import checks
from ..watching.unreadable import UNSAFE_DELETE_OPTION

FINALIZER_FOREGROUND = "foregroundDeletion"
FINALIZER_ORPHAN = "orphan"
GRACE_MAX_S = 1 << 33
"""About 270 years. Unlike in Kubernetes, longer periods are cut, to keep the date valid."""
_DELETE_OPTIONS = Resource("meta.k8s.io", "v1", "DeleteOptions", "deleteoptions", namespaced=False)
_POLICIES = ("Foreground", "Background", "Orphan")
_FINALIZER_BY_POLICY = {"Orphan": FINALIZER_ORPHAN, "Foreground": FINALIZER_FOREGROUND}
_PRECONDITIONS = {
    "uid": ("UID", "deleted and then recreated"),
    "resourceVersion": ("ResourceVersion", "modified"),
}
"""For each precondition, the words of its error: the field's name, and the likely cause."""
_NAMESPACES = ("", "namespaces")
_JOBS = ("batch", "jobs")
_ORPHAN_BY_DEFAULT = (_JOBS, ("", "replicationcontrollers"))
"""Resources that orphan their pods by default, as their v1 APIs always have."""
_FORBIDDEN_WITH_UNSAFE = (
    "propagationPolicy",
    "orphanDependents",
    "gracePeriodSeconds",
    "preconditions",
)
_RETURNED_ON_DELETE = frozenset(
    {"persistentvolumeclaims", "persistentvolumes", "pods", "podtemplates", "resourcequotas"}
    | {"namespaces", "serviceaccounts", "services"}
)
"""The core resources whose DELETE responds with the object instead of a Status."""


@dataclass(frozen=True, slots=True)
class Remove:
    """Remove the object from the store now. `last` is its final state."""

    last: Json


@dataclass(frozen=True, slots=True)
class Mark:
    """Store `obj` with its deletionTimestamp; finalizers or the grace period delay the removal.

    A pod is marked even if nothing delays its removal. A second write then removes it.
    """

    obj: Json


@dataclass(frozen=True, slots=True)
class Keep:
    """The object is already being deleted, and this request changes nothing."""


Outcome = Remove | Mark | Keep


def decide(
    obj: Json, options: Json, strategy: Strategy, resource: Resource, now: datetime
) -> Outcome:
    """Decide what deleting `obj` means. `options` is a DeleteOptions, possibly empty.

    Raises Conflict if a precondition fails, Invalid if the options contradict each other. Does
    not change `obj`. Kubernetes: `BeforeDelete`, `updateForGracefulDeletionAndFinalizers`.
    """
    options = _validate_options(options)
    _check_preconditions(options.get("preconditions") or {}, obj, resource)
    if strategy.blocks_removal(obj) and trees.text_at(obj, "metadata.deletionTimestamp"):
        return Keep()
    grace_s = min(max(0, strategy.graceful_delete(obj, options)), GRACE_MAX_S)
    marked: Json = {**obj, "metadata": {**trees.dict_at(obj, "metadata")}}
    metadata = marked["metadata"]
    is_terminating = bool(metadata.get("deletionTimestamp"))
    stored_grace_s = metadata.get("deletionGracePeriodSeconds", 0)
    is_in_grace_period = is_terminating and bool(stored_grace_s)
    if is_in_grace_period and not _shortens_grace_period(options, stored_grace_s):
        return Keep()

    # The first DELETE of a CRD or a namespace only marks it, for its controller to empty it.
    is_crd = resource == DEFINITIONS
    if is_crd and not is_terminating:
        return _mark_for_controller(marked, strategy, now)  # whatever the options say
    is_namespace = (resource.group, resource.plural) == _NAMESPACES
    starts_namespace_deletion = is_namespace and not is_terminating
    if starts_namespace_deletion and options.get("orphanDependents") is False:
        options = {"propagationPolicy": "Foreground"}
    _set_finalizers(metadata, options, resource)
    if starts_namespace_deletion:
        return _mark_for_controller(marked, strategy, now)

    if is_in_grace_period:
        grace_s = options["gracePeriodSeconds"]
    elif is_terminating:
        grace_s = 0
    _set_deadline(metadata, grace_s, now)
    if not is_terminating:
        strategy.mark_deleted(marked)
    # A pod is stored with a grace period of 0 before it is removed.
    is_stored_without_grace = is_terminating and stored_grace_s == 0
    must_be_marked_first = strategy.has_grace_period and not is_stored_without_grace
    if is_removable(marked, strategy) and not must_be_marked_first:
        return Remove(obj)
    return Keep() if marked == obj else Mark(marked)


def _shortens_grace_period(options: Json, stored_grace_s: int) -> bool:
    return "gracePeriodSeconds" in options and options["gracePeriodSeconds"] < stored_grace_s


def _set_finalizers(metadata: Json, options: Json, resource: Resource) -> None:
    """Record the request's propagation policy in the finalizers, in place."""
    finalizers = _finalizers_for_policy(metadata.get("finalizers") or [], options, resource)
    if finalizers:
        metadata["finalizers"] = finalizers
    else:
        metadata.pop("finalizers", None)


def _mark_for_controller(obj: Json, strategy: Strategy, now: datetime) -> Mark:
    """Set the deletionTimestamp in place, without a grace period or a new generation."""
    obj["metadata"]["deletionTimestamp"] = timestamps.format(now)
    strategy.mark_deleted(obj)
    return Mark(obj)


def _check_preconditions(preconditions: Json, obj: Json, resource: Resource) -> None:
    """Raise Conflict unless the object has the UID and resourceVersion that are required."""
    if resource != DEFINITIONS and (resource.group, resource.plural) != _NAMESPACES:
        # Except for CRDs and namespaces, Kubernetes' message names the kind ("Pod") instead of the
        # resource ("pods"). For an Event, it always names the core group.
        group = "" if resource.group == "events.k8s.io" else resource.group
        resource = replace(resource, group=group, plural=resource.kind)
    for key, (name, likely_cause) in _PRECONDITIONS.items():
        wanted = preconditions.get(key)
        actual = trees.text_at(obj, f"metadata.{key}")
        if wanted is not None and wanted != actual:
            raise errors.conflict(
                resource,
                trees.name_of(obj),
                f"the {name} in the precondition ({wanted}) does not match the {name} in record "
                f"({actual}). The object might have been {likely_cause}",
            )


def is_removable(obj: Json, strategy: Strategy) -> bool:
    """Return whether a terminating object has no grace period or finalizers left."""
    metadata = trees.dict_at(obj, "metadata")
    return (
        bool(metadata.get("deletionTimestamp"))
        and not metadata.get("deletionGracePeriodSeconds")
        and not metadata.get("finalizers")
        and not strategy.blocks_removal(obj)
    )


def _set_deadline(metadata: Json, grace_s: int, now: datetime) -> None:
    """Set the deletionTimestamp and grace period. A later request may only shorten them."""
    if not metadata.get("deletionTimestamp"):
        metadata["deletionTimestamp"] = timestamps.format(now + timedelta(seconds=grace_s))
        if generation := metadata.get("generation"):
            metadata["generation"] = generation + 1
    elif grace_s < metadata.get("deletionGracePeriodSeconds", 0):
        stored_grace = timedelta(seconds=metadata["deletionGracePeriodSeconds"])
        requested_at = timestamps.parse(metadata["deletionTimestamp"]) - stored_grace
        deadline = requested_at + timedelta(seconds=grace_s)
        # If the shorter period is over already, it becomes 1 s. It must not become 0, which would
        # remove a pod without waiting for its kubelet.
        if deadline < now:
            deadline = now
            grace_s = min(grace_s, 1)
        metadata["deletionTimestamp"] = timestamps.format(deadline)
    metadata["deletionGracePeriodSeconds"] = grace_s


def _propagation_policy(options: Json, resource: Resource) -> str | None:
    """Return the policy of a request, which `orphanDependents` can also state; None if unset."""
    if resource.plural == "events" and resource.group in ("", "events.k8s.io"):
        return "Background"  # they cannot be owners
    policy: str | None = options.get("propagationPolicy")
    if policy is None and options.get("orphanDependents") is not None:
        return "Orphan" if options["orphanDependents"] else "Background"
    return policy


def _finalizers_for_policy(existing: list[str], options: Json, resource: Resource) -> list[str]:
    """Return the finalizers, adjusted for the propagation policy."""
    policy = _propagation_policy(options, resource)
    if policy is None:  # the object's own finalizers decide, or else the resource's default
        default = (
            [FINALIZER_ORPHAN] if (resource.group, resource.plural) in _ORPHAN_BY_DEFAULT else []
        )
        wanted = [name for name in existing if name in _FINALIZER_BY_POLICY.values()] or default
    else:
        wanted = [_FINALIZER_BY_POLICY[policy]] if policy in _FINALIZER_BY_POLICY else []
    unrelated = [name for name in existing if name not in _FINALIZER_BY_POLICY.values()]
    finalizers = unrelated + wanted
    return existing if set(finalizers) == set(existing) else finalizers


def _validate_options(options: Json) -> Json:
    """Validate DeleteOptions, and return them without a negative grace period. Raises Invalid."""
    policy = options.get("propagationPolicy")
    causes = []
    if policy is not None and options.get("orphanDependents") is not None:
        text = "orphanDependents and deletionPropagation cannot be both set"
        causes.append(checks.invalid("propagationPolicy", policy, text))
    if policy is not None and policy not in _POLICIES:
        causes.append(checks.not_supported("propagationPolicy", policy, (*_POLICIES, "nil")))
    if any(value != "All" for value in options.get("dryRun") or ()):
        causes.append(checks.not_supported("dryRun", options["dryRun"], ("All",)))
    if causes:
        raise errors.invalid(_DELETE_OPTIONS, "", causes)
    grace_s = options.get("gracePeriodSeconds")
    if isinstance(grace_s, int) and grace_s < 0:
        # As Kubernetes: a negative period means the shortest possible one.
        return {**options, "gracePeriodSeconds": 1}
    return options


def warnings(options: Json, resource: Resource) -> list[str]:
    """Return the warnings for a DELETE with these options."""
    has_policy = any(
        options.get(key) is not None for key in ("propagationPolicy", "orphanDependents")
    )
    if has_policy or (resource.group, resource.plural) != _JOBS:
        return []
    return [
        "child pods are preserved by default when jobs are deleted; set"
        " propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress"
        " this warning"
    ]


def is_unsafe(options: Json, *, refuse_dry_run: bool = False, is_collection: bool = False) -> bool:
    """Return whether the options request the unsafe deletion of an unreadable object.

    The option is `ignoreStoreReadErrorWithClusterBreakingPotential`. Raises Invalid if it is
    combined with something that it excludes. The caller sets `refuse_dry_run` if the request is a
    dry run, and the emulated release does not allow that combination.
    """
    if not options.get(UNSAFE_DELETE_OPTION):
        return False
    if is_collection:
        raise _invalid_option("is not allowed with DELETECOLLECTION, try again after removing it")
    if refuse_dry_run:
        raise _invalid_option("cannot be set together with .dryRun")
    for name in _FORBIDDEN_WITH_UNSAFE:
        if options.get(name) not in (None, []):
            raise _invalid_option(f"cannot be set together with .{name}")
    return True


def not_unreadable() -> Invalid:
    """Return the error for an unsafe deletion of a readable object."""
    return _invalid_option("only deletes unreadable objects, try again after removing it")


def _invalid_option(detail: str) -> Invalid:
    return Invalid(
        f"DeleteOptions.meta.k8s.io is invalid: {UNSAFE_DELETE_OPTION}:"
        f" Invalid value: true: {detail}"
    )


def returns_deleted_object(resource: Resource) -> bool:
    """Return whether a DELETE responds with the deleted object instead of a Status."""
    if resource.group in ("resource.k8s.io", "storage.k8s.io"):
        return resource.plural != "csistoragecapacities"
    return not resource.group and resource.plural in _RETURNED_ON_DELETE


def success(resource: Resource, last: Json) -> Json:
    """Return the Success Status for a deleted object."""
    details = {
        "name": trees.name_of(last),
        "group": resource.group,
        "kind": resource.plural,
        "uid": trees.text_at(last, "metadata.uid"),
    }
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": {key: value for key, value in details.items() if value},
    }
