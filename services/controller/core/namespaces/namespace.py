"""Namespace deletion: deletes the pods, then all other objects, then finalizes the namespace.

The namespace keeps its `kubernetes` finalizer until it is empty; its conditions report the
remaining content.

Source: Kubernetes pkg/controller/namespace/deletion, status_condition_utils.go.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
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


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete the remaining content, pods first; report what is stuck; finalize when empty.

    Kubernetes: `namespacedResourcesDeleter.Delete`, `deleteAllContent`.
    """
    namespace = observed.namespace
    if namespace.metadata.deletion_timestamp is None or FINALIZER not in namespace.spec.finalizers:
        return
    has_problems = bool(observed.failures or observed.undiscovered)
    if not observed.contents and not has_problems:
        if namespace.metadata.finalizers or len(namespace.spec.finalizers) > 1:
            # Other finalizers keep the namespace, so clear the conditions that report content.
            yield from _write_status(
                namespace, _conditions(observed, due_contents={}, time_left=timedelta())
            )
        yield Finalize(namespace)
        return
    pods = {resource: left for resource, left in observed.contents.items() if _is_pods(resource)}
    # The other resources wait until the pods are gone.
    due_contents = pods or dict(observed.contents)
    undeleted = [resource for resource, left in due_contents.items() if not left.is_terminating]
    to_delete = tuple(sorted(undeleted, key=_group_and_plural))
    if has_problems or not to_delete:
        time_left = _estimate_time_left(observed, due_contents)
        yield from _write_status(namespace, _conditions(observed, due_contents, time_left))
        yield RecheckAt(observed.now + time_left / 2 + timedelta(seconds=1))
    elif namespace.status.phase != "Terminating":
        yield from _write_status(namespace, namespace.status.conditions)
    if to_delete:
        yield DeleteContents(to_delete, namespace.metadata.name)
        yield RecheckAt(observed.now)  # immediate deletions may produce no event


def _is_pods(resource: Resource) -> bool:
    return (resource.group, resource.plural) == ("", "pods")


def _group_and_plural(resource: Resource) -> tuple[str, str]:
    return (resource.group, resource.plural)


def _write_status(
    namespace: Namespace, conditions: Sequence[NamespaceCondition]
) -> Iterator[Action]:
    if tuple(conditions) == namespace.status.conditions and namespace.status.phase == "Terminating":
        return
    status = {
        "phase": "Terminating",
        "conditions": [tree_of(condition) for condition in conditions],
    }
    yield Patch(namespace, {"status": status}, subresource="status", is_versioned=False)


def _estimate_time_left(
    observed: Observed, due_contents: Mapping[Resource, RemainingObjects]
) -> timedelta:
    """Estimate how long the remaining deletions take; zero if they are overdue.

    Kubernetes: `estimateGracefulTermination`.
    """
    assert observed.namespace.metadata.deletion_timestamp is not None
    waited = observed.now - observed.namespace.metadata.deletion_timestamp
    grace = timestamps.span(
        max((remaining.grace_s for remaining in due_contents.values()), default=0)
    )
    if grace > waited:
        return grace
    has_finalizers = any(remaining.finalizers for remaining in due_contents.values())
    return FINALIZER_ESTIMATE if has_finalizers else timedelta()


def _conditions(
    observed: Observed, due_contents: Mapping[Resource, RemainingObjects], time_left: timedelta
) -> list[NamespaceCondition]:
    """Return the namespace's conditions, after updating the five that this controller owns.

    Kubernetes: `ProcessContentTotals`, `updateConditions`.
    """
    name = observed.namespace.metadata.name
    failures = [*observed.failures]
    is_overdue = time_left == timedelta()
    if is_overdue:
        failures += [
            f"unexpected items still remain in namespace: {name}"
            f" for gvr: {resource.group}/{resource.version}, Resource={resource.plural}"
            for resource, remaining in due_contents.items()
            if remaining.is_terminating
        ]
    # as in Kubernetes, nothing is counted until the pods are gone
    counted = {
        resource: remaining
        for resource, remaining in due_contents.items()
        if not _is_pods(resource)
    }
    counts = [
        f"{resource.plural}.{resource.group} has {remaining.count} resource instances"
        for resource, remaining in counted.items()
    ]
    finalizers = Counter(
        finalizer for remaining in counted.values() for finalizer in remaining.finalizers
    )
    finalizer_counts = [
        f"{finalizer} in {count} resource instances" for finalizer, count in finalizers.items()
    ]
    undiscovered = [
        f"{version}: stale GroupVersion discovery: {version}" for version in observed.undiscovered
    ]
    updated = (
        _DISCOVERY.condition(undiscovered),
        _PARSING.condition(()),
        _DELETION.condition(failures),
        _CONTENT.condition(counts),
        _FINALIZERS.condition(finalizer_counts),
    )
    conditions = {condition.type: condition for condition in observed.namespace.status.conditions}
    for new in updated:
        conditions[new.type] = _with_transition_time(conditions.get(new.type), new, observed.now)
    return [*conditions.values()]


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
