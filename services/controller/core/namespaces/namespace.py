"""Namespace deletion: deletes the pods, then all other objects, then finalizes the namespace.

The namespace keeps its `kubernetes` finalizer until it is empty; its conditions report the
remaining content. All reasons and messages in them are those of Kubernetes, word for word.

Source: Kubernetes pkg/controller/namespace/deletion, status_condition_utils.go.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from datetime import datetime, timedelta

from msgspec import structs

from pybernetes.api.core_v1 import Namespace, NamespaceCondition
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, DeleteContents, Finalize, Patch, RecheckAt, tree_of

FINALIZER = "kubernetes"

FINALIZER_ESTIMATE = timedelta(seconds=15)
"""The estimated time for other controllers' finalizers. Source: finalizerEstimateSeconds."""
RECHECK_DELAY_MIN = timedelta(seconds=1)


@dataclass(frozen=True, slots=True)
class RemainingObjects:
    """The remaining objects of one resource."""

    count: int
    finalizers: tuple[str, ...] = ()
    """The finalizers of all objects, with duplicates."""
    is_terminating: bool = False
    """Whether all of them are being deleted already."""
    grace_s: int = 0
    """The longest termination grace period among the objects; pods only."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    namespace: Namespace
    contents: Mapping[Resource, RemainingObjects]
    """The remaining objects of each non-empty resource in the namespace, freshly listed."""
    now: datetime
    failures: tuple[str, ...] = ()
    """Errors from listing resources, or from deleting them in the previous reconcile."""
    undiscovered: tuple[str, ...] = ()
    """Group versions, such as `example.com/v1`, whose aggregated discovery failed."""
    one_by_one: Mapping[Resource, tuple[str, ...]] = field(default_factory=dict)
    """The object names of those `contents` that lack the verb `deletecollection`."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete the remaining content, pods first; report what is stuck; finalize when empty.

    Kubernetes: `namespacedResourcesDeleter.Delete`, `deleteAllContent`.
    """
    namespace = observed.namespace
    if namespace.metadata.deletion_timestamp is None or FINALIZER not in namespace.spec.finalizers:
        return
    has_errors = bool(observed.failures or observed.undiscovered)
    to_delete = _resources_to_delete(observed)
    if not observed.contents and not has_errors:
        yield from _finalize(observed)
    elif not to_delete:
        yield from _report_and_recheck_later(observed)
    elif has_errors:
        yield from _report_and_recheck_later(observed)
        yield from _delete_and_recheck_now(observed, to_delete)  # the earlier recheck wins
    else:
        yield from _set_phase_terminating(namespace)
        yield from _delete_and_recheck_now(observed, to_delete)


def _current_stage(observed: Observed) -> Mapping[Resource, RemainingObjects]:
    """Return the content that must go now: the pods or, once they are gone, everything else.

    Differs: if the deletion of the pods is refused, Kubernetes goes on to the other content.
    """
    for resource, remaining in observed.contents.items():
        if _is_pods(resource):
            return {resource: remaining}
    return observed.contents


def _resources_to_delete(observed: Observed) -> tuple[Resource, ...]:
    stage = _current_stage(observed)
    resources = (resource for resource, remaining in stage.items() if not remaining.is_terminating)
    return tuple(sorted(resources, key=_group_and_plural))


def _finalize(observed: Observed) -> Iterator[Action]:
    namespace = observed.namespace
    has_other_finalizers = namespace.metadata.finalizers or len(namespace.spec.finalizers) > 1
    if has_other_finalizers:
        # The namespace stays visible, so its conditions must stop reporting content.
        yield from _write_status(namespace, _conditions(observed, is_overdue=False))
    yield Finalize(namespace)


def _delete_and_recheck_now(
    observed: Observed, resources: tuple[Resource, ...]
) -> Iterator[Action]:
    one_by_one = {
        resource: names for resource, names in observed.one_by_one.items() if resource in resources
    }
    yield DeleteContents(resources, observed.namespace.metadata.name, one_by_one)
    yield RecheckAt(observed.now)  # immediate deletions may produce no event


def _report_and_recheck_later(observed: Observed) -> Iterator[Action]:
    estimate = _estimate_termination_time(observed)
    conditions = _conditions(observed, is_overdue=estimate == timedelta())
    yield from _write_status(observed.namespace, conditions)
    # As in Kubernetes, wait for half of the estimate, since most pods stop well within their grace
    # period. The minimum prevents a busy loop when the estimate is zero.
    yield RecheckAt(observed.now + estimate / 2 + RECHECK_DELAY_MIN)


def _set_phase_terminating(namespace: Namespace) -> Iterator[Action]:
    """Set the phase if necessary, and keep the conditions as they are."""
    yield from _write_status(namespace, namespace.status.conditions)


def _is_pods(resource: Resource) -> bool:
    return (resource.group, resource.plural) == ("", "pods")


def _group_and_plural(resource: Resource) -> tuple[str, str]:
    return (resource.group, resource.plural)


def _write_status(
    namespace: Namespace, conditions: Sequence[NamespaceCondition]
) -> Iterator[Action]:
    """Write the phase Terminating and the conditions, unless the status already has both."""
    if tuple(conditions) == namespace.status.conditions and namespace.status.phase == "Terminating":
        return
    status = {
        "phase": "Terminating",
        "conditions": [tree_of(condition) for condition in conditions],
    }
    yield Patch(namespace, {"status": status}, subresource="status", is_versioned=False)


def _estimate_termination_time(observed: Observed) -> timedelta:
    """Estimate the total time that the current stage takes; zero if it should be over.

    As in Kubernetes, the time that has already passed is not subtracted.

    Kubernetes: `estimateGracefulTermination`.
    """
    stage = _current_stage(observed).values()
    assert observed.namespace.metadata.deletion_timestamp is not None
    waited = observed.now - observed.namespace.metadata.deletion_timestamp
    longest_grace = timestamps.span(max((remaining.grace_s for remaining in stage), default=0))
    if waited < longest_grace:
        return longest_grace
    has_finalizers = any(remaining.finalizers for remaining in stage)
    return FINALIZER_ESTIMATE if has_finalizers else timedelta()


def _conditions(observed: Observed, *, is_overdue: bool) -> list[NamespaceCondition]:
    """Return the namespace's conditions, after updating the five that this controller owns.

    Kubernetes: `ProcessContentTotals`, `updateConditions`.
    """
    overdue_messages = _overdue_messages(observed) if is_overdue else []
    # As in Kubernetes, nothing is counted until the pods are gone.
    has_pods = any(map(_is_pods, observed.contents))
    counted = {} if has_pods else observed.contents
    updated = (
        _DISCOVERY.condition(problems=_discovery_messages(observed.undiscovered)),
        _PARSING.condition(problems=()),  # never a problem here, but Kubernetes reports it
        _DELETION.condition(problems=[*observed.failures, *overdue_messages]),
        _CONTENT.condition(problems=_object_count_messages(counted)),
        _FINALIZERS.condition(problems=_finalizer_count_messages(counted)),
    )
    by_type = {condition.type: condition for condition in observed.namespace.status.conditions}
    for new in updated:
        by_type[new.type] = _with_transition_time(by_type.get(new.type), new, observed.now)
    return [*by_type.values()]


def _discovery_messages(group_versions: Sequence[str]) -> list[str]:
    return [f"{version}: stale GroupVersion discovery: {version}" for version in group_versions]


def _overdue_messages(observed: Observed) -> list[str]:
    return [
        f"unexpected items still remain in namespace: {observed.namespace.metadata.name}"
        f" for gvr: {resource.group}/{resource.version}, Resource={resource.plural}"
        for resource, remaining in _current_stage(observed).items()
        if remaining.is_terminating
    ]


def _object_count_messages(contents: Mapping[Resource, RemainingObjects]) -> list[str]:
    return [
        f"{resource.plural}.{resource.group} has {remaining.count} resource instances"
        for resource, remaining in contents.items()
    ]


def _finalizer_count_messages(contents: Mapping[Resource, RemainingObjects]) -> list[str]:
    counts = Counter(name for remaining in contents.values() for name in remaining.finalizers)
    return [f"{name} in {count} resource instances" for name, count in counts.items()]


@dataclass(frozen=True, slots=True)
class _ConditionTexts:
    """The reasons and messages of one condition type, which is True if there is a problem."""

    type: str
    ok_reason: str
    ok_message: str
    problem_reason: str = ""
    problem_prefix: str = ""
    """The text before the list of problems; `{count}` stands for their number."""

    def condition(self, problems: Sequence[str]) -> NamespaceCondition:
        if not problems:
            return NamespaceCondition(
                type=self.type, status="False", reason=self.ok_reason, message=self.ok_message
            )
        message = self.problem_prefix.format(count=len(problems)) + ", ".join(sorted(problems))
        return NamespaceCondition(
            type=self.type, status="True", reason=self.problem_reason, message=message
        )


_DISCOVERY = _ConditionTexts(
    type="NamespaceDeletionDiscoveryFailure",
    ok_reason="ResourcesDiscovered",
    ok_message="All resources successfully discovered",
    problem_reason="DiscoveryFailed",
    problem_prefix=(
        "Discovery failed for some groups, {count} failing: "
        "unable to retrieve the complete list of server APIs: "
    ),
)
_PARSING = _ConditionTexts(
    type="NamespaceDeletionGroupVersionParsingFailure",
    ok_reason="ParsedGroupVersions",
    ok_message="All legacy kube types successfully parsed",
)
_DELETION = _ConditionTexts(
    type="NamespaceDeletionContentFailure",
    ok_reason="ContentDeleted",
    ok_message="All content successfully deleted, may be waiting on finalization",
    problem_reason="ContentDeletionFailed",
    problem_prefix="Failed to delete all resource types, {count} remaining: ",
)
_CONTENT = _ConditionTexts(
    type="NamespaceContentRemaining",
    ok_reason="ContentRemoved",
    ok_message="All content successfully removed",
    problem_reason="SomeResourcesRemain",
    problem_prefix="Some resources are remaining: ",
)
_FINALIZERS = _ConditionTexts(
    type="NamespaceFinalizersRemaining",
    ok_reason="ContentHasNoFinalizers",
    ok_message="All content-preserving finalizers finished",
    problem_reason="SomeFinalizersRemain",
    problem_prefix="Some content in the namespace has finalizers remaining: ",
)


def _with_transition_time(
    old: NamespaceCondition | None, new: NamespaceCondition, now: datetime
) -> NamespaceCondition:
    is_same = old is not None and old.status == new.status
    since = old.last_transition_time if old is not None and is_same else None
    return structs.replace(new, last_transition_time=since or now.replace(microsecond=0))


def summarize(resource: Resource, remaining: list[Json]) -> RemainingObjects:
    """Summarize the listed objects of one resource, for `Observed.contents`."""
    metas = [tree["metadata"] for tree in remaining]
    return RemainingObjects(
        len(remaining),
        finalizers=tuple(finalizer for meta in metas for finalizer in meta.get("finalizers") or ()),
        is_terminating=all("deletionTimestamp" in meta for meta in metas),
        grace_s=max(map(_grace_s, remaining)) if resource.kind == "Pod" else 0,
    )


def _grace_s(tree: Json) -> int:
    """Return a pod's termination grace period; 0 if it has already terminated.

    Kubernetes: `estimateGracefulTerminationForPods`.
    """
    if tree.get("status", {}).get("phase") in ("Succeeded", "Failed"):
        return 0
    return int(tree.get("spec", {}).get("terminationGracePeriodSeconds") or 0)
